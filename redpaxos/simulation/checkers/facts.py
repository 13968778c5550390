"""The ground truth of a simulated run: the durable votes, the chosen values, and their execution.

These facts are derived from all disk writes and messages. This module shares no code with the roles under test, except
the encoding of batches.

A `Trim` in a slot's batch drops the oldest log entries and expires old ids. An `Erase` lets nodes replace the values
of its entries by a placeholder. The facts keep every value.
"""

from collections.abc import Callable
from itertools import product
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import is_decree
from redpaxos.protocol.headers import bare
from redpaxos.protocol.slots.batch import commands_in, decode_batch
from redpaxos.protocol.slots.forms import Form, form_by_header
from redpaxos.protocol.slots.placeholders import NO_DIGEST, trimmed_value, trimmed_values
from redpaxos.protocol.store.records import Voted
from redpaxos.protocol.values import ERASED, Append, Batch, Command, Entry, Erase, LogCommand, Part, Trim
from redpaxos.simulation.checkers.reduced_slots import is_reduced_form
from redpaxos.simulation.checkers.reference_replica import ExecutedOperation, ReferenceReplica
from redpaxos.simulation.world.trace import render
from redpaxos.tracing.ladder import describe_value

Fail = Callable[[str, str], None]
"""Reports a violation, given the name of the invariant and a description."""


class Slot:
    """The votes of one slot in one group."""

    __slots__ = ("chosen_at", "value", "values", "voters")

    def __init__(self) -> None:
        # The values in Accepts and votes at each ballot: one each, unless a store was replaced by a stale copy.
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


class Refusal(Struct, frozen=True):
    """Why an append was rejected: a missing or expired predecessor, a conflict, or the id of a delayed value."""

    cause: Literal["missing", "expired", "conflict", "in use"]
    last_revision: int = 0
    # For a failed `if_version`, in place of `last_revision`: the first such stream, and its last version.
    stream: str = ""
    last_version: int = 0


def as_append(command: LogCommand) -> Append:
    """Return the Append that is equivalent to this command."""
    return Append(command.id, (command.value,)) if isinstance(command, Command) else command


def streams_of(append: Append) -> list[str]:
    """Return the stream of each value of an append, or an empty string for a value without one."""
    return [part.stream for part in append.parts for _ in range(part.count)] or [""] * len(append.values)


