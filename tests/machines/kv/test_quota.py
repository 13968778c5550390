"""The quota: what counts against it, which writes it rejects, and that all replicas agree."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from redpaxos.machines.kv.quota import SLOT_GROWTH_BYTES
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.messages.keys import (
    Add,
    Append,
    Branch,
    Claimed,
    ClaimFree,
    CompareAndSet,
    Condition,
    Delete,
    ExemptTransaction,
    Expiring,
    Found,
    Free,
    Get,
    Malformed,
    Put,
    Range,
    Refused,
    Restore,
    SavedKey,
    SetQuota,
    Subject,
    Transaction,
    Written,
    decode_result,
    encode,
)
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import MAX_OPERATION_COUNT
from tests.machines.kv.stores import Store

VALUE = b"x" * 43
# The size of a one-character key with this value.
KEY_BYTES = 300
NEVER = Condition("a", Subject.VERSION, "=", 99)


def turned(release=RELEASE):
    store = Store(release=release)
    store.machine.enter_session(7)
    return store


def full(limit_bytes=3 * KEY_BYTES):
    """Return a store with the keys a, b and c, which fill its quota exactly unless a lower one is given."""
    store = turned()
    for key in "abc":
        store.do(Put(key, VALUE))
    assert store.do(SetQuota(limit_bytes)) == Found((), 3)
    return store


def txn(*operations):
    return Transaction((), operations, ())


def is_rejected(result):
    return isinstance(result, Malformed) and "redpaxos quota set" in result.reason


def counted(store):
    return sum(len(item.key) + len(item.value) + 256 for item in store.ask(Range("")).items)


def test_a_write_may_fill_the_quota_to_its_last_byte():
    store = full(4 * KEY_BYTES)
    assert is_rejected(store.do(Put("d", VALUE + b"x")))
    assert store.do(Put("d", VALUE)) == Written(4)
    assert store.machine.quota.used_bytes == 4 * KEY_BYTES


@pytest.mark.parametrize("limit_bytes", [3 * KEY_BYTES, 1])
@pytest.mark.parametrize(
    "command",
    [
        Put("d", b""),
        Put("a", VALUE + b"x"),
        Put("d", b"", ephemeral=True),
        Expiring(Put("d", b""), 1.0),
        Append("jobs/", b""),
        Append("jobs/", b"", ephemeral=True),
        Append("lock/a/#", b""),
        CompareAndSet("d", 0, b""),
        Expiring(CompareAndSet("a", 1, VALUE * 2), 1.0),
        Add("d", 1),
        txn(Delete("a"), Put("d", VALUE + b"x")),
        txn(Delete("a"), Delete("a"), Delete("a", prefix=True), Put("d", VALUE), Put("e", b"")),
        txn(Delete("d"), Put("d", b"")),
        txn(Append("lock/a/#", b"", ephemeral=True), Put("d", b"")),
        Transaction((NEVER,), (Delete("a"),), (Put("d", b""),)),
    ],
    ids=repr,
)
def test_a_write_that_grows_is_rejected_as_a_whole(command, limit_bytes):
    store = full(limit_bytes)
    before = list(store.machine.snapshot())
    assert is_rejected(store.do(command))
    assert list(store.machine.snapshot()) == before


@pytest.mark.parametrize("limit_bytes", [3 * KEY_BYTES, 1])
@pytest.mark.parametrize(
    ("command", "kind"),
    [
        (Get("a"), Found),
        (Put("a", VALUE), Written),
        (Put("a", b""), Written),
        (Expiring(Put("a", VALUE), 1.0), Written),
        (CompareAndSet("a", 1, VALUE), Written),
        (CompareAndSet("a", 2, VALUE * 2), Refused),
        (txn(Delete("a"), Get("b")), Branch),
        (txn(Put("d", VALUE), Delete("a")), Branch),
        (txn(Put("d", VALUE), Delete("d")), Branch),
        (txn(Put("dd", VALUE), Delete("d", prefix=True)), Branch),
        (txn(Delete("", prefix=True), Put("d", VALUE * 2)), Branch),
        (Transaction((NEVER,), (Put("d", b""),), (Get("a"),)), Branch),
        (txn(Append("lock/a/#", b"ann", ephemeral=True), Range("lock/a/#")), Branch),
        (Expiring(Append("a/claim/", b"delayed"), 1.0), Written),
        (ClaimFree(Free("a")), Claimed),
    ],
    ids=repr,
)
def test_claims_and_writes_that_do_not_grow_the_state_are_allowed(command, kind, limit_bytes):
    assert type(full(limit_bytes).do(command)) is kind


def test_a_counter_that_exists_may_gain_a_digit():
    store = full()
    store.do(Put("a", b"9"))
    store.do(SetQuota(1))
    assert store.do(Add("a", 1)).items[0].value == b"10"


@pytest.mark.parametrize("remedy", [Delete("a"), CompareAndSet("a", 1, None), SetQuota(0), SetQuota(4 * KEY_BYTES)])
def test_writes_resume_immediately_after_a_deletion_or_a_quota_change(remedy):
    store = full()
    assert is_rejected(store.do(Put("d", VALUE)))
    store.do(remedy)
    assert isinstance(store.do(Put("d", VALUE)), Written)


def test_puts_that_are_executed_together_stop_at_the_quota():
    store = full(5 * KEY_BYTES)
    results = store.machine.execute_some([encode(Put(key, VALUE)) for key in "defa"])
    assert [is_rejected(decode_result(result)) for result in results] == [False, False, True, False]


def test_a_write_frees_only_as_much_garbage_as_it_needs():
    store = turned()
    store.machine.execute_some([encode(Put(f"k{number}", b"")) for number in range(1000)])
    store.do(SetQuota(store.machine.quota.used_bytes))
    store.do(Delete("k", prefix=True))
    assert isinstance(store.do(Put("large", b"x" * 50_000)), Written)
    assert 500 < store.machine.leftover_count() < 900


keys = st.sampled_from(["a", "ab", "b", "k1", "k17", "k39"])
values = st.sampled_from([b"", b"7", b"x" * 300, b"x" * 3000])
puts = st.builds(Put, keys, values, ephemeral=st.booleans())
operations = puts | st.builds(Delete, keys | st.just("k"), st.booleans()) | st.builds(Append, keys, values)
commands = operations | st.builds(Add, keys, st.just(5)) | st.lists(operations, max_size=4).map(lambda some: txn(*some))


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(st.lists(commands, min_size=1, max_size=3), max_size=8), st.integers(1, 14_000))
def test_replicas_decide_by_the_live_size_regardless_of_their_garbage(runs, limit_bytes):
    lazy, restarted = turned(), turned()
    for store in (lazy, restarted):
        store.machine.execute_some([encode(Put(f"k{number}", b"")) for number in range(40)])
        store.do(SetQuota(limit_bytes))
    for run in runs:
        expected = []
        for command in run:
            parts = list(restarted.machine.snapshot())
            restarted, unlimited = turned(), turned()
            restarted.machine.restore(parts)
            unlimited.machine.restore(parts)
            unlimited.do(SetQuota(0))
            if isinstance(unlimited.do(command), Malformed):
                expected.append(restarted.do(command))
                continue
            is_sum = isinstance(command, Add) and restarted.ask(Get(command.key)).items
            fits = counted(unlimited) <= max(limit_bytes, counted(restarted))
            expected.append(restarted.do(command))
            assert is_rejected(expected[-1]) == (not fits and not is_sum)
        assert list(map(decode_result, lazy.machine.execute_some(list(map(encode, run))))) == expected
    lazy.machine.end_session(7)
    lazy.machine.free_leftovers(1000)
    assert lazy.machine.quota.used_bytes == counted(lazy)


def test_puts_far_below_the_quota_are_counted_too():
    store = turned()
    store.machine.execute_some([encode(Put(key, value)) for key, value in (("a", b""), ("b", VALUE), ("a", VALUE))])
    assert store.machine.quota.used_bytes == 2 * KEY_BYTES


def test_no_slot_can_grow_the_state_by_more_than_the_store_expects():
    assert FRAME_BYTES + MAX_OPERATION_COUNT * KEY_BYTES < SLOT_GROWTH_BYTES


def test_a_snapshot_has_the_quota():
    again = turned()
    again.machine.restore(full().machine.snapshot())
    assert is_rejected(again.do(Put("d", b"")))
    assert again.machine.digest() == full().machine.digest() != full(1).machine.digest()


def test_a_backup_is_restored_whatever_its_size_and_then_counts():
    store = turned()
    store.do(SetQuota(1))
    store.do(Restore("sum", 0))
    pieces = (SavedKey("a", VALUE[:3], 1, 1, 1, 0), SavedKey("a", VALUE[3:], 1, 1, 1, 0))
    assert isinstance(store.do(Restore("sum", 1, pieces)), Written)
    assert "restore" in store.do(Put("b", b"")).reason
    assert isinstance(store.do(SetQuota(KEY_BYTES)), Found)
    store.do(Restore("sum", 2, is_last=True))
    assert store.machine.quota.used_bytes == KEY_BYTES
    assert is_rejected(store.do(Put("b", b"")))


def test_before_finalization_a_store_refuses_a_quota_and_writes_what_release_4_writes():
    store = turned(4)
    assert store.machine.execute(encode(SetQuota(1))) == store.machine.execute(b"no command")
    store.do(Expiring(Put("a", b""), 1.0))
    assert msgspec.msgpack.decode(next(store.machine.snapshot())) == [1, 1, 1, 1, 1, None]


def test_an_exempt_transaction_bypasses_the_quota_but_its_keys_count():
    store = full()
    assert is_rejected(store.do(txn(Put("d", VALUE))))
    assert not store.do(ExemptTransaction((NEVER,), (Put("e", VALUE),), ())).succeeded
    assert store.do(ExemptTransaction((), (Put("d", VALUE),), ())).succeeded
    assert store.machine.quota.used_bytes == 4 * KEY_BYTES
