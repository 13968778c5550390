"""Print the events of `redpaxos trace` as they arrive, and report gaps in the trace on standard error."""

import select
import sys
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from typing import Literal, NamedTuple

from msgspec.structs import replace

from redpaxos.channels.names import Channels, check_name
from redpaxos.cli.exit_codes import say
from redpaxos.cli.options import Cluster
from redpaxos.cli.output import print_json, print_line
from redpaxos.cli.slot_printer import describe_operation
from redpaxos.config.options import secret_in
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import BROADCAST_TARGETS, EVERYONE
from redpaxos.protocol.groups import decree_group
from redpaxos.tracing.decoder import EventDecoder
from redpaxos.tracing.events import HEARTBEATS, ProtocolEvent, draw_events
from redpaxos.tracing.listener import Listener
from redpaxos.transport.base import ServerTransport

_CHECK_SECONDS = 0.25
# Print a notice if no node sends anything for this long after the start.
_SILENT_SECONDS = 3.0
# A sequence diagram's columns depend on all its rows, so each diagram ends at a pause or after this many events.
_PAUSE_SECONDS = 0.5
_ROW_COUNT = 40
# A filter by id follows this many recent proposals that contain the id.
_PROPOSAL_COUNT = 100


class Selection(NamedTuple):
    """The user's event filters."""

    decree: str | None = None
    slot: int | None = None
    node: str | None = None
    heartbeats: bool = False
    id: str | None = None

    def takes(self, event: ProtocolEvent) -> bool:
        """Return whether the event passes every filter but `id`. A broadcast counts as a message to each node."""
        if event.kind in HEARTBEATS and not self.heartbeats:
            return False
        if self.decree is not None and event.group != decree_group(self.decree):
            return False
        if self.slot is not None and not event.concerns_slot(self.slot):
            return False
        return self.node in (None, event.source, event.target) or event.target in BROADCAST_TARGETS


class IdFilter:
    """Selects the events of one id. A response names no id, so it is matched with the proposal that it answers."""

    def __init__(self, request_id: str) -> None:
        self._id = request_id
        self._proposals: deque[tuple[str, Ballot, int]] = deque(maxlen=_PROPOSAL_COUNT)  # Group, ballot and slot.

    def select(self, events: Iterable[ProtocolEvent]) -> Iterator[ProtocolEvent]:
        """Yield the events that contain the id, with that id first, and the votes for them."""
        for event in events:
            if self._id in event.ids:
                if event.kind == "accept":
                    self._proposals.append((event.group, event.ballot, event.slot or 0))
                ids = self._id, *(other for other in event.ids if other != self._id)
                yield replace(event, ids=ids)
            elif any(_answers(event, *proposal) for proposal in self._proposals):
                yield event


def _answers(event: ProtocolEvent, group: str, ballot: Ballot, slot: int) -> bool:
    """Return whether the event is a vote for this proposal, or a refusal of its ballot."""
    if (event.group, event.ballot) != (group, ballot):
        return False
    if event.kind == "accepted" and event.slot is not None:
        return event.slot <= slot <= (event.last_slot or event.slot)
    return event.kind == "refused"


def print_trace(
    cluster: Cluster, selection: Selection, *, count: int | None, form: Literal["lines", "ladder", "json"]
) -> None:
    """Print the selected events, until `count` are printed.

    Raises NotDoneError if Redis is unreachable at the start.
    """
    channels = Channels(cluster.name)
    if selection.node is not None:
        check_name("node", selection.node)
    secret = secret_in({"secret": cluster.secret, "second_secret": cluster.second_secret})
    with closing(cluster.open_transport()) as transport:
        decoder = EventDecoder(cluster.name, secret, cluster.id, describe_operation)
        # Only a full heartbeat includes its ballot and cluster id.
        listener = Listener(transport, channels, decoder, asks=selection.heartbeats or bool(cluster.id))
        say(f"tracing cluster {cluster.name}")
        events = _selected(listener, _Notices(cluster.name, transport, listener), selection, count)
        if form == "ladder":
            _print_diagrams(events, listener.decoder)
            return
        for event in filter(None, events):
            if form == "json":
                print_json(event.as_json())
            else:
                print_line(event.line(shows_ids=True))


