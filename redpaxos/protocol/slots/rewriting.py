"""Purge, reduce and compact the value of a stored slot.

The results permanently replace chosen values. Only `replica/` knows when that is safe, so an import contract lets no
other package use this module. A packed slot stays packed until all its entries are trimmed.
"""

from collections.abc import Container
from itertools import compress, islice

from msgspec.structs import replace

from redpaxos.protocol.slots.batch import commands_in, decode_skeleton, decode_stored, encode_batch
from redpaxos.protocol.slots.entries import decode_slot, revisions_of
from redpaxos.protocol.slots.forms import (
    can_be_executed,
    chosen_checksum,
    is_kept_for_notes,
    marked_as_reduced,
    purge_mark,
)
from redpaxos.protocol.slots.packed_pages import has_only_entries
from redpaxos.protocol.slots.packs import is_packed, pack, packs_of, skeleton_of
from redpaxos.protocol.slots.placeholders import DROPPED, digest_in, hiding, trimmed_value, trimmed_values
from redpaxos.protocol.slots.tombstones import CompactedSlot, Tombstone, encode_compacted
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Action, Append, Batch, Command, LogCommand, Tick, Trim

# An action without effect takes the place of each dropped one, because notes refer to appends by their index.
_PLACEHOLDER = Tick(0)
# A slot in which every command succeeded is rewritten only if that leaves at most this share of it.
_REDUCED_SHARE = 7 / 8


def without_values(learned: Learned, first_revision: int, store_reader: StoreReader) -> bytes:
    """Return a copy of a slot's value without the values of its trimmed entries and unsuccessful commands.

    Entries below `first_revision` are trimmed. Digests are kept where deduplication needs them.

    Conditions are kept, so a replica that executes the result assigns the same revisions. The slot's Trim is replaced
    by one that hides the trimmed entries from readers. This never drops a Trim that the leader proposed, because such a
    Trim never shares a slot with commands (ProposalQueue.next_batch).
    """
    end_revision = learned.first_revision + learned.command_count
    if first_revision < end_revision and _is_purged_to(learned.value, first_revision):
        return learned.value
    batch = decode_stored(learned.value, learned.slot)
    if not commands_in(batch):
        return learned.value
    revisions = iter(revisions_of(learned, batch, store_reader))

    def purged(command: LogCommand) -> tuple[bytes, ...]:
        values = command.values
        # A duplicate or rejected command has revision 0.
        revision, *_ = islice(revisions, len(values))
        trimmed_count = max(0, first_revision - revision) if revision else len(values)
        trimmed = values[:trimmed_count]
        kept = values[trimmed_count:]
        is_deduplicated = bool(command.id and revision)
        if is_deduplicated and kept:
            return (*map(trimmed_value, trimmed), *kept)
        return trimmed_values(values) if is_deduplicated else (DROPPED,) * len(trimmed) + kept

    actions: list[Action] = []
    for action in batch.actions:
        if isinstance(action, Command):
            actions.append(Command(action.id, *purged(action)))
        elif isinstance(action, Append):
            actions.append(replace(action, values=purged(action)))
        elif not isinstance(action, Trim):
            actions.append(action)
    checksum = chosen_checksum(learned.value, batch)
    # A Trim beyond the end of the log has no effect, so this one extends at most to the end of the slot's entries.
    # Revision 1 is the lowest, so no id expires.
    actions.append(Trim(min(first_revision, end_revision), first_id_revision=1, chosen_checksum=checksum))
    has_values = learned.command_count > 0 and first_revision < end_revision
    value = _encoded(batch, actions, is_packing=is_packed(learned.value) and has_values)
    return value if can_be_executed(learned.value) else marked_as_reduced(value)


def _is_purged_to(value: bytes, first_revision: int) -> bool:
    """Return whether without_values() has left its mark for this revision. That spares a packed slot its repacking."""
    batch = decode_skeleton(value)
    mark = batch.actions[-1] if purge_mark(batch) is not None else None
    return isinstance(mark, Trim) and first_revision > 1 and mark.first_revision == first_revision