class Group:
    """The slots of one group, and its log up to the first slot that is not chosen."""

    def __init__(self, name: str, reference: ReferenceReplica | None = None) -> None:
        self.name = name
        # The sessions and state machines of the log. A decree has none.
        self.reference = ReferenceReplica({}) if reference is None else reference
        self.slots: dict[int, Slot] = {}
        self.executions: list[Execution] = []
        self.entries: list[Entry] = []
        # All entries that each stream has ever had. An entry's version is its position in this list, counted from 1.
        self.streams: dict[str, list[Entry]] = {}
        # The revision of each command's id.
        self.revisions: dict[str, int] = {}
        # The command that added each entry, or list of entries, by its first revision.
        self.appended: dict[int, Append] = {}
        # All rejections so far, by id and conditions. A rejection does not depend on the values.
        self.refusals: dict[tuple[str, int | None, str, tuple[Part, ...]], list[Refusal]] = {}
        # Entries below this revision are trimmed.
        self.first_revision = 1
        # The ids of entries below this revision may be used again.
        self.first_id_revision = 1
        # The slot that first erased each revision.
        self.erased: dict[int, int] = {}
        # The revision after the latest entry that a node has reported to a client or on a JSON channel.
        self.reported_end = 1
        # The query results returned by the runners of replicated classes, by machine, state version and query.
        self.runner_answers: dict[tuple[str, int, bytes], set[bytes]] = {}

    @property
    def chosen_through(self) -> int:
        """Return the first slot that is not executed. All slots below it are chosen."""
        return len(self.executions)

    def slot(self, number: int) -> Slot:
        """Return the record of this slot, creating it on first use."""
        known = self.slots.get(number)
        if known is None:
            known = Slot()
            self.slots[number] = known
        return known

    def has_value(self, number: int, value: bytes) -> bool:
        """Return whether this is the slot's chosen value. A trimmed command may carry a digest instead of its value."""
        if value == self.slots[number].value:
            return True
        form = form_by_header(value)
        if form is Form.REDUCED:
            entries = [entry for entry in self.entries if entry.slot == number]
            chosen_value = self.slots[number].value
            return bool(entries) and is_reduced_form(value, chosen_value, entries, self.first_revision, self.erased)
        # `first_revision` is 1 until the first trim, and only an executed slot can have been trimmed.
        may_be_trimmed = number < self.chosen_through and self.first_revision != 1
        is_right_form = self._is_compacted_form if form is Form.COMPACTED else self._is_trimmed_form
        return may_be_trimmed and is_right_form(number, decode_batch(value))

    def unmasked(self, entry: Entry, placeholder: bytes = ERASED) -> Entry:
        """Return a reported entry with its value in place of the placeholder, but only if the log has erased it."""
        is_masked = entry.value == placeholder and entry.revision in self.erased
        return replace(entry, value=self.entries[entry.revision - 1].value) if is_masked else entry

    def trimmed_forms(self, entry: Entry) -> set[bytes]:
        """Return what a response may carry for a trimmed entry: a placeholder, or the value without its headers."""
        start = next(revision for revision in range(entry.revision, 0, -1) if revision in self.appended)
        together = {digests[entry.revision - start] or NO_DIGEST for digests in self._possible_digests(start)}
        return {trimmed_value(entry.value), bare(entry.value), *together}

    def _possible_digests(self, start: int) -> set[tuple[bytes, ...]]:
        """Return the trimmed forms of the command at this revision. A wipe may have preceded the trim."""
        values = enumerate(self.appended[start].values, start)
        choices = [(value, ERASED) if revision in self.erased else (value,) for revision, value in values]
        return set(map(trimmed_values, product(*choices)))

    def _is_compacted_form(self, number: int, found: Batch) -> bool:
        """Return whether a batch holds the slot's entries in trimmed form, with the correct ids and digests."""
        execution = self.executions[number]
        revision = execution.first_revision
        with_ids: list[tuple[str, int]] = []
        for command in commands_in(found):
            if command.id:
                with_ids.append((command.id, revision))
                right = self.appended.get(revision)
                if right is None or _count_of(command) != right.count:
                    return False
                if command.values not in self._possible_digests(revision):
                    return False
            revision += len(command.values)
        same = Execution(execution.first_revision, revision - execution.first_revision, tuple(with_ids))
        # A stub has no ids at all, so they must have expired.
        is_same = same == execution or (not with_ids and self.is_execution(number, same))
        return is_same and revision <= self.first_revision and found.time == decode_batch(self.slots[number].value).time

    def _is_trimmed_form(self, number: int, found: Batch) -> bool:
        """Return whether a batch is the trimmed form of a slot's chosen batch. That form has one extra action."""
        chosen = decode_batch(self.slots[number].value)
        if (found.ballot, found.timestamp, found.time) != (chosen.ballot, chosen.timestamp, chosen.time):
            return False
        if len(found.actions) != len(chosen.actions) + 1:
            return False
        # The values of retained entries must be intact. The others may be digests.
        kept = {entry.value for entry in self.entries[self.first_revision - 1 :] if entry.slot == number}
        values = {value for action in found.actions if isinstance(action, LogCommand) for value in action.values}
        return kept <= values and all(map(_is_same_or_trimmed, chosen.actions, found.actions, strict=False))

    def refusals_of(self, append: Append) -> list[Refusal]:
        """Return the rejections of all appends with the same id and conditions as this one."""
        return self.refusals.setdefault((append.id, append.if_last_revision, append.after, append.parts), [])

    def is_execution(self, number: int, found: Execution) -> bool:
        """Return whether executing the slot produced these revisions and ids, ignoring expired ids."""
        return self._without_expired_ids(self.executions[number]) == self._without_expired_ids(found)

    def _without_expired_ids(self, execution: Execution) -> Execution:
        ids = tuple((name, revision) for name, revision in execution.new_ids if revision >= self.first_id_revision)
        return Execution(execution.first_revision, execution.command_count, ids)

    def execute(self) -> tuple[list[Append], list[ExecutedOperation]]:
        """Execute newly chosen slots. Return the commands that added entries, and the operations that were executed."""
        before = len(self.entries)
        operations: list[ExecutedOperation] = []
        while True:
            slot = self.slots.get(self.chosen_through)
            if slot is None or slot.chosen_at == ZERO:
                break
            operations += self._execute(slot, self.chosen_through)
        revisions = range(before + 1, len(self.entries) + 1)
        return [self.appended[revision] for revision in revisions if revision in self.appended], operations

    def _execute(self, slot: Slot, number: int) -> list[ExecutedOperation]:
        """Append a slot's commands to the log, except duplicates and rejected ones, and execute its other actions."""
        batch = decode_batch(slot.value)
        first_revision = len(self.entries) + 1
        new_ids: list[tuple[str, int]] = []
        commands = [as_append(action) for action in batch.actions if isinstance(action, LogCommand)]
        for command in () if self._is_skipped(commands) else commands:
            revision = len(self.entries) + 1
            # The id is in the log already, and has not expired. A new or empty id gives 0, which is below every
            # revision.
            if self.revisions.get(command.id, 0) >= self.first_id_revision:
                continue
            if (refusal := self._refusal(command)) is not None:
                self.refusals_of(command).append(refusal)
                continue
            if command.id:
                self.revisions[command.id] = revision
                new_ids.append((command.id, revision))
            self.appended[revision] = command
            self._add_entries(command, number, batch)
        for trim in (action for action in batch.actions if isinstance(action, Trim)):
            self.first_revision = max(self.first_revision, trim.first_revision)
            self.first_id_revision = max(self.first_id_revision, trim.first_id_revision)
        for erase in (action for action in batch.actions if isinstance(action, Erase)):
            self.erased = dict.fromkeys(erase.revisions, number) | self.erased
        # The ids of a decree are never queried, so replicas do not store them.
        written = () if is_decree(self.name) else tuple(new_ids)
        self.executions.append(Execution(first_revision, len(self.entries) + 1 - first_revision, written))
        self.reference.has_entries = bool(self.entries)
        return self.reference.execute(number, batch)

    def _is_skipped(self, commands: list[Append]) -> bool:
        """Return whether a slot has a client's command during a restore, or a page of a backup out of its place."""
        if any(command.time is None for command in commands):
            return self.reference.is_closed_to_clients
        return any(command.if_last_revision not in (None, len(self.entries)) for command in commands)

    def _add_entries(self, append: Append, number: int, batch: Batch) -> None:
        """Add an entry for each value of an accepted append, to the log and to its stream."""
        time = batch.time if append.time is None else append.time
        if self.entries and time < self.entries[-1].time:
            time = self.entries[-1].time
        for index, (value, stream) in enumerate(zip(append.values, streams_of(append), strict=True)):
            version = self.last_version(stream) + 1 if stream else 0
            entry = Entry(len(self.entries) + 1, number, batch.ballot, "", value, 0, time, stream, version)
            if index == 0:
                is_list = append.is_batch or len(append.values) > 1
                entry = replace(entry, id=append.id, count=len(append.values) if is_list else 0, due=append.due)
            self.entries.append(entry)
            if stream:
                self.streams.setdefault(stream, []).append(entry)

    def last_version(self, stream: str) -> int:
        """Return the version of the stream's last entry, or 0 if it has never had one."""
        return len(self.streams.get(stream, ()))

    def version_before(self, stream: str, revision: int) -> int:
        """Return the version of the stream's last entry below this revision, or 0 if there is none."""
        return sum(entry.revision < revision for entry in self.streams.get(stream, ()))

    def _refusal(self, append: Append) -> Refusal | None:
        """Return why the log rejects this append now, or None if its conditions hold."""
        if self.reference.delayed_ids.refuses(append):
            return Refusal("in use")
        if append.after and append.after not in self.revisions:
            return Refusal("missing")
        if append.after and self.revisions[append.after] < self.first_id_revision:
            return Refusal("expired")
        if append.if_last_revision not in (None, len(self.entries)):
            return Refusal("conflict", len(self.entries))
        for part in append.parts:
            if part.if_version not in (None, self.last_version(part.stream)):
                return Refusal("conflict", stream=part.stream, last_version=self.last_version(part.stream))
        return None


