"""Find the first entry that a `retention_bytes` limit keeps.

Entry sizes are summed in *buckets* of consecutive entries, to avoid keeping a size for each entry.
"""

from collections import deque
from collections.abc import Iterable, Sequence

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.slots.packed_entries import value_sizes
from redpaxos.protocol.slots.reading import learned_page
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Entry

# This much of the stored log is measured at a time.
_MEASURED_BYTES = 512 * 1024
_BUCKET_COUNT = 1000


class ByteLimit:
    """Measures the log for one limit. Entries that are not measured yet can only make it keep more."""

    def __init__(self, limit_bytes: float, store_reader: StoreReader, old_end: int) -> None:
        """The *old* entries, below `old_end`, are read from the store. The caller passes the others to add()."""
        self._limit_bytes = limit_bytes
        self._store_reader = store_reader
        # The buckets measured so far for the old entries. Each has its first revision and the size of its values.
        self._old: deque[tuple[int, int]] = deque()
        # The buckets for the other entries.
        self._new: deque[tuple[int, int]] = deque()
        self._old_end = old_end
        # The old entries below this revision are measured.
        self._measured_end = 0
        # The total size of all buckets.
        self._measured_bytes = 0
        # The first revision that the limit keeps.
        self.first_kept = 1

    def add(self, entries: Sequence[Entry]) -> None:
        """Count entries that were just executed."""
        self._count(self._new, value_sizes(entries))

    def measure(self, first_revision: int) -> None:
        """Measure one more page of the old entries. Those below `first_revision` are trimmed."""
        begin = max(self._measured_end, first_revision, self.first_kept)
        end = min(self._old_end, self._store_reader.learned_end(LOG)[1])
        # `at` is the slot at which measuring resumes; None if all old entries are measured or trimmed.
        at = self._store_reader.learned_at_revision(LOG, begin) if begin < end else None
        if at is None:
            return
        for slot in learned_page(LOG, at.slot, _MEASURED_BYTES, self._store_reader):
            sizes = value_sizes(entries_of(slot, self._store_reader))
            self._count(self._old, ((revision, size) for revision, size in sizes if begin <= revision < end))
            self._measured_end = slot.first_revision + slot.command_count

    def _count(self, buckets: deque[tuple[int, int]], sizes: Iterable[tuple[int, int]]) -> None:
        """Add revisions with their sizes to these buckets, and drop the oldest ones that the limit does not need."""
        limit = self._limit_bytes
        for revision, value_bytes in sizes:
            last_has_room = buckets and buckets[-1][1] < limit / _BUCKET_COUNT
            first, size = buckets.pop() if last_has_room else (revision, 0)
            buckets.append((first, size + value_bytes))
            self._measured_bytes += value_bytes
        while oldest := self._old or self._new:
            _, oldest_bytes = oldest[0]
            if self._measured_bytes - oldest_bytes < limit:
                break
            self._measured_bytes -= oldest_bytes
            oldest.popleft()
        # The remaining buckets reach the limit, so everything before them may be trimmed.
        if self._measured_bytes >= limit:
            self.first_kept = oldest[0][0]
