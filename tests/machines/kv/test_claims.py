"""Add and ClaimFree are single commands, and each key that becomes free wakes one waiting client."""

import pytest

from redpaxos.machines.kv.claims import claimed_key
from redpaxos.protocol.messages.keys import (
    CLAIMABLE_LENGTH,
    Add,
    Append,
    Changes,
    Claimed,
    ClaimedKey,
    ClaimFree,
    Delete,
    Expiring,
    Found,
    Free,
    Get,
    Item,
    Malformed,
    Put,
    Range,
    Refused,
    Restore,
    SavedKey,
    Transaction,
    decode_result,
)
from redpaxos.protocol.releases import CLAIM_RELEASE
from tests.machines.kv.stores import Store, UpgradedStore


def keys_in(answer):
    return [item.key for item in decode_result(answer).items]


@pytest.mark.parametrize("command", [Add("a", 1), ClaimFree(Free(""))])
def test_add_and_claim_are_rejected_before_finalization(command):
    store = Store(release=CLAIM_RELEASE - 1)
    store.do(Put("a", b"1"))
    assert store.do(command) == decode_result(store.machine.execute(b"garbage"))
    assert store.ask(Free("")) == store.ask(Range("")) == Found((Item("a", b"1", 1, 1, 1),), 1)


def test_an_addition_begins_at_0_and_has_no_overflow():
    store = UpgradedStore()
    assert store.do(Add("a", -3)) == Found((Item("a", b"-3", 1, 1, 1),), 1)
    assert [int(store.do(Add("a", 2**63 - 1)).items[0].value) for _ in range(3)][-1] == 3 * 2**63 - 6


@pytest.mark.parametrize("value", [b"", b"many", b"1.5", b" 1", b"1\n", b"+1", b"1_0", b"9" * 601])
def test_an_addition_does_not_change_a_value_that_is_not_a_plain_number(value):
    store = UpgradedStore()
    store.do(Put("a", value))
    assert (store.do(Add("a", 1)), store.machine.revision) == (Refused(Item("a", value, 1, 1, 1)), 1)


def test_a_claim_increments_the_version_and_returns_the_attachment():
    store = UpgradedStore()
    store.do(Transaction((), (Append("order/", b""), Append("value/", b"mail")), ()))
    key = "order/0000000000000001"
    claim, value = (
        Item(f"{key}/claim/0000000000000002", b"ann", 2, 2, 1, 1),
        Item("value/0000000000000001", b"mail", 1, 1, 1),
    )
    assert store.do(ClaimFree(Free("order/"), b"ann", "value/")) == Claimed(
        (ClaimedKey(Item(key, b"", 2, 1, 2), claim, value),), 2
    )
    assert store.do(ClaimFree(Free("order/"))) == Claimed((), 2)
    store.machine.end_session(1)
    (again,) = store.do(ClaimFree(Free("order/"), attached="other/")).keys
    assert (again.item.version, again.attachment) == (3, None)


def test_many_keys_of_a_range_are_claimed_at_one_revision_and_none_twice():
    store = UpgradedStore(*"abcdef")
    assert [store.claim("b", "f", limit=3) for _ in range(3)] == [["b", "c", "d"], ["e"], []]
    assert store.machine.revision == 8


def test_a_claim_holds_its_key_if_other_keys_or_the_end_of_the_range_lie_between():
    store = UpgradedStore("a", "a-1")
    assert (store.claim("a", "a!"), store.claim("a", "a!"), store.claim("a", limit=9)) == (["a"], [], ["a-1"])


def test_a_claim_that_a_client_has_appended_counts_and_is_itself_never_free():
    store = UpgradedStore("a", "b", "c/claim/d", "/claim/")
    store.do(Append("a/claim/", b"", ephemeral=True))
    store.do(Append("gone/claim/", b"", ephemeral=True))
    assert store.claim("", limit=9) == ["/claim/", "b", "c/claim/d"]


def test_a_key_is_not_claimed_if_its_claim_could_not_be_deleted():
    store = UpgradedStore("a" * (CLAIMABLE_LENGTH + 1), "b" * CLAIMABLE_LENGTH)
    (claimed,) = store.do(ClaimFree(Free("", limit=2))).keys
    assert store.do(Delete(claimed.claim.key)).count == 1


def test_a_claimed_key_keeps_its_session_and_its_time_to_live():
    store = UpgradedStore()
    store.do(Put("a", b"", ephemeral=True))
    store.do(Expiring(Put("b", b""), 1.0))
    store.machine.enter_session(2)
    assert store.claim("", limit=2) == ["a", "b"]
    store.machine.end_session(1)
    for clock in (0, 2000):
        store.machine.tick(store.machine.revision, clock)
    assert store.ask(Get("a")).items == store.ask(Get("b")).items == ()