def _selected(
    listener: Listener, notices: _Notices, selection: Selection, count: int | None
) -> Iterator[ProtocolEvent | None]:
    """Yield the selected events, up to `count`.

    Also yield None a few times a second, so that the caller can detect pauses.
    """
    taken_count = 0
    check_at = 0.0
    id_filter = None if selection.id is None else IdFilter(selection.id)
    while True:
        events = listener.take(_CHECK_SECONDS) or []
        for event in filter(selection.takes, id_filter.select(events) if id_filter else events):
            yield event
            taken_count += 1
            if taken_count == count:
                notices.report_changes()
                return
        if time.monotonic() >= check_at:
            check_at = time.monotonic() + _CHECK_SECONDS
            _check_reader()
            notices.report_changes()
            yield None


def _print_diagrams(events: Iterator[ProtocolEvent | None], decoder: EventDecoder) -> None:
    """Collect events into sequence diagrams. Print a diagram when it is full, or when the events pause or end.

    A None in place of an event only triggers the check for a pause.
    """
    rows: list[ProtocolEvent] = []

    def draw() -> None:
        if not rows:
            return
        # The rows are cleared first, so that after an interruption the `finally` below does not print them again.
        drawn = rows.copy()
        rows.clear()
        for line in draw_events(drawn, decoder.audiences).splitlines():
            print_line(line)
        print_line("")

    try:
        for event in events:
            if event is not None:
                rows.append(event)
                if len(rows) >= _ROW_COUNT:
                    draw()
            # abs(), because the wall clock may have been set back since the last event.
            elif rows and abs(time.time() - rows[-1].time) > _PAUSE_SECONDS:
                draw()
    finally:
        draw()


def _check_reader() -> None:
    """Raise BrokenPipeError if the output's reader has exited, so that `trace | head` ends on an idle cluster."""
    if not hasattr(select, "poll"):  # On Windows, only the next write detects it.
        return
    output = select.poll()
    with suppress(OSError, ValueError):  # The output may not be a file.
        output.register(sys.stdout.fileno(), 0)  # No events: poll() always reports errors and hangups.
    if any(state & (select.POLLERR | select.POLLHUP) for _, state in output.poll(0)):
        raise BrokenPipeError


class _Notices:
    """Reports why events may be missing. A reason is reported when it arises, and not repeated while it lasts."""

    def __init__(self, cluster: str, transport: ServerTransport, listener: Listener) -> None:
        self._cluster = cluster
        self._transport = transport
        self._listener = listener
        self._began_at = time.monotonic()
        self._reported: set[str] = set()  # The kinds of problem that were present at the last call.
        self._dropped_count = 0
        self._gap_count = 0

    def report_changes(self) -> None:
        """Report what has changed since the last call."""
        listener = self._listener
        stats = self._transport.stats()
        problems = {kind: f"skipping frames ({example}){_advice(kind)}" for kind, example in listener.refusals.items()}
        # The EVERYONE audience is the set of all nodes seen so far.
        has_received_nothing = not problems and not listener.decoder.audiences[EVERYONE]
        if not stats.connected:
            problems["connection"] = f"{stats.problem}; trying again"
        elif has_received_nothing and time.monotonic() > self._began_at + _SILENT_SECONDS:
            problems["silence"] = (
                f"no messages from cluster {self._cluster} yet; check that --cluster and --redis match the nodes"
            )
        for kind in problems.keys() - self._reported:
            say(problems[kind])
        if stats.gaps > self._gap_count:  # Each resubscription counts as a gap.
            say("connected again; messages in between may be missing")
        dropped_count = listener.dropped_count
        if dropped_count > self._dropped_count:
            say(f"dropped {dropped_count - self._dropped_count} frames, which came faster than they were printed")
        self._reported = set(problems)
        self._gap_count = stats.gaps
        self._dropped_count = dropped_count


def _advice(kind: str) -> str:
    return "; use the same --secret-file as the nodes" if kind == "signature" else ""
