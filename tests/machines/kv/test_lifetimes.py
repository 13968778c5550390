"""TTLs and the steps of a restore in the key-value store."""

import math

from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.kv.traits import written_bytes
from redpaxos.protocol.messages.keys import (
    Append,
    Change,
    Changes,
    CompareAndSet,
    Delete,
    Expiring,
    Get,
    GetTtl,
    Item,
    KeepTtl,
    Malformed,
    Put,
    Range,
    Refused,
    Restore,
    SavedKey,
    SetQuota,
    TimeLeft,
    Transaction,
    Written,
    decode_result,
    encode,
)
from redpaxos.protocol.store.formats import RELEASE
from tests.machines.kv.lifetime_commands import BRIEF, NEW_COMMANDS


def do(store, *commands):
    return [decode_result(result) for result in store.execute_some(list(map(encode, commands)))][-1]


def ask(store, question):
    return decode_result(store.query(encode(question)))


def turned(*commands):
    store = KeyValue()
    store.turn_to(RELEASE)
    for command in commands:
        do(store, command)
    return store


def restarted(store):
    copy = turned()
    copy.restore(store.snapshot())
    assert (copy.digest(), list(copy.snapshot())) == (store.digest(), list(store.snapshot()))
    return copy


def keys_at(store, clock):
    store.tick(store.revision, clock)
    return "".join(item.key[0] for item in ask(store, Range("")).items)


def test_new_commands_are_rejected_before_finalization():
    store = KeyValue()
    assert {store.execute(encode(command)) for command in NEW_COMMANDS} == {store.execute(b"?")}
    assert list(store.snapshot()) == list(KeyValue().snapshot())


def test_a_ttl_starts_at_the_tick_that_covers_its_write():
    store = turned(
        BRIEF, Expiring(CompareAndSet("b", 0, b""), 1), Transaction((), (Expiring(Append("c", b""), 2),), ())
    )
    store.tick(1, 5000)
    assert [keys_at(store, clock) for clock in (6000, 6001, 7000, 7001, 8001)] == ["abc", "bc", "bc", "c", ""]
    assert ask(store, Changes("a", 2)).changes == (Change(4, "a", None),)


def test_the_last_write_decides_whether_a_key_expires():
    plain = Put("a", b"2")
    for later in (
        [plain],
        [plain, plain],
        [Delete("a"), plain],
        [Delete("", prefix=True), plain],
        [Expiring(plain, 9)],
    ):
        store = turned(BRIEF)
        keys_at(store, 0)
        do(store, *later)
        assert keys_at(store, 2000) == keys_at(store, 4000) == "a"


def test_a_refused_write_does_not_change_the_ttl():
    store = turned(BRIEF)
    swap, append = Expiring(CompareAndSet("a", 7, b""), 9), Append("q", b"")
    assert isinstance(do(store, swap), Refused)
    for command in (NEW_COMMANDS[2], Transaction((), (swap,), ()), Transaction((), (append, Expiring(append, 1)), ())):
        assert isinstance(do(store, command), Malformed)
    for ttl in (0, -1, float("nan"), float("inf")):
        assert isinstance(do(store, Expiring(append, ttl)), Malformed)
    assert (keys_at(store, 0), keys_at(store, 1001)) == ("a", "")


def left_at(store, clock, key="a"):
    """Return the remaining TTL, on which a command, a transaction and a query must agree."""
    store.log_clock = lambda: clock
    result = do(store, GetTtl(key))
    assert do(store, Transaction((), (GetTtl(key),), ())).results == (result,)
    assert decode_result(store.query(encode(GetTtl(key)), store.log_clock)) == result
    assert result.items == ask(store, Get(key)).items
    return result.ttl


def test_release_4_neither_reads_nor_keeps_a_ttl():
    store = KeyValue()
    store.turn_to(4)
    for operation in (GetTtl("a"), KeepTtl(Put("a", b""))):
        for command in (operation, Transaction((), (Put("b", b""),), (operation,))):
            assert store.execute(encode(command)) == store.execute(b"?")
    assert store.revision == 0


def test_the_remaining_ttl_is_full_until_a_tick_starts_it_and_never_negative():
    store = turned(BRIEF, Put("b", b""))
    assert [left_at(store, 5000, key) for key in "abc"] == [1.0, math.inf, None]
    store.tick(1, 5000)
    assert [left_at(store, clock) for clock in (5000, 5400, 6000, 9000)] == [1.0, 0.6, 0.0, 0.0]
    assert store.revision == 2
    assert store.query(encode(GetTtl("a"))) == b"", "without the leader's clock there is no answer"
    do(store, Delete("", prefix=True))
    assert left_at(store, 5400) is None


