"""Recognize the form of a stored slot."""

import zlib

from redpaxos.paxos.values import Batch, Trim

# A reduced value is a batch whose array header has MessagePack's 16-bit form, which no encoder uses for so few fields.
# It thus decodes like any batch, and is recognized without decoding.
_REDUCED_PREFIX = b"\xdc\x00"


def chosen_checksum(value: bytes, batch: Batch) -> int:
    """Return the CRC-32 of a slot's value as chosen, even if it was purged later. `batch` is the decoded value."""
    checksum = purge_mark(batch)
    return zlib.crc32(value) if checksum is None else checksum


def purge_mark(batch: Batch) -> int | None:
    """Return the checksum that a purge has left in this batch, if any."""
    last = batch.actions[-1] if batch.actions else None
    return last.chosen_checksum if type(last) is Trim else None


def marked_as_reduced(value: bytes) -> bytes:
    field_count = value[0] & 0x0F
    return b"%b%c%b" % (_REDUCED_PREFIX, field_count, value[1:])


def is_reduced(value: bytes) -> bool:
    """Return whether this value of a slot has lost all actions but its entries, and so cannot be executed."""
    return value.startswith(_REDUCED_PREFIX)
