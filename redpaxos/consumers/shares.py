"""Change a consumer's record: divide the shards among the workers, and park streams. This performs no I/O."""

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Progress, Record, Shard, Straggler, shard_of
from redpaxos.paxos.values import Entry

STRAGGLER_COUNT = 100
"""If more streams than this fail in a row, the cause is probably general, so no more are left to an operator."""


class Share(NamedTuple):
    """A worker's shards, and their stragglers."""

    shards: frozenset[int]
    resumed: frozenset[str]
    parked: frozenset[str]

    def selects(self, stream: str) -> bool:
        """Return whether the feed of this share has a stream's entries."""
        return shard_of(stream) in self.shards and stream not in self.parked

    def selects_as(self, other: "Share") -> bool:
        """Return whether both shares select the same streams."""
        return self.shards == other.shards and self.parked == other.parked


def share_of(record: Record, token: int, probed: Collection[str] = ()) -> Share:
    """Return what the worker with this token owns.

    A stream counts as parked while its probe runs, even if an operator has resumed it meanwhile.
    """
    shards = frozenset(number for number, shard in enumerate(record.shards) if shard.owner == token)
    probed = [stream for stream in probed if stream in record.stragglers]
    parked = _within(shards, frozenset([*record.parked, *probed]))
    resumed = [stream for stream, each in record.stragglers.items() if not each.error and shard_of(stream) in shards]
    return Share(shards, frozenset(resumed) - parked, parked)


@lru_cache(maxsize=8)  # Each commit asks for the same streams, and there may be thousands.
def _within(shards: frozenset[int], streams: frozenset[str]) -> frozenset[str]:
    return frozenset(stream for stream in streams if shard_of(stream) in shards)


def position_of(record: Record, stream: str) -> int:
    """Return the revision below which a stream is handled."""
    return record.stragglers.get(stream, record.shards[shard_of(stream)]).position


def advance_exactly(
    record: Record, token: int, share: Share, position: int, *, exceptions: Mapping[str, int], calls: dict[int, int]
) -> None:
    """Advance a share to `position`, and the streams in `exceptions` to positions of their own, as stragglers."""
    stragglers = record.stragglers
    own_positions = {
        stream: max(own_position, position_of(record, stream))
        for stream, own_position in exceptions.items()
        if record.shards[shard_of(stream)].owner == token and not (stream in stragglers and stragglers[stream].error)
    }
    # A write with an unknown outcome may have added stragglers that the share does not list.
    streams = frozenset(filter(share.selects, stragglers.keys() - share.parked))
    record.advance(Progress(token, position, share.shards, streams, calls))
    for stream, own_position in own_positions.items():
        if own_position == record.shards[shard_of(stream)].position:
            record.stragglers.pop(stream, None)
        else:
            record.stragglers[stream] = Straggler(own_position)


def equal_part(record: Record, token: int, tokens: Sequence[int]) -> int:
    """Return how many shards a worker should own."""
    staying = [each for each in tokens if each not in record.leaving]
    return len(range(staying.index(token), SHARD_COUNT, len(staying))) if token in staying else 0


def prune_retried(record: Record) -> None:
    """Forget the retried entries that are handled, or parked again."""
    if record.retried:
        waiting = {each.position for each in record.stragglers.values() if not each.error}
        record.retried = sorted(waiting.intersection(record.retried))


def rebalance(record: Record, token: int, tokens: Sequence[int], busy: Collection[int]) -> int:
    """Release or take shards towards a worker's equal part, and return its size. It is 0 for one not among `tokens`.

    Only its owner releases a shard, and never a `busy` one. So calls for one stream never overlap, unless the owner
    is lost. As few shards as possible move, because their new owner must read the log again from their position.
    """
    wanted_count = equal_part(record, token, tokens)
    own = {number: shard for number, shard in enumerate(record.shards) if shard.owner == token}
    idle = [shard for number, shard in own.items() if number not in busy]
    free = [shard for shard in record.shards if shard.owner not in tokens]
    for shard in idle[::-1][: max(0, len(own) - wanted_count)]:
        shard.owner = 0
        shard.calling = 0
    for shard in free[: max(0, wanted_count - len(own))]:
        if shard.owner:
            _note_loss(shard)
        shard.owner = token
    return wanted_count


def _note_loss(shard: Shard) -> None:
    """Have the shard's next calls recorded, and blame the recorded call that was running."""
    if shard.lost_owner:  # A suspect marks a second loss, after which every kind of worker records its calls.
        shard.suspect = shard.suspect or shard.position
    shard.lost_owner = shard.lost_owner or shard.owner
    if shard.calling:
        shard.death_count = shard.death_count + 1 if shard.calling == shard.suspect else 1
        shard.suspect = shard.calling
        shard.calling = 0


def deaths_at(record: Record, entry: Entry) -> int:
    """Return how many workers were lost during a recorded call for this entry."""
    shard = record.shards[shard_of(entry.stream)]
    return shard.death_count if shard.suspect == entry.revision else 0


def waits_at(record: Record, token: int, entry: Entry) -> bool:
    """Return whether this entry is the next of its stream, and this worker owns that stream."""
    # A write with an unknown outcome may have released the shard, or parked an entry that has since been skipped.
    return record.shards[shard_of(entry.stream)].owner == token and position_of(record, entry.stream) == entry.revision


def park(record: Record, entry: Entry, error: str) -> None:
    """Park a stream at the entry at which it waits."""
    shard = record.shards[shard_of(entry.stream)]
    record.stragglers[entry.stream] = Straggler(entry.revision, error)
    if shard.calling == entry.revision:
        shard.calling = 0
    if shard.suspect == entry.revision:
        shard.death_count = 0  # A retry gets all attempts again.