def reduced(learned: Learned, store_reader: StoreReader) -> bytes | None:
    """Return a slot's value with only the commands that became entries, or None if the slot should stay as it is.

    The slot must be truncated, and have no trimmed entry (replica/execution/reducer.py).
    """
    # Besides its commands, such a slot has at most a few small actions.
    if has_only_entries(learned):
        return None
    batch = decode_skeleton(learned.value)
    if len(batch.actions) == 1 or not can_be_executed(learned.value):
        return None
    revisions = revisions_of(learned, batch, store_reader)
    dropped_count = revisions.count(0)
    # Nothing is dropped unless every entry of the slot is accounted for.
    if len(revisions) - dropped_count != learned.command_count:
        return None
    if not dropped_count and len(commands_in(batch)) == len(batch.actions):
        return None
    remaining = iter(revisions)

    def is_kept(action: Action) -> bool:
        return isinstance(action, LogCommand) and max(islice(remaining, len(action.values))) > 0

    actions = [action if is_kept(action) else _PLACEHOLDER for action in batch.actions]
    # Revision 1 is the lowest, so this trims nothing.
    mark = Trim(1, first_id_revision=1, chosen_checksum=chosen_checksum(learned.value, batch))
    actions.append(mark)
    value = marked_as_reduced(_encoded(batch, actions, is_packing=False))
    saved_bytes = len(skeleton_of(learned.value)) - len(value)
    if not dropped_count and saved_bytes < (1 - _REDUCED_SHARE) * len(learned.value):
        return None
    packs = packs_of(learned.value, learned.slot)
    return marked_as_reduced(_encoded(batch, packs.actions(actions), is_packing=True)) if packs else value


def compacted(learned: Learned, store_reader: StoreReader) -> bytes | None:
    """Return the tombstones of a trimmed slot, or None if no entry has an id.

    The slot must not contain an expired id.
    """
    slot = decode_slot(learned, store_reader)
    all_values = slot.values[:]
    tombstones: list[Tombstone] = []
    end = 0
    for index in compress(range(len(slot.ids)), slot.ids):
        count = slot.counts[index]
        values = trimmed_values(all_values[index : index + (count or 1)])
        tail_digest = digest_in(values[-1]) if count > 1 else 0
        digest = digest_in(values[0])
        tombstones.append(Tombstone(index - end, slot.ids[index], digest, count, tail_digest, slot.dues[index]))
        end = index + len(values)
    return _compacted(learned, tombstones, learned.command_count - end) if tombstones else None


def stub(learned: Learned) -> bytes:
    """Return a compacted value without tombstones, which only counts the slot's entries."""
    return learned.value if is_kept_for_notes(learned.value) else _compacted(learned, [], learned.command_count)


def _compacted(learned: Learned, tombstones: list[Tombstone], skipped_count: int) -> bytes:
    batch = decode_skeleton(learned.value)
    checksum = chosen_checksum(learned.value, batch)
    end_revision = learned.first_revision + learned.command_count
    return encode_compacted(
        CompactedSlot(batch.ballot, batch.timestamp, checksum, end_revision, tombstones, skipped_count, batch.time)
    )


def without_erased(learned: Learned, erased: Container[int], store_reader: StoreReader) -> bytes:
    """Return a truncated slot's value in reduced form, without the values of these revisions.

    The checksum of the chosen value is dropped too, because it would confirm a guess.
    """
    batch = decode_stored(learned.value, learned.slot)
    revisions = revisions_of(learned, batch, store_reader)
    actions = list(hiding(batch, revisions, erased.__contains__))
    mark = actions.pop() if purge_mark(batch) is not None else Trim(1, first_id_revision=1)
    actions.append(replace(mark, chosen_checksum=0))
    return marked_as_reduced(_encoded(batch, actions, is_packing=is_packed(learned.value)))


def _encoded(batch: Batch, actions: list[Action], *, is_packing: bool) -> bytes:
    """Return the value of a batch with other actions."""
    fields = batch.ballot, tuple(actions), batch.timestamp, batch.time
    return pack(Batch(*fields)) if is_packing else encode_batch(*fields)
