"""Rule out most new ids in memory, so that they need no search of the id files.

Nearly every id that is looked up is new, and a search costs a cache miss and a checksum in each file. So a Bloom filter
of a fixed size has one bit set for each id in the files. It is not stored. The background thread builds it when it
first writes a file, so opening a store takes no longer. Until then, and with too many ids, all files are searched.
"""

import struct
import threading
from collections.abc import Collection, Iterable, Sequence
from itertools import batched
from pathlib import Path

from redpaxos.storage.id_file import Coverage, IdFile, WriteCancelledError
from redpaxos.storage.id_files import IdFiles
from redpaxos.storage.id_table import DIGEST_BYTES, ITEM, IdTable

# The filter takes 4 MiB. It lets 3 % of new ids pass for each million that it has.
_BYTE_BITS = 22
# With more ids, it would let so many pass that it saved little.
_MOST_ID_COUNT = 16_000_000
# It is rebuilt once the ids that have left the files are this many more than half of those that remain.
_STALE_ID_COUNT = 1_000_000
# Few lookups reach the files, so there may be more of them. An id is then rewritten about a third less often.
_SIZE_RATIO = 2
# A digest's last bytes select its byte with their high bits, and the bit in it with their low bits.
_DIGEST_KEY = struct.Struct(f"<{DIGEST_BYTES - 4}xI")
_ITEM_KEY = struct.Struct(f"<{DIGEST_BYTES - 4}xI{ITEM.size - DIGEST_BYTES}x")
_SHIFT = 32 - _BYTE_BITS
# Other threads cannot run during a join, so only this many digests or buckets are joined at a time.
_JOINED_COUNT = 256


class _Filter:
    """A set of digests without false negatives. One thread may add while another reads."""

    def __init__(self) -> None:
        self._bits = bytearray(1 << _BYTE_BITS)
        self.count = 0

    def add(self, source: IdFile | IdTable, cancelled: threading.Event) -> None:
        """Add the digests of a file or a table."""
        if isinstance(source, IdTable):
            self._set(_DIGEST_KEY, source.quick, cancelled)
            self._set(_ITEM_KEY, source.buckets, cancelled)
        else:
            self._set(_ITEM_KEY, source.buckets(), cancelled)
        self.count += source.count

    def _set(self, layout: struct.Struct, parts: Iterable[bytes], cancelled: threading.Event) -> None:
        bits = self._bits
        for block in batched(parts, _JOINED_COUNT, strict=False):
            if cancelled.is_set():
                raise WriteCancelledError
            for (key,) in layout.iter_unpack(b"".join(block)):
                bits[key >> _SHIFT] |= 1 << (key & 7)

    def candidates(self, digests: Collection[bytes]) -> list[bytes]:
        """Return those of the digests that may have been added."""
        bits = self._bits
        keyed = zip(digests, _DIGEST_KEY.iter_unpack(b"".join(digests)), strict=True)
        return [digest for digest, (key,) in keyed if bits[key >> _SHIFT] >> (key & 7) & 1]


class FilteredIdFiles(IdFiles):
    """The files of the log's ids, with their filter."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        # The background thread changes this while the owner reads it, but it always has the ids of all files in use.
        # It may lack those of the table that is being written.
        self._filter: _Filter | None = None

    def get(self, digest: bytes) -> int | None:
        """Return the digest's latest revision in the sources, or None."""
        may_be_filed = self._candidates((digest,))
        for source in self.sources:
            revision = source.get(digest) if may_be_filed or type(source) is IdTable else None
            if revision is not None:
                return revision
        return None

    def has_any(self, digests: Collection[bytes]) -> bool:
        """Return whether get() would find any of these digests."""
        candidates = self._candidates(digests)
        for source in self.sources:  # noqa: SIM110 - a generator would slow down each single proposal.
            if source.has_any(digests if type(source) is IdTable else candidates):
                return True
        return False

    def close(self) -> None:
        """Also free the filter."""
        super().close()
        self._filter = None

    @property
    def _size_ratio(self) -> int:
        return super()._size_ratio if self._filter is None else _SIZE_RATIO

    def _candidates(self, digests: Collection[bytes]) -> Collection[bytes]:
        known = self._filter
        return digests if known is None else known.candidates(digests)

    def _merge(
        self, older: list[IdFile], sources: Sequence[IdFile | IdTable], newer: list[IdFile], coverage: Coverage
    ) -> list[IdFile]:
        self._filter = self._filter_of([*older, *sources, *newer])
        return super()._merge(older, sources, newer, coverage)

    def _filter_of(self, sources: Sequence[IdFile | IdTable]) -> _Filter | None:
        """Return a filter for all files in use and a new table, if one is worthwhile. Runs on the background thread."""
        count = sum(source.count for source in sources)
        if count > _MOST_ID_COUNT:
            return None
        known = self._filter
        if known is None or known.count - count > count // 2 + _STALE_ID_COUNT:
            known = _Filter()
        else:
            sources = [source for source in sources if type(source) is IdTable]
        for source in sources:
            known.add(source, self._cancelled)
        return known
