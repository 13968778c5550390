"""Track the shards of lost workers, until they are past every entry that can have killed one. This performs no I/O.

Recorded calls run one at a time with one entry each, so that a death is blamed on the right entry. That is too slow for
every crash of a worker with concurrency or batches, so such a worker records calls only after a second loss.
"""

from collections import Counter
from collections.abc import Mapping

from redpaxos.consumers.backlogs import COMMIT_COUNT, WAITING_BYTES, bytes_of
from redpaxos.consumers.job import RUNNING_COUNT, Options
from redpaxos.paxos.machines.kv.consumers import Record, Shard, shard_of
from redpaxos.paxos.values import Entry


class Losses:
    """The shards of one worker whose earlier owners were lost."""

    def __init__(self, options: Options, token: int) -> None:
        self.owners: dict[int, int] = {}  # The lost owner of each such shard.
        self.recorded_shards: set[int] = set()
        self.recorded_call: dict[int, int] = {}  # As in Progress.calls.
        self._token = token
        self._is_serial = options.is_serial
        # How far a worker with these options can be beyond its shards' positions, and how much its backlogs can hold.
        self._reach_count = COMMIT_COUNT if options.is_serial else COMMIT_COUNT + RUNNING_COUNT
        self._backlog_bytes = WAITING_BYTES if options.concurrency else 0
        # By shard: the position at the takeover, and a revision that the lost owner cannot have reached.
        self._starts: dict[int, int] = {}
        self._ends: dict[int, int] = {}
        # By lost owner: what has been handled since the takeover.
        self._handled_counts: Counter[int] = Counter()
        self._handled_backlog_bytes: Counter[int] = Counter()

    def count(self, entries: list[Entry]) -> None:
        """Count the entries of a successful call."""
        for entry in entries:
            number = shard_of(entry.stream)
            if (owner := self.owners.get(number)) is None:
                continue
            if entry.revision < self._starts[number] and self._handled_backlog_bytes[owner] < self._backlog_bytes:
                self._handled_backlog_bytes[owner] += bytes_of(entry)
            else:
                self._handled_counts[owner] += 1

    def clear_passed(self, record: Record, position: int, backlogs: Mapping[str, int], *, has_caught_up: bool) -> None:
        """Forget the losses of the shards that are past them, given the positions of the feed and the backlogs."""
        for number, owner in self.owners.items():
            if has_caught_up or self._handled_counts[owner] >= self._reach_count:
                self._ends.setdefault(number, position)
        behind = {shard_of(stream) for stream, first in backlogs.items() if first < self._ends.get(shard_of(stream), 0)}
        for number in self._ends.keys() - behind:
            if (shard := record.shards[number]).owner == self._token:
                record.shards[number] = Shard(shard.position, shard.owner)

    def adopt(self, record: Record) -> None:
        """Continue from a successful commit."""
        own = {number: shard for number, shard in enumerate(record.shards) if shard.owner == self._token}
        lost = {number: shard for number, shard in own.items() if shard.lost_owner}
        self.owners = {}  # Until the last line, so that count() is safe after Ctrl-C.
        self.recorded_shards = {number for number, shard in lost.items() if self._is_serial or shard.suspect}
        self.recorded_call = {number: shard.calling for number, shard in own.items() if shard.calling}
        # The counts say nothing about a shard that has only just arrived.
        for number in lost.keys() - self._starts.keys():
            del self._handled_counts[lost[number].lost_owner]
            del self._handled_backlog_bytes[lost[number].lost_owner]
        self._starts = {number: self._starts.get(number, shard.position) for number, shard in lost.items()}
        self._ends = {number: end for number, end in self._ends.items() if number in lost}
        self.owners = {number: shard.lost_owner for number, shard in lost.items()}
