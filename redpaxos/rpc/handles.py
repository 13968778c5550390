"""Connect the parts of a client to its thread.

A session handle sends operations, a query client sends reads, and a roll call gathers the actors' reports.
"""

import json
import time
import warnings
from collections.abc import Iterable, Iterator
from datetime import timedelta
from typing import Any, TypeAlias, get_args
from weakref import finalize

from msgspec import Struct, convert

from redpaxos.errors import FORKED, NotDoneError, RejectedError
from redpaxos.paxos.effects import EVERYONE
from redpaxos.paxos.members import Membership
from redpaxos.paxos.messages.wire import AskReport, Report
from redpaxos.rpc.arguments import check_size, check_type
from redpaxos.rpc.connection import PAUSE_SECONDS
from redpaxos.rpc.futures import can_wait, checked_seconds
from redpaxos.rpc.reads import Consistency
from redpaxos.rpc.sessions import PendingOperation
from redpaxos.rpc.thread import ClientThread

RawReport: TypeAlias = dict[str, Any]

_LONGEST_TTL_SECONDS = 24 * 60 * 60
# With this many operations or bytes without an answer, await_room() waits.
_WAITING_COUNT = 16_384
_WAITING_BYTES = 16 * 1024 * 1024
_CONSISTENCIES = get_args(Consistency)


class SessionHandle:
    """Names the client's session that ends after `ttl` seconds of silence. The client opens and closes it as needed."""

    def __init__(self, thread: ClientThread, ttl: float) -> None:
        thread.check_process()
        if not 0 < checked_seconds("ttl", ttl) <= _LONGEST_TTL_SECONDS:
            raise RejectedError(f"ttl must be a number of seconds above 0, at most a day, found {ttl}")
        self.thread = thread
        self.ttl = ttl

    def submit(self, pending: PendingOperation) -> None:
        """Start an operation. Its `reply` gets its result, or its error after at most its `timeout`."""
        check_size("operation", pending.body)
        thread = self.thread
        thread.posted_bytes += len(pending.body)  # await_room() counts these too.
        # With `may_gather`, a busy client may hold the operation a millisecond, to send several together.
        if not thread.post(thread.engine.sessions.submit, self.ttl, pending, reply=pending.reply, may_gather=True):
            raise RejectedError(FORKED)  # post() fails only in a forked process.

    def await_room(self, timeout: float) -> None:
        """Wait while too many operations have no answer. Raises NotDoneError after `timeout` seconds.

        A callback on the client's thread does not wait, because no operation could end meanwhile.
        """
        thread = self.thread
        sessions = thread.engine.sessions
        deadline = None
        while True:
            # Count both what the client's thread has not taken yet, and what its sessions have under way.
            count = len(thread.inbox) + sessions.open_count
            size_bytes = thread.posted_bytes + sessions.open_bytes
            if count < _WAITING_COUNT and size_bytes < _WAITING_BYTES:
                return
            thread.check_process()  # Raises in a forked process, where no operation would ever end.
            if deadline is None:  # Only now, so that a call that finds room reads no clock.
                deadline = time.monotonic() + timeout
            if not can_wait():  # No answer can arrive while this thread waits, so the operation exceeds the limit.
                return
            left = deadline - time.monotonic()
            if left <= 0:
                raise NotDoneError(
                    f"too many operations are pending, and none finished within {timeout} s ({self.thread.where})"
                )
            thread.pause(min(left, PAUSE_SECONDS))


class QueryClient:
    """Sends queries to the replicated state machines.

    Every part of a client that users can hold refers to this object, and nothing else does. So when this object is
    collected, the program can use the client no more, and the client is closed.
    """

    def __init__(self, thread: ClientThread) -> None:
        self._thread = thread
        # Not at the exit, where the program's exit handlers may still use the client.
        finalize(self, _close_unreferenced, thread).atexit = False

    def ask(
        self, machine: str, question: bytes, consistency: Consistency, *, node: str = "", timeout: float | timedelta
    ) -> bytes:
        """Return the machine's answer.

        Raises NotDoneError if no node could answer, and RejectedError if the query is not allowed.
        """
        if consistency not in _CONSISTENCIES:
            raise RejectedError(f"consistency must be one of {', '.join(_CONSISTENCIES)}, found {consistency!r}")
        if node:
            check_type("node", node, str)
        check_size("question", question)
        thread = self._thread
        return thread.run(thread.engine.reads.ask, machine, question, consistency, node, thread.seconds(timeout))

    def watch(self, machine: str, question: bytes, *, node: str = "", timeout: float) -> bytes | None:
        """Return the machine's answer once it has news. After a while without any, the answer tells only its progress.

        Returns None if the time is over.
        """
        return self._thread.run(self._thread.engine.reads.watch, machine, question, node, timeout)


