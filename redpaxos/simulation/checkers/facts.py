"""The facts of a simulated run: the votes on disk, what they have chosen, and its execution.

They come from all writes to disks and from all messages. They share no code with the roles that they check, except the
encoding of batches.
"""

from msgspec import Struct

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.batch import decode_batch, trimmed_value
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.groups import is_decree
from redpaxos.paxos.storage.records import Voted
from redpaxos.paxos.values import Command, Entry, Trim
from redpaxos.simulation.checkers.reference_replica import ExecutedOperation, ReferenceReplica
from redpaxos.simulation.world.trace import render
from redpaxos.tracing.ladder import describe_value


class Slot:
    """The votes of one slot in one group."""

    __slots__ = ("chosen_at", "value", "values", "voters")

    def __init__(self) -> None:
        # The values in Accepts and votes at each ballot: one each, unless a store was replaced by an old copy.
        self.values: dict[Ballot, set[bytes]] = {}
        # The acceptors that have, or had, a durable vote for a value at a ballot.
        self.voters: dict[tuple[Ballot, bytes], set[str]] = {}
        # The lowest ballot at which a quorum voted, or ZERO.
        self.chosen_at = ZERO
        # The chosen value; empty if none is chosen.
        self.value = b""


class Execution(Struct, frozen=True):
    """The result of executing a slot."""

    first_revision: int
    command_count: int
    new_ids: tuple[tuple[str, int], ...]


class Group:
    """The slots of one group, and its log up to the first slot that is not chosen."""

    def __init__(self, name: str, reference: ReferenceReplica | None = None) -> None:
        self.name = name
        # The sessions and state machines of the log. A decree has none.
        self.reference = ReferenceReplica({}) if reference is None else reference
        self.slots: dict[int, Slot] = {}
        self.executions: list[Execution] = []
        self.entries: list[Entry] = []
        self.revisions: dict[str, int] = {}
        # Entries below the first are trimmed, and the ids of those below the second may be used again.
        self.first_revision = self.first_id_revision = 1

    @property
    def chosen_through(self) -> int:
        """Return the first slot that is not executed; all slots below it are chosen."""
        return len(self.executions)

    def slot(self, number: int) -> Slot:
        """Return the facts of this slot."""
        known = self.slots.get(number)
        if known is None:
            known = self.slots[number] = Slot()
        return known

    def has_value(self, number: int, value: bytes) -> bool:
        """Return whether this is the value that was chosen for a slot, but for digests in place of entries that are
        trimmed.
        """
        if value == self.slots[number].value or number >= self.chosen_through or self.first_revision == 1:
            return value == self.slots[number].value
        chosen, found = decode_batch(self.slots[number].value), decode_batch(value)
        kept = {
            Command(entry.id, entry.value) for entry in self.entries[self.first_revision - 1 :] if entry.slot == number
        }
        allowed = [
            (one, Command(one.id, trimmed_value(one.value))) if isinstance(one, Command) else (one,)
            for one in chosen.actions
        ]
        is_same = (found.ballot, found.timestamp, len(found.actions)) == (
            chosen.ballot,
            chosen.timestamp,
            len(allowed) + 1,
        )
        return is_same and kept <= set(found.actions) and all(map(tuple.__contains__, allowed, found.actions))

    def is_execution(self, number: int, found: Execution) -> bool:
        """Return whether a slot gave these revisions and ids. Ids that have expired do not count."""
        right, other = (
            (one.first_revision, one.command_count, [pair for pair in one.new_ids if pair[1] >= self.first_id_revision])
            for one in (self.executions[number], found)
        )
        return right == other

    def execute(self) -> tuple[list[Entry], list[ExecutedOperation]]:
        """Execute newly chosen slots. Return the new entries and the operations that were executed."""
        before = len(self.entries)
        operations: list[ExecutedOperation] = []
        while (slot := self.slots.get(len(self.executions))) is not None and slot.chosen_at != ZERO:
            operations += self._execute(slot, len(self.executions))
        return self.entries[before:], operations

    def _execute(self, slot: Slot, number: int) -> list[ExecutedOperation]:
        batch = decode_batch(slot.value)
        first_revision = len(self.entries) + 1
        new_ids: list[tuple[str, int]] = []
        for command in batch.actions:
            if not isinstance(command, Command):
                continue
            revision = len(self.entries) + 1
            if self.revisions.get(command.id, 0) >= self.first_id_revision:
                continue
            if command.id:
                self.revisions[command.id] = revision
                new_ids.append((command.id, revision))
            self.entries.append(Entry(revision, number, batch.ballot, command.id, command.value))
        for trim in (action for action in batch.actions if isinstance(action, Trim)):
            self.first_revision = max(self.first_revision, trim.first_revision)
            self.first_id_revision = max(self.first_id_revision, trim.first_id_revision)
        # No one asks for the ids of a decree, so replicas do not write them.
        written = () if is_decree(self.name) else tuple(new_ids)
        self.executions.append(Execution(first_revision, len(self.entries) + 1 - first_revision, written))
        return self.reference.execute(number, batch)


class AcceptorFacts:
    """The contents of one acceptor's store for one group."""

    def __init__(self) -> None:
        self.promised = ZERO
        # The latest vote in each slot.
        self.votes: dict[int, Voted] = {}
        # All votes of this acceptor, and the votes of others that it took over as a new member.
        self.all_votes: set[tuple[int, Ballot]] = set()
        self.inherited: set[tuple[int, Ballot]] = set()


def shown(value: bytes) -> str:
    """Return the commands in a slot's value, and the ballot that first proposed it."""
    try:
        return f"{describe_value(value)} of {decode_batch(value).ballot.shown}"
    except InvariantViolation:
        return render(value)
