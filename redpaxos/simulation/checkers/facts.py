"""The facts of a simulated run: the votes on disk, what they have chosen, and its execution.

They come from all writes to disks and from all messages. They share no code with the roles that they check, except the
encoding of batches.

A `Trim` in a slot's batch drops the oldest entries of the log, and lets old ids expire.
"""

from collections.abc import Callable

from msgspec import Struct

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.batch import decode_batch, trimmed_value
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.groups import is_decree
from redpaxos.paxos.storage.records import Voted
from redpaxos.paxos.values import Batch, Command, Entry, Trim
from redpaxos.simulation.checkers.reference_replica import ExecutedOperation, ReferenceReplica
from redpaxos.simulation.world.trace import render
from redpaxos.tracing.ladder import describe_value

Fail = Callable[[str, str], None]
"""Reports a violation: the name of the invariant, and the text that says how it was broken."""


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
        # The revision of each command's id.
        self.revisions: dict[str, int] = {}
        # Entries below this revision are trimmed.
        self.first_revision = 1
        # The ids of entries below this revision may be used again.
        self.first_id_revision = 1
        # What the runners of replicated classes have answered, by machine, version of its state and question.
        self.runner_answers: dict[tuple[str, int, bytes], set[bytes]] = {}

    @property
    def chosen_through(self) -> int:
        """Return the first slot that is not executed; all slots below it are chosen."""
        return len(self.executions)

    def slot(self, number: int) -> Slot:
        """Return the facts of this slot."""
        known = self.slots.get(number)
        if known is None:
            known = Slot()
            self.slots[number] = known
        return known

    def has_value(self, number: int, value: bytes) -> bool:
        """Return whether this is the chosen value of a slot. A trimmed command may have a digest for its value."""
        if value == self.slots[number].value:
            return True
        # `first_revision` is 1 until the first trim, and only an executed slot can have been trimmed.
        may_be_trimmed = number < self.chosen_through and self.first_revision != 1
        return may_be_trimmed and self._is_trimmed_form(number, decode_batch(value))

    def _is_trimmed_form(self, number: int, found: Batch) -> bool:
        """Return whether a batch is the chosen batch of a slot after trimming, which appends one action to it."""
        chosen = decode_batch(self.slots[number].value)
        if (found.ballot, found.timestamp) != (chosen.ballot, chosen.timestamp):
            return False
        if len(found.actions) != len(chosen.actions) + 1:
            return False
        # The commands whose entries are still kept must be whole. The others may have a digest for their value.
        untrimmed = self.entries[self.first_revision - 1 :]
        kept = {Command(entry.id, entry.value) for entry in untrimmed if entry.slot == number}
        return kept <= set(found.actions) and all(map(_is_same_or_trimmed, chosen.actions, found.actions))

    def is_execution(self, number: int, found: Execution) -> bool:
        """Return whether a slot gave these revisions and ids. Ids that have expired do not count."""
        return self._without_expired_ids(self.executions[number]) == self._without_expired_ids(found)

    def _without_expired_ids(self, execution: Execution) -> Execution:
        ids = tuple((name, revision) for name, revision in execution.new_ids if revision >= self.first_id_revision)
        return Execution(execution.first_revision, execution.command_count, ids)

    def execute(self) -> tuple[list[Entry], list[ExecutedOperation]]:
        """Execute newly chosen slots. Return the new entries and the operations that were executed."""
        before = len(self.entries)
        operations: list[ExecutedOperation] = []
        while True:
            slot = self.slots.get(self.chosen_through)
            if slot is None or slot.chosen_at == ZERO:
                break
            operations += self._execute(slot, self.chosen_through)
        return self.entries[before:], operations

    def _execute(self, slot: Slot, number: int) -> list[ExecutedOperation]:
        """Append a slot's commands to the log, except those whose id is there already, and run its other actions."""
        batch = decode_batch(slot.value)
        first_revision = len(self.entries) + 1
        new_ids: list[tuple[str, int]] = []
        for command in batch.actions:
            if not isinstance(command, Command):
                continue
            revision = len(self.entries) + 1
            # The id is in the log already, and has not expired. A new or empty id gives 0, which is below every
            # revision.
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
        # The slot and ballot of all votes of this acceptor.
        self.all_votes: set[tuple[int, Ballot]] = set()
        # The same for the votes of others that it took over as a new member.
        self.inherited: set[tuple[int, Ballot]] = set()


def _is_same_or_trimmed(chosen: object, found: object) -> bool:
    """Return whether an action is the chosen one, or the chosen command with a digest for its value."""
    if found == chosen:
        return True
    return isinstance(chosen, Command) and found == Command(chosen.id, trimmed_value(chosen.value))


def shown(value: bytes) -> str:
    """Return the commands in a slot's value, and the ballot that first proposed it."""
    try:
        return f"{describe_value(value)} of {decode_batch(value).ballot.shown}"
    except InvariantViolation:
        return render(value)