def test_a_ttl_is_reported_even_if_the_value_does_not_fit_in_the_transaction_result():
    store = turned(Expiring(Put("a", bytes(1_500_000)), 1))
    assert do(store, Transaction((), (Get("a"), GetTtl("a")), ())).results[1] == TimeLeft((), 1, True, 1.0)


def test_a_write_may_keep_the_ttl_of_its_key():
    put = KeepTtl(Put("a", b"2"))
    for keeping in (put, Transaction((), (put,), ()), KeepTtl(CompareAndSet("a", 2, b"2"))):
        store = turned(BRIEF, KeepTtl(Put("a", b"before the tick")))
        store.tick(1, 0)
        assert do(store, keeping).revision == 3
        store = restarted(store)
        assert left_at(store, 400) == 0.6
        assert (keys_at(store, 1000), keys_at(store, 1001)) == ("a", "")
        assert ask(store, Changes("a", 3)).changes == (Change(3, "a", b"2"), Change(4, "a", None))
    assert written_bytes(encode(put)) == 1


def test_a_missing_or_permanent_key_has_no_ttl_to_keep():
    for earlier in (Put("a", b""), Delete("a"), Delete("", prefix=True)):
        store = turned(BRIEF)
        keys_at(store, 0)
        do(store, earlier, KeepTtl(Put("a", b"2")))
        assert (left_at(store, 0), keys_at(store, 2000)) == (math.inf, "a")


def test_a_write_that_keeps_a_ttl_may_be_refused():
    store = turned(BRIEF, SetQuota(300))
    swap = KeepTtl(CompareAndSet("a", 7, b""))
    assert isinstance(do(store, swap), Refused)
    for command in (KeepTtl(CompareAndSet("a", 1, None)), Transaction((), (swap,), ()), KeepTtl(Put("a", bytes(44)))):
        assert isinstance(do(store, command), Malformed)
    assert do(store, KeepTtl(Put("a", bytes(43)))) == Written(2)
    assert store.quota.used_bytes == 300
    assert (keys_at(store, 0), keys_at(store, 1001), store.quota.used_bytes) == ("a", "", 0)


def test_a_snapshot_includes_the_ttls():
    store = turned(BRIEF, Expiring(Put("b", b""), 1))
    store.tick(1, 0)
    store = restarted(store)
    assert [keys_at(store, clock) for clock in (1000, 1001, 2001)] == ["ab", "b", ""]


def test_a_backup_has_a_point_in_time_copy_of_the_keys_with_their_remaining_ttls():
    store = turned(BRIEF, Expiring(Put("b", bytes(300_000)), 2), Put("c", b""))
    store.enter_session(1)
    do(store, Put("lock", b"", ephemeral=True))
    store.tick(1, 0)
    frozen = store.freeze(400)
    do(store, Delete("a"), Put("c", b"later"))
    keys, position = frozen.page(0)
    assert [key.ttl_milliseconds for key in keys] == [600, 2000]
    assert frozen.page(position) == ((SavedKey("c", b"", 3, 3, 1, 0),), 4)


def test_a_restore_executes_each_step_once_and_rejects_other_commands_until_it_finishes():
    first = Restore(
        "x", 1, (SavedKey("a", b"1", 7, 3, 2, 50), SavedKey("b", b"2", 8, 8, 1, 0), SavedKey("b", b"3", 8, 8, 1, 0))
    )
    store = restarted(turned(Restore("x", 0, revision=100), first, Restore("x", 0, revision=200), first))
    for others in ([Put("c", b"")] * 2, [Restore("y", 0)], [Restore("x", 3)]):
        assert isinstance(do(store, *others), Malformed)
    assert keys_at(store, 0) == keys_at(store, 900) == "ab"
    assert do(store, Restore("x", 2, is_last=True), Put("c", b"")) == Written(101)
    assert ask(store, Get("b")).items == (Item("b", b"23", 8, 8, 1),)
    assert ask(store, Changes("", 9)).lost
    assert (keys_at(store, 1000), keys_at(store, 1051)) == ("abc", "bc")
    assert isinstance(do(turned(BRIEF), Restore("x", 0)), Malformed)
