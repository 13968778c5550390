"""Count the tasks in a queue of Celery or Dramatiq, from its consumer's keys and the index of its stream."""

from bisect import bisect_left
from contextlib import suppress
from functools import partial
from itertools import islice

import msgspec

from redpaxos.machines.kv.consumers import SHARD_COUNT, STREAM_KEYS, Straggler
from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.kv.stored_consumers import StoredConsumer
from redpaxos.protocol.messages.keys import DECODING_ERRORS
from redpaxos.storage.base import Storage

_SAMPLE_COUNT = 500


def queue_length(consumer: StoredConsumer, store: KeyValue, storage: Storage) -> int:
    """Return how many tasks are due, and neither acknowledged nor parked.

    If the workers' positions are far apart, the tasks between them are estimated from a sample.
    """
    record = consumer.record
    revision_of = partial(storage.revision_of_version, record.prefix)
    versions = range(1, storage.last_version(record.prefix) + 1)
    positions = [shard.position for shard in record.shards]
    first = bisect_left(versions, min(positions), key=revision_of)
    end = bisect_left(versions, max(positions), first, key=revision_of)
    step = (end - first) // _SAMPLE_COUNT | 1  # An odd step meets all shards.
    sample = map(revision_of, versions[first:end:step])
    count = len(versions) - end + step * sum(each >= positions[each % SHARD_COUNT] for each in sample)

    stragglers = [each for shard in record.shards for each in shard.stragglers.values()]
    summaries = record.summaries
    key_count = sum(each.count for each in summaries)
    parked_count = sum(each.parked_count for each in summaries)
    are_all_parked = key_count > 0 and parked_count == key_count
    if key_count > _SAMPLE_COUNT or are_all_parked:
        count += key_count - parked_count
    else:  # A summary also counts the keys of handled tasks, which only the next worker deletes.
        root = STREAM_KEYS + consumer.name
        for key in islice(store.keys_between(root + "/", root + "0"), _SAMPLE_COUNT):
            with suppress(*DECODING_ERRORS):  # Any client can write such a key.
                stragglers.append(msgspec.msgpack.decode(store.value_of(key), type=Straggler))
    for revision, each in {each.last: each for each in stragglers}.items():  # The sample may have counted it.
        count += (each.position <= revision and not each.error) - (revision >= positions[revision % SHARD_COUNT])
    return max(0, count)
