"""One protocol step, rendered as a line, a JSON object, or a row of a sequence diagram."""

import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.groups import LOG, decree_name
from redpaxos.support.comparison import PartlyCompared
from redpaxos.support.text import printable, shortened
from redpaxos.tracing.ladder import ActorEvent, Arrow, Row, describe_ballot, draw

EventKind = Literal[
    "prepare", "promise", "accept", "accepted", "refused", "chosen", "heartbeat", "echo", "confirm", "confirmed"
]

HEARTBEATS: frozenset[EventKind] = frozenset(("heartbeat", "echo", "confirm", "confirmed"))
"""These events only confirm leadership, periodically and for each linearizable read."""

_SHOWN_VOTE_COUNT = 3
_SHOWN_ID_COUNT = 3
_ID_CHARACTERS = 128
_LABEL_CHARACTERS = 60


class ReportedVote(Struct, frozen=True):
    """An earlier vote, which an acceptor reports with its promise."""

    slot: int
    ballot: Ballot
    value: str


class ProtocolEvent(PartlyCompared, frozen=True):
    """A Paxos message that was sent. Only a response shows whether it arrived."""

    time: float  # When it was received, as Unix time.
    kind: EventKind
    source: str
    target: str  # A node, or `acceptors`, `learners` or `everyone`.
    group: str  # `log`, `decree:NAME`, or `members:NUMBER`.
    ballot: Ballot
    slot: int | None = None  # A prepare and a promise are for all slots from this one on.
    last_slot: int | None = None  # One `accepted` may be for several slots.
    value: str | None = None  # Shortened.
    promised: Ballot | None = None  # The ballot for which the acceptor refuses.
    votes: tuple[ReportedVote, ...] = ()
    inferred: bool = False  # A node's response to itself, which was not published but follows from its next step.
    ids: tuple[str, ...] = ()  # Of the proposals in the value, or in the reported votes.
    conditional: bool = False  # The value has an append whose condition is checked only after the slot is decided.

    _IGNORED = ("ids", "conditional")

    def line(self, *, names_group: bool = True, shows_ids: bool = False) -> str:
        """Format the event as a line of `redpaxos trace`."""
        clock = f"{time.strftime('%H:%M:%S', time.localtime(self.time))}.{int(self.time % 1 * 1000):03}"
        way = f"{self.source} -> {self.target}"
        words = [f"{clock}  {way:<18}  {self._verb:<8} ", self._details(names_group=names_group)]
        if shows_ids and self.ids:
            words.append(self._ids_text())
        if self._verb == "decided":
            words.append("(appended only if its condition holds)")
        return printable(" ".join(words))

    @property
    def _verb(self) -> str:
        """The kind, for people. Users take "chosen" to mean committed, which a conditional append may not be."""
        return "decided" if self.kind == "chosen" and self.conditional else self.kind

    def _ids_text(self) -> str:
        shown = ", ".join(repr(shortened(each, _ID_CHARACTERS)) for each in self.ids[:_SHOWN_ID_COUNT])
        more = f" and {len(self.ids) - _SHOWN_ID_COUNT} more" if len(self.ids) > _SHOWN_ID_COUNT else ""
        return f"{'id' if len(self.ids) == 1 else 'ids'} {shown}{more}"

    def as_json(self) -> dict[str, Any]:
        """Return the event for `redpaxos trace -o json`, without the keys that do not apply to its kind."""
        record = {
            "time": round(self.time, 6),
            "kind": self.kind,
            "from": self.source,
            "to": self.target,
            "group": self.group,
        }
        votes = None
        if self.kind == "promise":
            votes = [{"slot": vote.slot, "ballot": vote.ballot, "value": vote.value} for vote in self.votes]
        more = {
            "slot": self.slot,
            "last_slot": self.last_slot,
            "value": self.value,
            "promised": self.promised,
            "votes": votes,
            "ids": self.ids or None,
            "conditional": self.conditional or None,
        }
        given = {key: value for key, value in more.items() if value is not None}
        return record | {"ballot": self.ballot} | given | {"inferred": self.inferred}

    def label(self, *, names_group: bool) -> str:
        """Return the text on the event's arrow."""
        return printable(shortened(f"{self._verb} {self._details(names_group=names_group)}", _LABEL_CHARACTERS))

    def concerns_slot(self, slot: int) -> bool:
        """Return whether the event concerns this slot of the log. A refusal names no slot, so it matches every slot."""
        if self.group != LOG:
            return False
        if self.slot is None:
            return True
        if self.kind in ("prepare", "promise"):
            return self.slot <= slot
        return self.slot <= slot <= (self.last_slot or self.slot)

    def _details(self, *, names_group: bool) -> str:
        """Return what follows the kind in a line or label: the ballot, the slot or decree, the value, and any votes."""
        words = [describe_ballot(self.ballot), self._place(names_group=names_group), self.value]
        if self.promised is not None:
            words.append(f"for {describe_ballot(self.promised)}")
        if self.votes:
            votes = [self._vote_text(vote) for vote in self.votes[:_SHOWN_VOTE_COUNT]]
            if len(self.votes) > len(votes):
                votes.append(f"{len(self.votes) - len(votes)} more")
            words.append(f"(voted {', '.join(votes)})")
        if self.inferred:
            words.append("(inferred)")
        return " ".join(filter(None, words))

    def _place(self, *, names_group: bool) -> str:
        """Describe the log slots that the event is about.

        For a group other than the log, return the group's name if `names_group` is true, and otherwise "".
        """
        if self.group != LOG:
            if not names_group:
                return ""
            name = decree_name(self.group)
            return shortened(f"decree {name}" if name else self.group)
        if self.slot is None:
            return ""
        if self.kind in ("prepare", "promise"):
            return f"from slot {self.slot}"
        return f"slot {self.slot}" if self.last_slot in (None, self.slot) else f"slots {self.slot} to {self.last_slot}"

    def _vote_text(self, vote: ReportedVote) -> str:
        slot = f" slot {vote.slot}" if self.group == LOG else ""
        return f"{describe_ballot(vote.ballot)}{slot} {vote.value}"


def draw_events(events: Sequence[ProtocolEvent], audiences: Mapping[str, Collection[str]]) -> str:
    """Render the events as a sequence diagram. `audiences` maps a target such as `acceptors` to its nodes."""
    names_group = len({event.group for event in events}) > 1
    rows: list[Row] = []
    actors: set[str] = set()
    for event in events:
        # A message to the sender alone has no arrow, and is drawn as an event at that node.
        targets = tuple(sorted(set(audiences.get(event.target, (event.target,))) - {event.source}))
        label = event.label(names_group=names_group)
        rows.append(Arrow(event.source, targets, label) if targets else ActorEvent(event.source, label))
        actors.update((event.source, *targets))
    # The columns are as in the textbooks: nodes that only propose, then the acceptors, then the rest.
    acceptors = set(audiences["acceptors"])
    proposers = {event.ballot.node for event in events} - acceptors
    columns = sorted(actors, key=lambda name: (name not in proposers, name not in acceptors, name))
    return draw(columns, rows)