class AcceptorFacts:
    """The contents of one acceptor's store for one group."""

    def __init__(self) -> None:
        self.promised = ZERO
        # The latest vote in each slot.
        self.votes: dict[int, Voted] = {}
        # The slot and ballot of all votes of this acceptor.
        self.all_votes: set[tuple[int, Ballot]] = set()
        # The slot and ballot of the votes that it inherited from other acceptors as a new member.
        self.inherited: set[tuple[int, Ballot]] = set()


def _is_same_or_trimmed(chosen: object, found: object) -> bool:
    """Return whether an action equals the chosen one, allowing digests in place of a command's values."""
    if found == chosen:
        return True
    if not isinstance(chosen, LogCommand) or type(found) is not type(chosen):
        return False
    whole = as_append(chosen)
    purged = as_append(found)
    if len(purged.values) != len(whole.values) or replace(purged, values=whole.values) != whole:
        return False
    # A command that added no entry, or has no id, keeps no digest. Digests in responses are checked separately.
    forms = zip(purged.values, whole.values, trimmed_values(whole.values), strict=True)
    return all(value in (original, trimmed_value(original), together, b"") for value, original, together in forms)


def shown(value: bytes) -> str:
    """Describe the commands in a slot's value, and the ballot at which it was first proposed."""
    try:
        return f"{describe_value(value)} of {decode_batch(value).ballot.shown}"
    except InvariantViolation:
        return render(value)


def _count_of(command: LogCommand) -> int:
    return command.count if isinstance(command, Append) else 0
