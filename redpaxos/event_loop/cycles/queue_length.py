"""Count the tasks in a queue of Celery or Dramatiq, from its consumer's record and the index of its stream."""

from bisect import bisect_left
from functools import partial

from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Record
from redpaxos.storage.base import Storage

_SAMPLE_COUNT = 500


def queue_length(record: Record, storage: Storage) -> int:
    """Return how many tasks are due, and neither acknowledged nor parked.

    If the workers' positions are far apart, the tasks between them are estimated from a sample.
    """
    revision_of = partial(storage.revision_of_version, record.prefix)
    versions = range(1, storage.last_version(record.prefix) + 1)
    positions = [shard.position for shard in record.shards]
    first = bisect_left(versions, min(positions), key=revision_of)
    end = bisect_left(versions, max(positions), first, key=revision_of)
    step = (end - first) // _SAMPLE_COUNT | 1  # An odd step meets all shards.
    sample = map(revision_of, versions[first:end:step])
    count = len(versions) - end + step * sum(each >= positions[each % SHARD_COUNT] for each in sample)
    for shard in record.shards:
        for each in shard.stragglers.values():  # The task counts unless it is handled, and may be counted already.
            count += (each.position <= each.last) - (each.last >= shard.position)
    return max(0, count + sum(each.count - each.parked_count for each in record.summaries))
