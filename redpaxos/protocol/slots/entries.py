"""Turn one stored slot, of any form, into the entries that executing it has produced."""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, compress, repeat
from typing import Any, cast

import msgspec

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.notes import decode_notes, decode_times, noted_columns
from redpaxos.protocol.slots.batch import commands_in, decode_skeleton, needs_own_slot
from redpaxos.protocol.slots.forms import keeps_commands
from redpaxos.protocol.slots.packed_entries import PackedEntries, PackedValues
from redpaxos.protocol.slots.packs import packs_of, skeleton_of
from redpaxos.protocol.store.reader import DecodedSlot, StoreReader
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Append, Batch, Command, Entry, LogCommand

_Columns = tuple[list[str], list[bytes], list[int], list[int]]


class LazyBatch(msgspec.Struct, array_like=True, gc=False):
    """A Batch whose actions are not decoded yet."""

    ballot: Ballot
    actions: list[msgspec.Raw]
    timestamp: int = 0
    time: int = 0


class _SingleValue(msgspec.Struct, array_like=True, tag=Append.__struct_config__.tag, gc=False):
    """An Append with one value, whose conditions and streams are not decoded."""

    id: str
    values: tuple[bytes]
    is_batch: bool = False
    if_last_revision: int | None = None
    after: str = ""
    parts: msgspec.Raw = msgspec.Raw()
    time: int | None = None
    due: int = 0


class _SingleValues(msgspec.Struct, array_like=True, gc=False):
    """A Batch that has only such appends."""

    ballot: Ballot
    actions: list[_SingleValue]
    timestamp: int = 0
    time: int = 0


_decode_single_values = msgspec.msgpack.Decoder(_SingleValues).decode
_decode_lazily = msgspec.msgpack.Decoder(LazyBatch).decode


def entries_of(learned: Learned, store_reader: StoreReader) -> Sequence[Entry]:
    """Return the entries that executing the slot produced. Duplicate and rejected commands produce none."""
    return _entries_of(learned, lambda batch: revisions_of(learned, batch, store_reader))


def all_entries_of(learned: Learned) -> Sequence[Entry]:
    """Like entries_of(), for a slot in which every command has succeeded. That needs no store."""
    return _entries_of(learned, lambda _: range(learned.first_revision, learned.first_revision + learned.command_count))


def _entries_of(learned: Learned, revisions_in: Callable[[Batch], Iterable[int]]) -> Sequence[Entry]:
    packs = packs_of(learned.value, learned.slot)
    entries = _single_value_entries(learned)
    if not entries:
        batch = decode_skeleton(learned.value)
        entries = numbered_entries(learned.slot, batch, revisions_in(batch), learned.notes)
    return PackedEntries(learned, entries, packs) if packs else entries


def _single_value_entries(learned: Learned) -> tuple[Entry, ...]:
    """Return a slot's entries if each of its actions has added one value to a stream, or else nothing.

    Most slots with streams are like this. Their conditions need no decoding, which would take most of the time.
    """
    if not learned.notes:
        return ()
    try:
        batch = _decode_single_values(skeleton_of(learned.value))
    except msgspec.MsgspecError, UnicodeDecodeError:
        return ()
    notes = decode_notes(learned.notes)
    if len(notes.runs) != len(batch.actions):
        return ()
    slot = learned.slot
    ballot = batch.ballot
    times = [notes.time_of(run.revision, batch.time) for run in notes.runs] if notes.times else repeat(batch.time)
    return tuple(
        [
            Entry(
                run.revision,
                slot,
                ballot,
                each.id,
                each.values[0],
                +each.is_batch,
                time,
                run.stream,
                run.version,
                each.due,
            )
            for each, run, time in zip(batch.actions, notes.runs, times, strict=False)
        ]
    )


def decode_lazily(value: bytes) -> LazyBatch:
    """Decode the skeleton of a chosen value except for its actions. A compacted value has none."""
    if keeps_commands(value):
        return _decode_lazily(skeleton_of(value))
    batch = decode_skeleton(value)
    return LazyBatch(batch.ballot, [], batch.timestamp, batch.time)


def time_in(learned: Learned, revision: int) -> int:
    """Return the time of a slot's entry with this revision."""
    return decode_times(learned.notes).time_of(revision, decode_lazily(learned.value).time)


