"""Watches: each gets every change to its keys once and in order, and no other watch is woken."""

from collections.abc import Sequence

from hypothesis import given
from hypothesis import strategies as st

from redpaxos.protocol.messages.keys import Change, Changed, Changes, Get, encode
from tests.machines.kv.stores import WatchedStore, decoded

KEYS = ("a", "ab", "abc", "b", "ba", "")


def test_a_change_wakes_only_the_watches_that_it_affects() -> None:
    store = WatchedStore()
    waiters = [store.wait_for(prefix, 1) for prefix in ("a", "ab", "b", "", "a")]
    store.put("abc")
    assert store.registry.roused() == [waiters[0], waiters[4], waiters[1], waiters[3]]
    assert store.registry.roused() == []
    assert decoded(waiters[1]()) == Changed((Change(1, "abc", b""),), 2)


def test_a_watch_is_not_woken_by_a_change_that_it_has_seen() -> None:
    store = WatchedStore()
    store.wait_for("b", 1)
    store.put("a")
    waiter = store.wait_for("a", 2)
    assert store.registry.roused() == []
    store.put("a")
    assert store.registry.roused() == [waiter]


def test_a_dismissed_watch_is_not_woken() -> None:
    store = WatchedStore()
    first, second, other = store.wait_for("a", 1), store.wait_for("a", 1), store.wait_for("b", 1)
    store.registry.dismiss(first)
    store.registry.dismiss(other)
    store.put("a")
    assert store.registry.roused() == [second]
    store.registry.dismiss(second)
    store.put("a")
    assert store.registry.roused() == []


def test_an_answer_without_changes_says_where_to_continue() -> None:
    store = WatchedStore()
    waiter = store.wait_for("a", 1)
    assert decoded(store.registry.so_far(waiter)) == Changed((), 1)
    store.put("b")
    assert store.registry.so_far(waiter) == b"", "roused() has not looked at that change yet"
    assert store.registry.roused() == []
    assert decoded(store.registry.so_far(waiter)) == Changed((), 2)
    store.put("a")
    assert store.registry.roused() == [waiter]
    assert store.registry.so_far(waiter) == b"", "there is a change"


def test_a_watch_within_a_future_revision_keeps_its_position() -> None:
    store = WatchedStore()
    waiter = store.wait_for("", 2, skip=1)
    store.put("a")
    assert store.registry.roused() == []
    assert decoded(store.registry.so_far(waiter)) == Changed((), 2, 1)
    store.put("a", "b")
    assert store.registry.roused() == [waiter]
    assert decoded(waiter()) == Changed((Change(2, "b", b""),), 3)


def test_a_watch_misses_nothing_when_changes_of_other_keys_are_dropped() -> None:
    store = WatchedStore(history_count=4)
    waiter = store.wait_for("a", 1)
    for _ in range(20):
        store.put("b")
        assert store.registry.roused() == []
    store.put("a")
    assert store.registry.roused() == [waiter]
    assert decoded(waiter()) == Changed((Change(21, "a", b""),), 22)


def test_a_watch_that_may_have_missed_dropped_changes_reports_the_loss() -> None:
    store = WatchedStore(history_count=4)
    store.wait_for("c", 1)
    store.put("b")
    waiter = store.wait_for("a", 2)
    store.put("a")
    for _ in range(20):
        store.put("b")
    assert waiter in store.registry.roused()
    assert decoded(waiter()) == Changed((), 2, lost=True)


def test_a_watch_gets_no_more_changes_than_its_limit() -> None:
    store = WatchedStore()
    waiter = store.wait_for("a", 1, limit=1)
    store.put("a")
    store.put("a")
    assert decoded(waiter()) == Changed((Change(1, "a", b""),), 2)


def test_a_new_registry_has_none_of_the_earlier_watches() -> None:
    store = WatchedStore()
    store.wait_for("a", 1)
    store.registry = store.watched()
    waiter = store.wait_for("a", 1)
    store.put("a")
    assert store.registry.roused() == [waiter]


def test_a_waiter_for_a_key_returns_immediately() -> None:
    store = WatchedStore()
    waiter = store.registry.waiter(encode(Get("a")))
    assert waiter() == store.query(encode(Get("a")))
    assert store.registry.so_far(waiter) == b""
    store.registry.dismiss(waiter)


steps = st.one_of(
    st.lists(st.sampled_from(KEYS), min_size=1, max_size=3),
    st.sampled_from(["look", "so far", "ask again"]),
)


@given(st.lists(steps, max_size=30), st.lists(st.sampled_from(KEYS), min_size=1, max_size=4))
def test_a_watch_gets_every_change_once_and_in_order(script: Sequence[list[str] | str], prefixes: list[str]) -> None:
    store = WatchedStore()
    questions = {number: Changes(prefix, 1, 0, 2) for number, prefix in enumerate(prefixes)}
    waiters = {number: store.registry.waiter(encode(question)) for number, question in questions.items()}
    received: dict[int, list[Change]] = {number: [] for number in questions}
    unseen = set(questions)

    def deliver(number: int, answer: bytes) -> None:
        unseen.discard(number)
        if answer:
            found = decoded(answer)
            received[number] += found.changes
            questions[number] = Changes(prefixes[number], found.next_revision, found.next_skip, 2)
            ask(number)

    def ask(number: int) -> None:
        store.registry.dismiss(waiters[number])
        waiters[number] = store.registry.waiter(encode(questions[number]))
        unseen.add(number)

    def look() -> None:
        roused = set(store.registry.roused())
        for number in questions:
            while number in unseen or waiters[number] in roused:
                roused.discard(waiters[number])
                deliver(number, waiters[number]())

    for step in script:
        match step:
            case "look":
                look()
            case "so far":
                for number in questions:
                    deliver(number, store.registry.so_far(waiters[number])) if number not in unseen else None
            case "ask again":
                ask(0)
            case _:
                store.put(*step)
    look()
    written = decoded(store.query(encode(Changes("", 1)))).changes
    for number, prefix in enumerate(prefixes):
        assert received[number] == [change for change in written if change.key.startswith(prefix)]
