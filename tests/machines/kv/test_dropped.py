"""A watch fails if and only if the history has dropped a change that it needs."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.machines.kv import dropped
from redpaxos.protocol.messages.keys import Change, Changed, Changes, Delete, Put, Transaction, encode
from tests.machines.kv.stores import WatchedStore, decoded


def changes(store, prefix, revision, skip=0, limit=1000):
    return decoded(store.query(encode(Changes(prefix, revision, skip, limit))))


def fill(store, keys):
    for key in keys:
        store.execute(encode(Put(key, b"")))


def test_a_waiting_watch_survives_the_deletion_of_more_keys_than_the_history_keeps():
    store = WatchedStore()
    fill(store, (f"cache/{number}" for number in range(300)))
    waiter, concerned = store.wait_for("settings/", 301), store.wait_for("cache/1", 301)
    store.execute(encode(Delete("cache/", prefix=True)))
    assert store.registry.roused() == [concerned]
    assert decoded(concerned()).lost
    store.put("settings/rate")
    assert waiter in store.registry.roused()
    assert decoded(waiter()) == Changed((Change(302, "settings/rate", b""),), 303)


def test_a_waiting_watch_survives_the_end_of_a_session_whose_keys_surround_its_prefix():
    store = WatchedStore()
    store.enter_session(1)
    for number in range(0, 4000, 2):
        store.execute(encode(Put(f"host/{number:04}/up", b"", ephemeral=True)))
    waiters = [store.wait_for(f"host/{number:04}/", 2001) for number in (1, 1235, 3997)]
    store.end_session(1)
    assert store.registry.roused() == []
    assert [decoded(store.registry.so_far(waiter)) for waiter in waiters] == [Changed((), 2002)] * 3


def test_a_busy_consumer_continues_after_many_writes_to_other_keys():
    store = WatchedStore(history_count=2000)
    store.put("app/settings/rate")
    fill(store, (f"app/{kind}/{number}" for number in range(1500) for kind in ("cache", "users")))
    store.put("app/settings/rate")
    assert changes(store, "app/settings/", 2) == Changed((Change(3002, "app/settings/rate", b""),), 3003)
    assert changes(store, "app/settings/", 1).lost


def test_a_busy_consumer_gets_its_compacted_change_behind_dropped_ones_of_other_keys():
    store = WatchedStore(history_count=4)
    fill(store, "b" * 20 + "abb")
    for revision in (23, 24):
        store._history.forget_before(revision)  # noqa: SLF001
        assert changes(store, "a", 1).changes == (Change(21, "a", b""),)
        assert changes(store, "b", 1).lost


def test_a_watch_that_has_read_all_of_its_compacted_changes_gets_the_later_ones():
    store = WatchedStore(history_count=8)
    store.put("a1", "a2")
    fill(store, "ba")
    store._history.forget_before(3)  # noqa: SLF001
    assert changes(store, "a", 1, 2).changes == (Change(3, "a", b""),)


def test_a_wipe_fails_only_the_watches_that_need_a_compacted_change():
    store = WatchedStore(history_count=2000)
    store.wipe_history()
    fill(store, (f"key/{number:04}/" for number in range(0, 2000, 2)))
    store._history.forget_before(1001)  # noqa: SLF001
    store.wipe_history()
    assert not any(changes(store, f"key/{number:04}/", 1).lost for number in range(1, 2000, 20))
    assert changes(store, "key/0002/", 2) == Changed((), 2, lost=True)
    fill(store, ["key/0002/"])
    store._history.forget_before(1002)  # noqa: SLF001
    assert changes(store, "key/0002/", 3).changes == (Change(1001, "key/0002/", b""),)
    assert changes(store, "key/0002/", 2).lost


def test_a_position_within_a_revision_is_lost_if_part_of_that_revision_is_dropped():
    store = WatchedStore(history_count=4)
    store.put("b1", "b2", "b3", "b4", "a1", "a2")
    page = changes(store, "a", 1, limit=1)
    assert page.changes == (Change(1, "a1", b""),)
    assert changes(store, "a", page.next_revision, page.next_skip).lost


def test_a_store_that_has_loaded_a_snapshot_does_not_know_what_was_dropped():
    store, again = WatchedStore(history_count=4), WatchedStore(history_count=4)
    fill(store, "abbbbbbbbb")
    again.restore(store.snapshot())
    assert changes(again, "a", 1).lost


def test_the_oldest_spans_are_forgotten(monkeypatch):
    monkeypatch.setattr(dropped, "_SPAN_COUNT", 2)
    store = WatchedStore(history_count=4)
    fill(store, "a" + "b" * 30)
    assert changes(store, "a", 1).lost
    assert not changes(store, "a", 24).lost


keys = st.text("abc", max_size=3)
operations = st.builds(Put, keys, st.just(b"")) | st.builds(Delete, keys, st.booleans())


@pytest.mark.slow
@given(st.lists(st.lists(operations, min_size=1, max_size=8), max_size=12), st.integers(1, 8), keys)
def test_a_page_that_is_not_lost_has_every_change(transactions, span_count, watched):
    store, whole = WatchedStore(history_count=2), WatchedStore(history_count=1000)
    store.wait_for(watched, 1)
    usual_count, dropped._BATCH_COUNT = dropped._BATCH_COUNT, span_count  # noqa: SLF001
    try:
        for transaction in transactions:
            for each in (store, whole):
                each.execute(encode(Transaction((), tuple(transaction), ())))
    finally:
        dropped._BATCH_COUNT = usual_count  # noqa: SLF001
    for prefix in (watched, "", "a", "ab", "b", "bca", "c"):
        for revision in range(1, store.revision + 2):
            page = changes(store, prefix, revision)
            assert page.lost or page == changes(whole, prefix, revision)
