"""The entries that a worker has read from the log, and has yet to look at. This performs no I/O."""

import math
from collections import deque
from collections.abc import Mapping, Sequence

from redpaxos.consumers.job import Options
from redpaxos.machines.kv.consumers import SHARD_COUNT, WHOLE_LOG, Kind, shard_of
from redpaxos.protocol.values import ERASED, Entry

_PAGE_COUNT = 2  # One page is handled while the next is read.
# A batch is filled from at most this many pages, because large entries take memory, and sparse ones take time.
_BATCH_PAGE_COUNT = 16


class Fresh:
    """The fresh entries of a worker's shards, in log order."""

    def __init__(self, options: Options) -> None:
        self.entries: deque[Entry] = deque()
        self.page_ends: deque[int] = deque()  # Where each page ends that `position` has not passed.
        self.shards: frozenset[int] = frozenset()
        self.end = 0  # Where the next page begins.
        self.is_at_end = False  # Whether the last page has reached the end of the log.
        self._options = options
        self._starts: list[float] = [math.inf] * SHARD_COUNT  # By shard: its first revision, if the worker owns it.

    @property
    def position(self) -> int:
        """The revision below which no entry is fresh."""
        return self.entries[0].revision if self.entries else self.end

    def position_of(self, number: int) -> int:
        """Return the revision below which an own shard is handled, apart from its backlogs."""
        return int(max(self._starts[number], self.position))

    def is_filling(self) -> bool:
        """Return whether a batch should wait for the next page. It never waits for new entries."""
        is_short = len(self.entries) < self._options.batch
        return is_short and not self.is_at_end and self.count_pages() < _BATCH_PAGE_COUNT

    def needs_page(self) -> bool:
        """Return whether to read the next page now."""
        return bool(self.shards) and (self.count_pages() < _PAGE_COUNT or self.is_filling())

    def count_pages(self) -> int:
        """Forget the pages that are used up, and return how many are left."""
        position = self.position
        while self.page_ends and self.page_ends[0] <= position:
            self.page_ends.popleft()
        return len(self.page_ends)

    def assign(self, starts: Mapping[int, int]) -> None:
        """Begin again with these shards, each from its revision."""
        self.entries.clear()
        self.page_ends.clear()
        self.shards = frozenset(starts)
        self.end = min(starts.values(), default=0)
        self.is_at_end = False
        self._starts = [starts.get(number, math.inf) for number in range(SHARD_COUNT)]

    def add_page(self, entries: Sequence[Entry], end: int, *, is_at_end: bool) -> None:
        """Take the next page of the log. It may have entries of other shards."""
        starts = self._starts
        wants_all = self.end >= max(starts)
        if not wants_all and self._options.kind is Kind.UNORDERED:
            entries = [entry for entry in entries if entry.revision >= starts[entry.revision % SHARD_COUNT]]
        elif not wants_all and self._options.kind is Kind.SERIAL:
            start = starts[shard_of(WHOLE_LOG)]
            entries = [entry for entry in entries if entry.revision >= start]
        elif not wants_all:
            entries = [entry for entry in entries if entry.revision >= starts[shard_of(entry.stream)]]
        self.entries.extend([entry for entry in entries if entry.value != ERASED])
        self.page_ends.append(end)
        self.end = end
        self.is_at_end = is_at_end