_NON_MEMBER_SECONDS = 0.3
"""How long to wait for nodes that neither vote nor lead. Reports still mention such a node after it has stopped."""


class _Heading(Struct):
    """The part of a report that names its sender and other nodes. redpaxos/admin/report.py reads the rest."""

    node: str
    kind: str
    actors: tuple[str, ...]
    members: tuple[str, ...]
    admitted: bool | None = None
    promised: tuple[int, str] = (0, "")
    membership: Membership = Membership()
    offers: dict[str, int] = {}


class RollCall:
    """The actors that have reported, and those that their reports name."""

    def __init__(self, reports: Iterable[RawReport] = ()) -> None:
        self.reports: dict[tuple[str, str], RawReport] = {}  # By node and kind of actor.
        self.actors: set[tuple[str, str]] = set()  # Node and kind, of the nodes that have reported.
        self.members: set[str] = set()
        self.voters: set[str] = set()  # The nodes whose acceptor has reported, and is admitted to vote.
        self._promised = (0, "")  # The highest ballot that an acceptor has promised.
        self._former: set[str] = set()  # Former members, which stop when they are removed.
        self._mentioned: set[str] = set()  # The nodes from which any actor has had a message.
        for report in reports:
            self._note(report)

    def ask(self, thread: ClientThread, target: str, timeout: float) -> Iterator[RawReport]:
        """Yield the report of each actor of the target that answers within `timeout` seconds."""
        for _, message in thread.answers(target, AskReport(), timeout):
            if isinstance(message, Report):
                report = json.loads(message.json)
                if self._note(report):
                    yield report

    @property
    def is_complete(self) -> bool:
        """Whether every member's acceptor has reported, the leader, and every actor of each node that answered.

        The leader, which need not be a member, is the node with the highest promised ballot.
        """
        leaders = {self._promised[1]} - {"", *self._former}
        expected = self.actors | {(member, "acceptor") for member in self.members}
        return bool(self.actors) and leaders <= self._nodes and expected <= self.reports.keys()

    def _has_everyone(self) -> bool:
        """Return whether a proposer has reported too, and every node that the reports mention."""
        has_proposer = any(kind == "proposer" for _, kind in self.actors)
        return self.is_complete and has_proposer and self._mentioned <= self._nodes | self._former

    @property
    def _nodes(self) -> set[str]:
        return {node for node, _ in self.actors}

    def gather(self, thread: ClientThread, timeout: float) -> list[RawReport]:
        """Ask all nodes, and return their reports in order, as soon as no further one is expected."""
        deadline = time.monotonic() + timeout
        for _ in self.ask(thread, EVERYONE, timeout):
            if self.is_complete:
                break
        # The caller keeps half of the remaining time for its next request.
        seconds = min(_NON_MEMBER_SECONDS, (deadline - time.monotonic()) / 2)
        if seconds > 0 and not self._has_everyone():
            for _ in self.ask(thread, EVERYONE, seconds):
                if self._has_everyone():
                    break
        return [self.reports[actor] for actor in sorted(self.reports)]

    def _note(self, report: RawReport) -> bool:
        """Note a report, and return whether it is the first of its actor."""
        heading = convert(report, _Heading)
        self.actors.update((heading.node, kind) for kind in heading.actors)
        self.members.update(heading.members)
        self._promised = max(self._promised, heading.promised)
        self._former.update(heading.membership.former)
        self._mentioned.update(heading.offers)
        # Only an acceptor's report has this field.
        if heading.admitted:
            self.voters.add(heading.node)
        return self.reports.setdefault((heading.node, heading.kind), report) is report


def _close_unreferenced(thread: ClientThread) -> None:
    """Close a client that the program has dropped, and warn. The collector calls this, so it must not wait."""
    if not (thread.is_forked or thread.is_closing):
        thread.close_soon()
        if not thread.must_be_closed:
            return
        warnings.warn(
            f"{thread.name} was never closed: close a client when done, or use it in a `with`",
            ResourceWarning,
            stacklevel=3,
        )
