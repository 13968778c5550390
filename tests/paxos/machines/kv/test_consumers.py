"""Nodes read a consumer's position from its record and its workers' progress."""

from redpaxos.paxos.machines.kv.consumers import (
    CLAIMS,
    PROGRESS,
    RECORD,
    Progress,
    Record,
    Shard,
    Straggler,
    Suspect,
    shard_of,
)
from redpaxos.paxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.paxos.machines.kv.messages import Put, encode
from tests.paxos.machines.kv.stores import new_store


def record_of(**stragglers):
    return Record("", [Shard(10, owner=7) for _ in range(64)], stragglers)


def progress(position, owner=7, shards=range(64), streams=""):
    return Progress(owner, position, frozenset(shards), frozenset(streams), {})


def test_the_hash_never_changes():
    assert [shard_of(name) for name in ("", "a", "123456789")] == [0, 3, 38]


def test_progress_moves_only_forward_and_only_what_its_worker_has_read():
    record = record_of(a=Straggler(3))
    for each in (progress(20, owner=8, streams="a"), progress(5), progress(30, shards=[1])):
        record.advance(each)
    assert [shard.position for shard in record.shards] == [10, 30] + [10] * 62
    assert record.position == 3


def test_a_resumed_stream_rejoins_its_shard_and_a_parked_one_stays():
    record = record_of(a=Straggler(3), b=Straggler(2, "failed"))
    record.advance(progress(6, streams="ab"))
    assert (record.next_revision, record.lag(20), record.lag(1)) == (2, 14, 0)
    record.advance(progress(12, streams="ab"))
    assert record.stragglers == record.parked == {"b": Straggler(2, "failed")}


def test_a_store_lists_its_readable_consumers():
    store = new_store()
    keys = {
        f"a{CLAIMS}1": b"host:1",
        f"a{PROGRESS}7": encode(progress(15)),
        f"a{PROGRESS}8": b"\xc1",
        f"a{RECORD}": encode(record_of()),
        f"b{RECORD}": encode(Record("", [])),
    }
    for key, value in keys.items():
        store.execute(encode(Put(CONSUMER_PREFIX + key, value)))
    (found,) = store.consumers()
    assert (found.name, found.record.position, found.workers, found.progress_owners) == ("a", 15, {1: "host:1"}, {7})


def test_only_a_present_worker_counts_as_blocked():
    record = record_of()
    record.blocked = [1, 7]
    store = new_store()
    store.execute(encode(Put(f"{CONSUMER_PREFIX}a{CLAIMS}1", b"host:1")))
    store.execute(encode(Put(f"{CONSUMER_PREFIX}a{RECORD}", encode(record))))
    assert [each.blocked_count for each in store.consumers()] == [1]


def test_progress_replaces_the_recorded_calls_of_its_own_shards():
    record = record_of()
    record.shards[2].owner = 8
    record.recorded = {1: {11: Suspect(1)}, 2: {12: Suspect(1)}}
    record.advance(Progress(7, 10, frozenset(range(64)), frozenset(), {}, {0: {10: Suspect(2)}, 2: {13: Suspect(1)}}))
    assert record.recorded == {0: {10: Suspect(2)}, 2: {12: Suspect(1)}}
