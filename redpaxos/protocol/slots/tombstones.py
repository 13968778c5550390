"""The compacted form of a slot whose entries are all trimmed: one tombstone for each entry that has an id.

A *tombstone* is what deduplication needs: the id, its place in the slot, and digests that distinguish a retry from a
different value. The slot's other entries are only counted, and its other actions are gone. So a compacted slot cannot
be executed, and a store compacts a slot only if a snapshot already includes the slot's effects
(replica/execution/purge.py). Since release 7.

Unlike a batch, the value is encoded as a MessagePack byte string. It decodes to a batch that has the same entries.
"""

from collections.abc import Iterator

import msgspec
from msgspec import Struct

from redpaxos.protocol.ballot import Ballot, Revision, Slot
from redpaxos.protocol.slots.placeholders import DROPPED, digest_text
from redpaxos.protocol.values import MAX_VALUE_COUNT, Action, Append, Batch, Command, Trim


class Tombstone(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """What remains of a trimmed entry that has an id.

    If the entry begins a list, the tombstone covers the whole list.
    """

    # How many entries without an id lie between the previous tombstone and this one.
    skipped_count: Slot
    id: str
    digest: int
    # As in `Entry`.
    count: Slot = 0
    # One digest for all values of a list but the first.
    tail_digest: int = 0
    # As in `Entry`.
    due: Slot = 0


class CompactedSlot(Struct, frozen=True, array_like=True, gc=False):
    """The compacted form of a slot. `ballot`, `timestamp` and `time` come from its batch."""

    ballot: Ballot
    timestamp: Slot
    chosen_checksum: Slot
    end_revision: Revision
    tombstones: list[Tombstone]
    # How many entries without an id follow the last tombstone.
    skipped_count: Slot
    time: Slot = 0


_encode = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(CompactedSlot)


def encode_compacted(slot: CompactedSlot) -> bytes:
    """Return the value that a store keeps for a compacted slot."""
    return _encode(_encode(slot))


def decode_compacted(value: bytes) -> CompactedSlot:
    """Decode a result of encode_compacted()."""
    return _decoder.decode(msgspec.msgpack.decode(value))


def expand(content: bytes) -> Batch:
    """Decode a compacted value into a batch with placeholders for the trimmed values.

    Every command in that batch stands for entries of the log; none is a duplicate.
    """
    slot = _decoder.decode(content)
    actions: list[Action] = []
    for tombstone in slot.tombstones:
        actions += _without_ids(tombstone.skipped_count)
        first = digest_text(tombstone.digest)
        if tombstone.due:
            actions.append(Append(tombstone.id, (first,), due=tombstone.due))
            continue
        if not tombstone.count:
            actions.append(Command(tombstone.id, first))
            continue
        last = (digest_text(tombstone.tail_digest),) if tombstone.count > 1 else ()
        actions.append(Append(tombstone.id, (first, *(DROPPED,) * (tombstone.count - 2), *last), is_batch=True))
    actions += _without_ids(slot.skipped_count)
    actions.append(Trim(slot.end_revision, first_id_revision=1, chosen_checksum=slot.chosen_checksum))
    return Batch(slot.ballot, tuple(actions), slot.timestamp, slot.time)


def revisions_in(value: bytes) -> list[tuple[str, int]]:
    """Return the ids in a compacted value, each with its revision."""
    slot = decode_compacted(value)
    pairs = []
    revision = slot.end_revision - slot.skipped_count
    for tombstone in reversed(slot.tombstones):
        revision -= tombstone.count or 1
        pairs.append((tombstone.id, revision))
        revision -= tombstone.skipped_count
    return pairs[::-1]


def _without_ids(count: int) -> Iterator[Append]:
    for begin in range(0, count, MAX_VALUE_COUNT):
        yield Append("", (DROPPED,) * min(MAX_VALUE_COUNT, count - begin))
