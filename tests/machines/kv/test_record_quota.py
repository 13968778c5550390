"""Hidden records count against a limit of their own, and all replicas agree on what that limit rejects."""

import pytest

from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.store.formats import RELEASE

MIB = 1024 * 1024


@pytest.fixture
def low_minimum(monkeypatch):
    monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1000)


def put(key, size_bytes=500):
    return kv.Put(key, bytes(size_bytes - 256 - len(key)))


def record(name, size_bytes=500):
    return put(f"{RECORD_PREFIX}{name}", size_bytes)


def exempt(*writes):
    return kv.ExemptTransaction((), writes, ())


def store_after(*commands, release=RELEASE):
    store = KeyValue()
    store.turn_to(release)
    store.enter_session(1)
    store.execute_some(list(map(kv.encode, commands)))
    return store


def rejection(store, command):
    result = kv.decode_result(store.execute(kv.encode(command)))
    return result.reason if isinstance(result, kv.Malformed) else ""


def sizes(store):
    store.free_leftovers(store.leftover_count())
    return store.quota.charged_bytes, store.quota.items.record_bytes


def test_records_leave_the_quota_when_the_upgrade_is_finalized():
    store = store_after(kv.SetQuota(500), exempt(record("p"), record("q")), release=8)
    assert rejection(store, put("a"))
    store.turn_to(9)
    assert not store.quota.is_rejecting
    assert not rejection(store, put("a"))
    assert not rejection(store, record("r"))
    assert "quota of 500 bytes" in rejection(store, put("b"))
    assert sizes(store) == (500, 1500)


@pytest.mark.parametrize(("quota_bytes", "limit_bytes"), [(0, 0), (1, 64 * MIB), (100 * MIB, 100 * MIB)])
def test_the_limit_follows_the_quota(quota_bytes, limit_bytes):
    assert store_after(kv.SetQuota(quota_bytes)).quota.record_limit_bytes == limit_bytes


def test_records_stop_exactly_at_the_real_limit():
    store = store_after(kv.SetQuota(1), *(exempt(record(number, MIB)) for number in range(66)))
    assert sizes(store) == (0, 64 * MIB)


def test_at_the_limit_records_are_rewritten_but_not_created(low_minimum):
    store = store_after(kv.SetQuota(500), record("p"), record("q"))
    for command in (record("r"), exempt(record("r")), exempt(kv.Append(RECORD_PREFIX, b"")), record("p", 501)):
        assert "for hidden records, which is 1,000 bytes" in rejection(store, command)
    assert not store.quota.is_rejecting
    claim = kv.Append(RECORD_PREFIX + "p/#", b"", ephemeral=True)
    for command in (exempt(record("p", 900)), record("q"), put("a"), exempt(put("b")), exempt(claim)):
        assert not rejection(store, command)


@pytest.mark.parametrize(
    ("deleted", "write", "fits"),
    [
        ("", put("b"), True),
        ("", record("q"), False),
        (RECORD_PREFIX, put("b"), False),
        (RECORD_PREFIX, record("q"), True),
    ],
    ids=["key for key", "key for record", "record for key", "record for record"],
)
def test_a_deletion_makes_room_only_under_its_own_limit(low_minimum, deleted, write, fits):
    store = store_after(kv.SetQuota(500), put("a"), record("p", 1000))
    assert bool(rejection(store, kv.Transaction((), (kv.Delete(deleted, prefix=True), write), ()))) != fits


def test_deleted_records_make_room_before_they_are_freed(low_minimum):
    store = store_after(*map(record, range(300)), kv.SetQuota(1), kv.Delete(RECORD_PREFIX, prefix=True))
    assert store.leftover_count()
    assert not rejection(store, record("p", 1000))


def test_records_that_were_deleted_before_the_upgrade_count_nowhere():
    store = store_after(*map(record, range(300)), kv.Delete(RECORD_PREFIX, prefix=True), release=8)
    store.turn_to(9)
    assert sizes(store) == (0, 0)


def test_batched_rewritten_and_expired_records_are_counted():
    store = store_after(put("a"), record("p"), record("p", 700), put("b"), kv.Expiring(record("q"), 1))
    assert sizes(store) == (1000, 1200)
    for clock in (0, 2000):
        store.tick(store.revision, clock)
    assert sizes(store) == (1000, 700)


def test_snapshots_and_backups_keep_records_out_of_the_quota(low_minimum):
    whole = record("p", 2000)
    pieces = tuple(kv.SavedKey(whole.key, value, 1, 1, 1, 0) for value in (whole.value[:9], whole.value[9:]))
    restored = store_after(kv.SetQuota(500), kv.Restore("x", 0), kv.Restore("x", 1, pieces, is_last=True), put("a"))
    copy = store_after()
    copy.restore(restored.snapshot())
    assert sizes(restored) == sizes(copy) == (500, 2000)
