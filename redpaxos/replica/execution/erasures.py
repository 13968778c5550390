"""The set of erased revisions, which is part of a replica's state. Since release 10.

An erasure changes only this set. Every role that sends entries to a client hides their values with it, until a wipe
has rewritten their slots (wiper.py). The set stays afterwards, because a repair may bring an old row back.

A flipped bit would reveal an erased value, or make a wipe destroy a live one. So each use of a chunk verifies its
checksum, and raises DamagedStateError if that differs.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import cast
from zlib import crc32

from msgspec import Struct
from msgspec.msgpack import decode, encode
from msgspec.structs import replace

from redpaxos.protocol.errors import DamagedStateError
from redpaxos.protocol.slots.packed_entries import skeletons_of
from redpaxos.protocol.store.snapshot import split_into_parts
from redpaxos.protocol.values import ERASED, Entry, VisibleEntry

ERASURES = "/erasures"
"""The name of the set's parts in a snapshot."""

_CHUNK_BYTES = 512
_CHUNK_BITS = 8 * _CHUNK_BYTES
_DAMAGED = "the erased revisions do not match their checksum"


class _Chunk(Struct, frozen=True, gc=False):
    """One bit for each of a range of revisions. The checksum also covers the number of that range."""

    bits: bytes
    checksum: int

    def verified_bits(self, number: int) -> bytes:
        if _checksum(self.bits, number) != self.checksum:
            raise DamagedStateError(_DAMAGED)
        return self.bits


class Erasures:
    """A bitmap of revisions, in chunks. A chunk without an erased revision is omitted."""

    def __init__(self) -> None:
        self._chunks: dict[int, _Chunk] = {}
        self.count = 0
        # The slot after the last erasure that added a revision, or 0.
        self.end_slot = 0
        # The sum of the chunks' checksums.
        self.digest = 0

    def __contains__(self, revision: object) -> bool:
        if not isinstance(revision, int):
            return False
        number, bit = divmod(revision, _CHUNK_BITS)
        chunk = self._chunks.get(number)
        return chunk is not None and bool(chunk.verified_bits(number)[bit // 8] >> bit % 8 & 1)

    def has_any(self, revisions: range) -> bool:
        """Return whether any of these revisions is erased."""
        numbers = range(revisions.start // _CHUNK_BITS, revisions.stop // _CHUNK_BITS + 1)
        return not self._chunks.keys().isdisjoint(numbers) and any(map(self.__contains__, revisions))

    def add(self, revisions: Iterable[int], slot: int) -> None:
        """Execute the erasure in this slot."""
        former_count = self.count
        for number, own in groupby(sorted(set(revisions)), lambda revision: revision // _CHUNK_BITS):
            self._merge(number, sum(1 << revision % _CHUNK_BITS for revision in own))
        if self.count > former_count:
            self.end_slot = slot + 1

    def revisions(self) -> Iterator[int]:
        """Yield the revisions in order. The set may grow meanwhile."""
        for number in sorted(self._chunks):
            mask = self._mask(number)
            while mask:
                lowest = mask & -mask
                yield number * _CHUNK_BITS + lowest.bit_length() - 1
                mask ^= lowest

    def last_revision(self) -> int:
        """Return the highest revision, or 0 if there is none."""
        number = max(self._chunks, default=0)
        return max(0, number * _CHUNK_BITS + self._mask(number).bit_length() - 1)

    def hide(self, entries: tuple[Entry, ...], first_slot: int = 0) -> tuple[VisibleEntry, ...]:
        """Return the entries with the placeholder for each erased value.

        If no entry is in a slot before `first_slot`, the erasures of those slots need no lookup.
        """
        if self.end_slot > first_slot:
            entries = tuple([replace(each, value=ERASED) if each.revision in self else each for each in entries])
        return cast("tuple[VisibleEntry, ...]", entries)

    def hide_in_slot(self, entries: Sequence[Entry], first_slot: int = 0) -> Sequence[VisibleEntry]:
        """Like hide(), for the consecutive entries of one slot. Unless one is erased, they are not decompressed."""
        skeletons = skeletons_of(entries)
        may_be_erased = skeletons and self.end_slot > first_slot
        if may_be_erased and self.has_any(range(skeletons[0].revision, skeletons[-1].revision + 1)):
            return self.hide(tuple(entries))
        return cast("Sequence[VisibleEntry]", entries)

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current set, and yields the size of each chunk."""
        return (len(bits) for _, bits in _verified(self._chunks.copy(), self.digest))

    def snapshot(self) -> Iterator[bytes]:
        """Return the current set as lazily encoded parts. An empty set has none, as in earlier releases."""
        return _parts(self.end_slot, _verified(self._chunks.copy(), self.digest))

    def restore(self, parts: Iterator[bytes]) -> None:
        """Load the parts of a snapshot."""
        self.end_slot = decode(next(parts), type=int)
        for part in parts:
            for number, bits in decode(part, type=list[tuple[int, bytes]]):
                self._merge(number, int.from_bytes(bits, "little"))

    def _mask(self, number: int) -> int:
        chunk = self._chunks.get(number)
        return 0 if chunk is None else int.from_bytes(chunk.verified_bits(number), "little")

    def _merge(self, number: int, mask: int) -> None:
        former = self._mask(number)
        bits = (former | mask).to_bytes(_CHUNK_BYTES, "little")
        chunk = _Chunk(bits, _checksum(bits, number))
        self.count += (mask & ~former).bit_count()
        self.digest += chunk.checksum - (self._chunks[number].checksum if former else 0)
        self._chunks[number] = chunk


def _verified(chunks: dict[int, _Chunk], digest: int) -> Iterator[tuple[int, bytes]]:
    """Yield the number and the bits of each chunk, and then check that no chunk is missing."""
    for number, chunk in chunks.items():
        digest -= chunk.checksum
        yield number, chunk.verified_bits(number)
    if digest:
        raise DamagedStateError(_DAMAGED)


def _parts(end_slot: int, chunks: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    if ordered := sorted(chunks):
        yield encode(end_slot)
        yield from split_into_parts(ordered, (len(bits) for _, bits in ordered))


def _checksum(bits: bytes, number: int) -> int:
    """Return a checksum that also detects a chunk under the wrong number. The seed of a CRC has only 32 bits."""
    return crc32(bits, number & 0xFFFF_FFFF)
