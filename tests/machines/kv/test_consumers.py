"""Nodes read a consumer's position from its record and its workers' progress, in the present form or the old one."""

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.consumers import (
    CLAIMS,
    EDITS,
    PROGRESS,
    RECORD,
    Failure,
    Kind,
    Marks,
    Record,
    Reservation,
    Shard,
    Straggler,
    Summary,
    Suspect,
    Tally,
    job_name,
    shard_of,
)
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.machines.kv.old_consumers import (
    OLD_PROGRESS,
    OLD_RECORD,
    OldProgress,
    OldRecord,
    OldShard,
    OldStraggler,
    OldSuspect,
    converted,
)
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.keys import Put, encode
from redpaxos.protocol.values import Entry

RECORD_AT_10 = Record("", [Shard(10, owner=7)] * 64)


def old_record(**stragglers):
    return OldRecord("", [OldShard(10, owner=7) for _ in range(64)], stragglers)


def old_progress(position, owner=7, shards=range(64), streams=""):
    return OldProgress(owner, position, frozenset(shards), frozenset(streams), {})


def consumers_of(keys):
    store = KeyValue()
    for key, value in keys.items():
        store.execute(encode(Put(CONSUMER_PREFIX + key, value if isinstance(value, bytes) else encode(value))))
    return store.consumers()


def test_the_shards_of_streams_and_jobs_never_change():
    assert [RECORD_AT_10.shard_of(name) for name in ("", "a", "123456789")] == [0, 3, 38]
    unordered = replace(RECORD_AT_10, is_unordered=True)
    name = job_name(Entry(65, 1, Ballot(1, "n1"), "", b"0", stream="a/b"))
    assert (unordered.shard_of(name), unordered.stream_of(name), RECORD_AT_10.stream_of(name)) == (1, "a/b", "65/a/b")


def test_parked_streams_long_pauses_and_a_seek_hold_the_log_but_are_no_lag():
    parked, waiting = Straggler(2, 9, 4, Failure(1, "failed")), Straggler(3, 3, 1, Failure(1, is_long=True))
    record = replace(RECORD_AT_10, unsaved={"a": parked, "b": waiting})
    assert (record.next_revision, record.lag(20), record.lag(1), replace(record, hold=1).next_revision) == (2, 10, 0, 1)
    tally = Tally([parked, waiting, Straggler(5, 5), Straggler(5, 5)])
    assert tally.summary() == Summary(4, 2, 5, 1, 3)
    tally.add(parked, -1)
    assert tally.summary() == Summary(3, 3, 5, 0, 0)


def test_a_store_lists_its_readable_consumers_with_the_progress_of_their_owners():
    marks = {1: Marks(is_blocked=True), 7: Marks(is_blocked=True)}
    (found,) = consumers_of(
        {
            f"a{CLAIMS}1": b"host:1",
            f"a{EDITS}": ["x"],
            f"a{PROGRESS}6": {0: Shard(20, 6)},
            f"a{PROGRESS}7": dict.fromkeys(range(64), Shard(15, 7)),
            f"a{PROGRESS}8": b"\xc1",
            f"a{RECORD}": replace(RECORD_AT_10, marks=marks),
            f"b{RECORD}": Record("", []),
            "~/a/00/x": Straggler(1, 1),
        }
    )
    assert (found.name, found.record.position, found.workers, found.progress) == ("a", 15, {1: "host:1"}, {7: 4})
    assert (found.blocked_count, found.edit_count, found.last_edit, found.is_old) == (1, 1, ["x"], False)


def test_a_store_converts_an_old_consumer():
    keys = {f"a{OLD_PROGRESS}7": old_progress(15), f"a{OLD_PROGRESS}8": b"\xc1", f"a{OLD_RECORD}": old_record()}
    (found,) = consumers_of(keys)
    assert (found.record.position, found.progress, found.is_old) == (15, {7: 1}, True)


def test_old_progress_moves_only_forward_and_only_what_its_worker_has_read():
    record = old_record(a=OldStraggler(3))
    for each in (old_progress(20, owner=8, streams="a"), old_progress(5), old_progress(30, shards=[1])):
        record.advance(each)
    assert [shard.position for shard in record.shards] == [10, 30] + [10] * 62
    assert converted(record).position == 3


def test_an_old_resumed_stream_rejoins_its_shard_and_a_parked_one_stays():
    record = old_record(a=OldStraggler(3), b=OldStraggler(2, "failed"))
    record.advance(old_progress(6, streams="ab"))
    assert (converted(record).next_revision, converted(record).lag(20)) == (2, 14)
    record.advance(old_progress(12, streams="ab"))
    assert converted(record).unsaved == {"b": Straggler(2, 11, failure=Failure(1, "failed"))}


def test_old_progress_replaces_the_recorded_calls_of_its_own_shards():
    record = old_record()
    record.shards[2].owner = 8
    record.recorded = {1: {11: OldSuspect(1)}, 2: {12: OldSuspect(1)}}
    record.advance(replace(old_progress(10), recorded={0: {10: OldSuspect(2)}, 2: {13: OldSuspect(1)}}))
    assert [shard.recorded for shard in converted(record).shards[:3]] == [{10: Suspect(2)}, {}, {12: Suspect(1)}]


def test_old_killers_abandoned_calls_and_deaths_keep_their_meaning():
    record = old_record(
        a=OldStraggler(3, "workers lost while handling this entry: 3"), b=OldStraggler(4, "AbandonedCallError: the")
    )
    record.shards[0] = OldShard(10, owner=7, lost_owner=1, calling=11, suspect=11, death_count=1)
    record.suspects = {shard_of("a"): {12: OldSuspect(exit_count=1), 13: OldSuspect(2, 1)}}
    new = converted(record)
    assert (new.unsaved["a"].failure.is_final, new.unsaved["b"].failure.is_abandoned) == (True, True)
    assert new.shards[0] == Shard(10, 7, is_lost=True, recorded={11: Suspect(2, 2)}, suspects={11: Suspect(1, 1)})
    assert new.shards[shard_of("a")].suspects == {13: Suspect(2, 1)}


@pytest.mark.parametrize(
    ("kind", "name", "shard"),
    [(Kind.ORDERED, "o/1", shard_of("o/1")), (Kind.UNORDERED, "70/o/1", 6), (Kind.SERIAL, "*", shard_of("*"))],
)
def test_a_record_keeps_its_kind_and_its_prefix(kind, name, shard):
    record = Record("o/", [Shard(1)] * 64).with_kind(Kind.SERIAL).with_kind(kind)
    entry = Entry(70, 70, Ballot(1, "n1"), "", b"0", stream="o/1")
    assert (record.kind, record.prefix, kind.name_of(entry)) == (kind, "o/", name)
    assert (record.shard_of(name), kind.shard_of(name)) == (shard, shard)


def test_only_a_worker_that_stops_or_is_stuck_is_blameless():
    marks = Marks(), Marks(is_leaving=True, gives_way=True), Marks(is_leaving=True)
    assert [each.is_blameless for each in marks] == [False, False, True]


def test_a_resumed_stream_keeps_its_version_and_its_reservation():
    parked = Straggler(5, 9, 3, Failure(1, "KeyError"), 8, 2, Reservation(5))
    assert parked.resumed(6, 1) == Straggler(6, 9, 2, version=2, reservation=Reservation(5))


def test_a_stream_waits_only_between_two_attempts():
    failures = None, Failure(1), Failure(1, "failed", due=5), Failure(1, due=5)
    assert [Straggler(2, 2, failure=failure).is_waiting for failure in failures] == [False, False, False, True]
