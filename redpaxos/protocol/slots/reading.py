"""Read pages of slots and entries from a store, and describe a slot to a client or another learner."""

from collections.abc import Container, Iterable
from itertools import chain, repeat

from redpaxos.protocol.headers import bare
from redpaxos.protocol.messages.log import ChosenSlot, Numbering
from redpaxos.protocol.slots.batch import decode_skeleton, decode_stored, encode_batch
from redpaxos.protocol.slots.entries import entries_of, revisions_of
from redpaxos.protocol.slots.forms import purge_mark
from redpaxos.protocol.slots.placeholders import DROPPED, NO_DIGEST, hiding
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import (
    Action,
    ClassChange,
    Command,
    Compact,
    Entry,
    Erase,
    LogCommand,
    Operations,
    Tick,
    Trim,
    Upgrade,
    unpacked_size,
)

PAGE_ENTRY_COUNT = 10_000
"""A page of slots ends at about this many entries, because a page of tiny entries would take too long to handle."""
# Reading a slot of this size costs about as much as requesting another page.
_LARGE_SLOT_BYTES = 64 * 1024


def learned_page(group: str, first_slot: int, limit_bytes: int, store_reader: StoreReader) -> list[Learned]:
    """Return the stored slots from `first_slot`, until `limit_bytes` or PAGE_ENTRY_COUNT is reached."""
    slots = store_reader.learned(group, first_slot, limit_bytes)
    entry_count = 0
    for index, slot in enumerate(slots):
        entry_count += slot.command_count
        if entry_count >= PAGE_ENTRY_COUNT:
            return slots[: index + 1]
    return slots


def entries_from(group: str, revision: int, limit_bytes: int, store_reader: StoreReader) -> tuple[Entry, ...]:
    """Return consecutive entries starting at `revision`, from at most one page of slots.

    A trimmed entry whose slot was removed has no id and no value.
    """
    first = store_reader.learned_at_revision(group, revision)
    if first is not None and revision < first.first_revision + first.command_count:
        if unpacked_size(first.value) > max(limit_bytes // 2, _LARGE_SLOT_BYTES):
            # The next slot is unlikely to fit, and would be read in vain.
            return tuple([entry for entry in entries_of(first, store_reader) if entry.revision >= revision])
        first_slot = first.slot
    elif revision < store_reader.horizon(group).first_revision:
        first_slot = 0 if first is None else first.slot + 1
    else:
        return ()
    entries: list[Entry] = []
    for slot in learned_page(group, first_slot, limit_bytes, store_reader):
        # Only trimmed entries may be missing, so that a slot lost by the store is never hidden.
        if revision + len(entries) < slot.first_revision:
            removed_end = min(slot.first_revision, store_reader.horizon(group).first_revision)
            removed = range(revision + len(entries), min(removed_end, revision + PAGE_ENTRY_COUNT))
            entries += [Entry(number, slot.slot, slot.ballot, "", DROPPED) for number in removed]
        if revision + len(entries) < slot.first_revision:
            break
        if slot.command_count:
            entries += [entry for entry in entries_of(slot, store_reader) if entry.revision >= revision]
    return tuple(entries)


def entries_at(group: str, revision: int, store_reader: StoreReader) -> tuple[Entry, ...]:
    """Return the entry at `revision`, or () if it is unknown. If it starts an appended list, return the whole list."""
    slot = store_reader.decoded_at_revision(group, revision)
    if slot is None or not 0 <= revision - slot.first_revision < len(slot.ids):
        return ()
    first = revision - slot.first_revision
    own = slice(first, first + (slot.counts[first] or 1))
    columns = slot.ids[own], slot.values[own], slot.counts[own], slot.times[own], slot.streams[own], slot.versions[own]
    revisions = range(revision, revision + len(columns[0]))
    return tuple(map(Entry, revisions, repeat(slot.slot), repeat(slot.ballot), *columns, slot.dues[own]))


def entry_at(group: str, revision: int, store_reader: StoreReader) -> Entry | None:
    """Return the entry with this revision, or None if this node has not executed it."""
    return next(iter(entries_at(group, revision, store_reader)), None)


def append_start(group: str, revision: int, store_reader: StoreReader) -> int:
    """Return the first revision of the appended list that contains `revision`, or else `revision` itself."""
    slot = store_reader.decoded_at_revision(group, revision)
    if slot is None:
        return revision
    starts = enumerate(slot.counts, slot.first_revision)
    return next((start for start, count in starts if start < revision < start + count), revision)


def chosen_slot(learned: Learned, store_reader: StoreReader, erased: Container[int]) -> ChosenSlot:
    """Return a learned slot for clients, with the revisions of its commands.

    An append becomes one command for each value.
    """
    batch = decode_stored(learned.value, learned.slot)
    revisions = revisions_of(learned, batch, store_reader)
    actions = tuple(chain.from_iterable(map(_for_any_client, hiding(batch, revisions, erased.__contains__))))
    return ChosenSlot(
        learned.ballot,
        encode_batch(batch.ballot, actions, batch.timestamp, batch.time),
        tuple(revisions),
        learned.notes,
    )


def _for_any_client(action: Action) -> Iterable[Action]:
    if isinstance(action, LogCommand):
        return map(
            Command,
            chain((action.id,), repeat("")),
            (bare(value) or NO_DIGEST for value in action.values),
            strict=False,
        )
    if isinstance(action, ClassChange):
        return (action.call,)
    # A step of the delayed proposals has no session. Its value may have been cancelled or erased since.
    if isinstance(action, Operations) and not action.session:
        return ()
    return () if isinstance(action, Upgrade | Trim | Tick | Compact | Erase) else (action,)


def numbering_of(learned: Learned, first_revision: int, store_reader: StoreReader) -> Numbering:
    """Return the revisions of a slot in a log that is trimmed below `first_revision`."""
    batch = decode_skeleton(learned.value)
    revisions = tuple(revisions_of(learned, batch, store_reader)) if learned.command_count else ()
    has_trimmed_entries = bool(revisions) and learned.first_revision < first_revision
    is_trimmed = has_trimmed_entries or purge_mark(batch) is not None
    return Numbering(learned.first_revision, learned.command_count, revisions, is_trimmed, learned.notes)
