"""Change a consumer's record: divide the shards among the workers, and park streams. This performs no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Record, Shard, Straggler, shard_of
from redpaxos.paxos.values import Entry

STRAGGLER_COUNT = 100
"""If more streams than this fail, the cause is probably general, and parking them would not help."""


class Share(NamedTuple):
    """A worker's shards, and their stragglers."""

    shards: frozenset[int]
    resumed: frozenset[str]
    parked: frozenset[str]


def share_of(record: Record, token: int) -> Share:
    """Return what the worker with this token owns."""
    shards = frozenset(number for number, shard in enumerate(record.shards) if shard.owner == token)
    stragglers = frozenset(stream for stream in record.stragglers if shard_of(stream) in shards)
    parked = stragglers.intersection(record.parked)
    return Share(shards, stragglers - parked, parked)


def rebalance(record: Record, token: int, tokens: Sequence[int]) -> None:
    """Release or take shards until a worker has its equal part. A worker that is not among `tokens` releases all.

    Only its owner releases a shard, and does so between calls. So calls for one stream never overlap, unless the owner
    is lost. As few shards as possible move, because their new owner must read the log again from their position.
    """
    wanted_count = len(range(tokens.index(token), SHARD_COUNT, len(tokens))) if token in tokens else 0
    own = [shard for shard in record.shards if shard.owner == token]
    free = [shard for shard in record.shards if shard.owner not in tokens]
    for shard in own[wanted_count:]:
        shard.owner = 0
        shard.calling = 0
    for shard in free[: max(0, wanted_count - len(own))]:
        if shard.owner:
            _note_loss(shard)
        shard.owner = token


def _note_loss(shard: Shard) -> None:
    """Have the shard's next calls recorded, and blame the recorded call that was running."""
    shard.lost_owner = shard.lost_owner or shard.owner
    if shard.calling:
        shard.death_count = shard.death_count + 1 if shard.calling == shard.suspect else 1
        shard.suspect = shard.calling
        shard.calling = 0


def deaths_at(record: Record, entry: Entry) -> int:
    """Return how many workers were lost during a recorded call for this entry."""
    shard = record.shards[shard_of(entry.stream)]
    return shard.death_count if shard.suspect == entry.revision else 0


def park(record: Record, token: int, entry: Entry, error: str) -> bool:
    """Park a stream at this entry if possible, and return whether that was done."""
    shard = record.shards[shard_of(entry.stream)]
    straggler = record.stragglers.get(entry.stream)
    # A write with an unknown outcome may have released the shard, or parked an entry that has since been skipped.
    if shard.owner != token or (straggler or shard).position != entry.revision:
        return False
    if straggler is None and len(record.stragglers) >= STRAGGLER_COUNT:
        return False
    record.stragglers[entry.stream] = Straggler(entry.revision, error)
    shard.calling = 0
    if shard.suspect == entry.revision:
        shard.death_count = 0  # A retry gets all attempts again.
    return True
