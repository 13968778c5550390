"""Divide a share between two feeds, so that the streams which are far behind catch up beside the others.

The *main feed* reads most shards. The *late feed* reads all shards and streams that lag behind them, such as a resumed
stream, and exists only until it has caught up. A worker that keeps the log's order has no late feed.
"""

from collections.abc import Iterator

from redpaxos.consumers.feed import Feed
from redpaxos.consumers.job import Job
from redpaxos.consumers.shares import Share, advance_exactly, position_of
from redpaxos.paxos.machines.kv.consumers import Record, Suspects, shard_of

# The main feed goes back this many revisions, which is cheaper than the commit that ends a late feed.
_NEAR_COUNT = 100


class Feeds:
    """The feeds of one share. `backlog_ends` is as for a Feed."""

    def __init__(self, job: Job, record: Record, share: Share, backlog_ends: dict[str, int]) -> None:
        self.share = share
        self.late: Feed | None = None
        start = _main_start(record, share) if job.options.concurrency else 0
        starts = {stream: position_of(record, stream) for stream in share.resumed} | backlog_ends
        self._late_shards = frozenset(number for number in share.shards if record.shards[number].position < start)
        self._late_streams = frozenset(
            stream for stream, position in starts.items() if position < start or shard_of(stream) in self._late_shards
        )
        streams = self._late_streams
        main = Share(share.shards - self._late_shards, share.resumed - streams, share.parked | streams)
        ends = {stream: end for stream, end in backlog_ends.items() if stream not in streams}
        self.main = Feed(job.new_reader(), record, main, ends)
        if self._late_shards or streams:
            late = Share(self._late_shards, share.resumed & streams, share.parked)
            ends = {stream: end for stream, end in backlog_ends.items() if stream in streams}
            self.late = Feed(job.new_reader(), record, late, ends)

    def __iter__(self) -> Iterator[Feed]:
        return iter([self.main] if self.late is None else [self.main, self.late])

    @property
    def position(self) -> int:
        """The revision below which the share's entries are handled or in backlogs; 0 for an empty share."""
        return min(feed.position for feed in self)

    @property
    def has_caught_up(self) -> bool:
        """Whether each feed is where the log ended at its last page."""
        return all(feed.has_caught_up for feed in self)

    @property
    def need_pages(self) -> bool:
        """Whether read_pages() has work. With two feeds, one may need a page while the other has entries."""
        if self.late is None:
            return False
        return any(not feed.entries if feed.arrival is None else feed.arrival.done() for feed in self)

    def read_pages(self) -> bool:
        """Keep both feeds reading, without waiting. Return whether a commit may now end the late feed."""
        may_end = False
        for feed in self:
            if feed.arrival is not None and feed.arrival.done():
                feed.take_arrival()
                may_end = feed is self.late and feed.position + _NEAR_COUNT >= self.main.position
            if feed.arrival is None and not feed.entries:
                feed.fetch_in_background()
        return may_end

    def is_late(self, stream: str) -> bool:
        """Return whether the late feed reads a stream of the share."""
        return stream in self._late_streams or shard_of(stream) in self._late_shards

    def end_of(self, stream: str) -> int:
        """Return the revision from which on a stream has no entry in its backlog."""
        return (self.late if self.late is not None and self.is_late(stream) else self.main).end_of(stream)

    def advance(self, record: Record, token: int, backlogs: dict[str, int], recorded: Suspects) -> dict[str, int]:
        """Put the exact positions into the record, and return the streams that have positions of their own."""
        exceptions = {stream: self.end_of(stream) for stream in self._late_streams}
        exceptions |= self.main.positions_ahead() | backlogs
        positions = {feed.share: feed.position for feed in self}
        advance_exactly(record, token, positions, exceptions=exceptions, recorded=recorded)
        return exceptions

    def can_merge(self, record: Record) -> bool:
        """Return whether there is a late feed that new feeds for this advanced record would not need."""
        return self.late is not None and self.late.position >= _main_start(record, self.share)

    def close(self) -> None:
        """End the reads in the background, without waiting."""
        for feed in self:
            feed.close()


def _main_start(record: Record, share: Share) -> int:
    """Return the lowest position that is not late."""
    positions = sorted(record.shards[number].position for number in share.shards)
    return positions[(len(positions) - 1) // 2] - _NEAR_COUNT if positions else 0
