"""Read the entries of a worker's share, one page at a time."""

import math
from collections import deque

from redpaxos.consumers.shares import share_of
from redpaxos.consumers.waiting import woken_by
from redpaxos.iteration import Iteration, never_ends_silently
from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Record, shard_of
from redpaxos.paxos.messages.log import SelectedPage
from redpaxos.paxos.values import Entry
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.selection_reader import SelectionReader

# An idle worker passes the entries of other prefixes this often, so that it does not hold back retention.
_IDLE_SECONDS = 4.0


class Feed:
    """The unhandled entries of one share. A position is true only of its own share, so a new share needs a new feed."""

    def __init__(self, reader: SelectionReader, record: Record, token: int) -> None:
        self.share = share_of(record, token)
        self.entries: deque[Entry] = deque()  # The worker removes an entry once it is handled.
        self._reader = reader
        self._prefix = record.prefix
        # The first revision to deliver, for each shard and straggler.
        self._shard_starts = [shard.position if shard.owner == token else math.inf for shard in record.shards]
        self._stream_starts = dict.fromkeys(self.share.parked, math.inf)
        self._stream_starts |= {stream: record.stragglers[stream].position for stream in self.share.resumed}
        starts = [*self._shard_starts, *self._stream_starts.values()]
        self._last_start = max(starts)
        self._fetched_end = int(min(starts)) if self.share.shards else 0
        self._pages: Iteration[SelectedPage] | None = None
        self._is_at_end = False

    @property
    def position(self) -> int:
        """The revision below which the share is handled, except for parked streams; 0 for an empty share."""
        return self.entries[0].revision if self.entries else self._fetched_end

    @property
    def has_caught_up(self) -> bool:
        """Whether everything is handled, up to where the log ended at the last page."""
        return self._is_at_end and not self.entries

    def fetch(self, *interruptions: Reply[None]) -> None:
        """Read the next page. At the end of the log, wait for one until an interruption occurs."""
        pages = self._pages
        if pages is None:
            read = never_ends_silently(self._reader.log_pages)
            pages = read(
                self._fetched_end,
                prefix=self._prefix,
                since=0,
                limit=None,
                follow=True,
                idle_seconds=_IDLE_SECONDS,
                unwanted_shards=tuple(number for number in range(SHARD_COUNT) if number not in self.share.shards),
            )
        if not self._is_at_end:
            interruptions = ()  # Frequent interruptions must not keep the worker from ever getting a page.
        # An error or an interruption ends the iteration.
        self._pages = None
        self._is_at_end = False
        with woken_by(pages.stop, *interruptions):
            page = next(pages, None)
        if page is None:
            return
        wants_all = self._fetched_end >= self._last_start
        # The entries are added first and in one step, so that the position is right even after Ctrl-C.
        self.entries.extend(page.entries if wants_all else self._own_entries(page))
        self._fetched_end = page.next_position
        self._is_at_end = page.next_position >= page.end_revision
        self._pages = pages

    def _own_entries(self, page: SelectedPage) -> list[Entry]:
        streams = self._stream_starts
        shards = self._shard_starts
        return [
            entry
            for entry in page.entries
            if entry.revision >= streams.get(entry.stream, shards[shard_of(entry.stream)])
        ]