def test_only_as_many_keys_are_claimed_as_fit_in_the_result():
    store = UpgradedStore()
    for key in "abcd":
        store.do(Put(key, b"x" * 100_000))
    assert [store.claim("", limit=9) for _ in range(2)] == [["a", "b", "c"], ["d"]]


@pytest.mark.parametrize(
    "command", [ClaimFree(Free("", limit=0)), ClaimFree(Free("", limit=1001)), Add("a", 2**63), Free("")]
)
def test_a_command_beyond_the_limits_is_malformed(command):
    assert isinstance(UpgradedStore("a").do(command), Malformed)


def test_a_search_scans_a_claimed_key_only_once(monkeypatch):
    store, looked_at = UpgradedStore(*(f"{number:03}" for number in range(500)), history_count=5000), []
    assert (len(store.claim("", limit=500)), store.claim("")) == (500, [])
    monkeypatch.setattr(
        "redpaxos.machines.kv.claims.claimed_key", lambda key: looked_at.append(key) or claimed_key(key)
    )
    store.do(Delete("000/", prefix=True))
    store.put("500")
    assert [store.claim("") for _ in range(3)] == [["000"], ["500"], []]
    assert len(looked_at) < 50


@pytest.mark.parametrize("history_count", [2, 5000])
def test_many_keys_that_become_free_together_are_claimed_in_order(history_count):
    store = UpgradedStore(*(keys := [f"{number:03}" for number in range(100)]), history_count=history_count)
    assert (store.claim("", limit=100), store.claim("")) == (keys, [])
    store.machine.end_session(1)
    assert [key for _ in range(15) for key in store.claim("", limit=7)] == keys


def test_a_range_whose_search_was_evicted_is_searched_again():
    store = UpgradedStore("a", "b")
    assert store.claim("") == ["a"]
    assert not any(store.claim(f"other/{number}") for number in range(1000))
    assert store.claim("") == ["b"]


def test_restored_keys_are_found_although_they_are_not_in_the_history():
    store = UpgradedStore()
    for step, key in enumerate("ba"):
        store.do(Restore("backup", step, (SavedKey(key, b"", 1, 1, 1, 0),), revision=1))
        assert [item.key for item in store.ask(Free("")).items] == [key]


def test_each_key_that_becomes_free_wakes_one_waiter_the_latest_first():
    store = UpgradedStore()
    (watch,), waiters = store.wait_for(Changes("q/a", 1)), store.wait_for(Free("q/"), 5)
    store.put("q/a", "q/b", "other")
    assert store.registry.roused() == [watch, waiters[4], waiters[3]]
    assert keys_in(waiters[4]()) == ["q/a"]
    store.registry.dismiss(waiters[4])
    store.put("q/c")
    assert store.registry.roused() == [waiters[2]]


def test_a_claim_and_the_end_of_its_work_wake_no_waiter():
    store = UpgradedStore("q/a")
    store.claim("q/")
    store.wait_for(Free("q/"), 2)
    store.put("q/b")
    store.claim("q/")
    store.do(Delete("q/a", prefix=True))
    assert store.registry.roused() == []


@pytest.mark.parametrize("ending", ["removal", "session", "time"])
def test_the_end_of_a_claim_wakes_one_waiter(ending):
    store = UpgradedStore("q/a")
    store.do(Expiring(Append("q/a/claim/", b"", ephemeral=True), 1.0))
    waiters = store.wait_for(Free("q/"), 2)
    if ending == "removal":
        store.do(Delete("q/a/", prefix=True))
    elif ending == "session":
        store.machine.end_session(1)
    else:
        for clock in (0, 2000):
            store.machine.tick(store.machine.revision, clock)
    assert store.registry.roused() == waiters[1:]


def test_a_waiter_is_woken_for_its_own_range_only():
    store = UpgradedStore()
    early, late = store.wait_for(Free("due/1", "due/3")), store.wait_for(Free("due/3", "due/5"))
    store.put("due/0", "due/3", "due/5")
    assert store.registry.roused() == late
    store.put("due/2")
    assert store.registry.roused() == early


def test_a_waiter_whose_key_was_taken_before_its_answer_is_woken_again():
    store = UpgradedStore()
    waiters = store.wait_for(Free("q/"))
    for key in ("q/a", "q/b"):
        store.put(key)
        assert store.registry.roused() == waiters
        store.claim("q/")
        assert waiters[0]() == b""


def test_a_skipped_waiter_learns_of_a_key_that_stayed_free():
    store = UpgradedStore()
    passed_over, dead = store.wait_for(Free("q/"), 2)
    assert keys_in(store.registry.so_far(passed_over)) == []
    store.put("q/a")
    assert store.registry.roused() == [dead]
    assert keys_in(store.registry.so_far(passed_over)) == ["q/a"]


def test_all_waiters_are_woken_if_changes_were_dropped():
    store = UpgradedStore(history_count=2)
    waiters = store.wait_for(Free("q/"), 2)
    store.put("q/a", *"rstuv")
    assert store.registry.roused() == waiters[::-1]