def numbered_entries(slot: int, batch: Batch, revisions: Iterable[int], notes: bytes = b"") -> tuple[Entry, ...]:
    """Return an entry for each value of the batch whose revision is not 0."""
    revisions = list(revisions)
    columns = _columns(commands_in(batch))
    if 0 in revisions:
        columns = _without_refused(columns, revisions)
        revisions = list(filter(None, revisions))
    noted: Sequence[Iterable[Any]] = (repeat(batch.time), repeat(""), repeat(0))
    if notes and revisions:
        noted = noted_columns(notes, range(revisions[0], revisions[-1] + 1), batch.time)
    ids, values, counts, dues = columns
    return tuple(map(Entry, revisions, repeat(slot), repeat(batch.ballot), ids, values, counts, *noted, dues))


def _without_refused(columns: _Columns, revisions: list[int]) -> _Columns:
    """Return the columns without the values whose revision is 0."""
    return cast("_Columns", tuple([list(compress(column, revisions)) for column in columns]))


def _columns(commands: list[LogCommand]) -> _Columns:
    """Return the id, value, count and due time of each entry that these commands would add."""
    ids: list[str] = []
    values: list[bytes] = []
    counts: list[int] = []
    dues: list[int] = []
    for command in commands:
        ids.append(command.id)
        if isinstance(command, Command):
            values.append(command.value)
            counts.append(0)
            dues.append(0)
        elif len(command.values) == 1:
            values += command.values
            counts.append(1 if command.is_batch else 0)
            dues.append(command.due)
        else:
            more_count = len(command.values) - 1
            ids += [""] * more_count
            values += command.values
            counts += [command.count] + [0] * more_count
            dues += [0] * len(command.values)
    return ids, values, counts, dues


def revisions_of(learned: Learned, batch: Batch, store_reader: StoreReader) -> list[int]:
    """Return the revision of each value in the slot, or 0 if its command was a duplicate or was rejected.

    The store may have dropped the oldest, expired ids, which makes their commands look like duplicates. So the
    revisions are counted backwards from the end of the slot. A dropped id then shifts only the revisions of earlier
    entries, which have expired too, because ids never expire in the middle of an append
    (replica/requests/retention.py).
    """
    commands = commands_in(batch)
    sizes = [1 if type(command) is Command else len(command.values) for command in commands]
    end_revision = learned.first_revision + learned.command_count
    # Usually every command succeeds, so each value has the next revision.
    if sum(sizes) == learned.command_count:
        return list(range(learned.first_revision, end_revision))
    backwards = list(enumerate(commands))[::-1]
    # Going backwards, each id ends up with its lowest index. Only that command of the slot can have succeeded.
    first_indexes = {command.id: index for index, command in backwards}
    revisions: list[Iterable[int]] = [[0] * size for size in sizes]
    for index, command in backwards:
        revision = end_revision - sizes[index]
        # A command succeeded if the store maps its id to the expected revision, or if it cannot be rejected.
        if command.id:
            is_first_in_slot = index == first_indexes[command.id]
            is_new = is_first_in_slot and store_reader.revision_of(learned.group, command.id) == revision
        else:
            is_new = not needs_own_slot(command)
        # No command gets a revision below the slot's first revision.
        if is_new and revision >= learned.first_revision:
            revisions[index] = range(revision, end_revision)
            end_revision = revision
    return list(chain.from_iterable(revisions))


def decode_slot(learned: Learned, store_reader: StoreReader) -> DecodedSlot:
    """Decode a slot, keeping only the values that became entries."""
    batch = decode_skeleton(learned.value)
    columns = _columns(commands_in(batch))
    if len(columns[0]) != learned.command_count:
        columns = _without_refused(columns, revisions_of(learned, batch, store_reader))
    ids, values, counts, dues = columns
    # Revisions are counted backwards, because the first entries may have expired.
    first_revision = learned.first_revision + learned.command_count - len(ids)
    noted = noted_columns(learned.notes, range(first_revision, first_revision + len(ids)), batch.time)
    packs = packs_of(learned.value, learned.slot)
    own = PackedValues(values, packs) if packs else values
    return DecodedSlot(learned.slot, batch.ballot, first_revision, ids, own, counts, *noted, dues)
