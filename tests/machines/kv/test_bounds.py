"""The limits of the key-value store: for pages, transactions, the history and digests."""

import pytest

from redpaxos.machines.kv.keys import SortedKeys
from redpaxos.protocol.messages.keys import (
    Branch,
    Changed,
    Found,
    Get,
    Item,
    Malformed,
    Put,
    Range,
    Transaction,
    decode_result,
)
from redpaxos.protocol.releases import CHECKSUM_RELEASE
from tests.machines.kv.stores import Store, filled

VALUE = b"1234567"
# The size of an item with a one-character key and this value.
ITEM_BYTES = 40


def of_equal_size() -> Store:
    """Return a store of four items with the same size."""
    store = Store()
    for key in "abcd":
        store.do(Put(key, VALUE))
    return store


@pytest.mark.parametrize(("page_bytes", "count"), [(2 * ITEM_BYTES, 2), (2 * ITEM_BYTES + 1, 3)])
def test_a_page_ends_with_the_item_that_fills_it(page_bytes: int, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.machines.kv.items.PAGE_BYTES", page_bytes)
    monkeypatch.setattr("redpaxos.machines.kv.history.PAGE_BYTES", page_bytes)
    store = of_equal_size()
    found = store.ask(Range(""))
    assert isinstance(found, Found)
    assert len(found.items) == len(store.changes(1).changes) == count


@pytest.mark.parametrize(("branch_bytes", "is_returned"), [(ITEM_BYTES, True), (ITEM_BYTES - 1, False)])
def test_a_transaction_reads_up_to_its_limit(
    branch_bytes: int, is_returned: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redpaxos.machines.kv.store._BRANCH_BYTES", branch_bytes)
    branch = of_equal_size().do(Transaction((), (Get("a"),), ()))
    result = Found((Item("a", VALUE, 1, 1, 1),), 4) if is_returned else Found((), 4, more=True)
    assert branch == Branch(True, 4, (result,))


def test_the_next_page_of_a_range_begins_after_the_last_key_of_this_one() -> None:
    store = filled("a", "b", "c", "d")
    pages = [store.ask(Range("a")), store.ask(Range("", "d", "b")), store.ask(Range("b", "z", "a", 2))]
    keys = [[item.key for item in page.items] for page in pages if isinstance(page, Found)]
    assert keys == [["a"], ["c"], ["b", "c"]]


def test_few_keys_stay_unsorted_so_an_ordered_read_is_never_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.machines.kv.keys._UNSORTED_COUNT", 3)
    keys = SortedKeys()
    for number in range(20):
        keys.add(f"{number * 7 % 20:02}")
        assert len(keys._unsorted) < 3  # noqa: SLF001 - no method shows the unsorted keys.
    assert list(keys.between("", None)) == [f"{number:02}" for number in range(20)]


def test_a_page_of_changes_may_have_a_single_change() -> None:
    assert [change.key for change in filled("a", "b", "c").changes(1, limit=1).changes] == ["a"]


def test_the_history_keeps_a_quarter_more_changes_before_it_drops_any() -> None:
    store = Store(history_count=4)
    for _ in range(5):
        store.do(Put("a", b""))
    assert not store.changes(1).lost
    store.do(Put("a", b""))
    assert (store.changes(2).lost, store.changes(3).lost) == (True, False)


@pytest.mark.parametrize(("last_bytes", "is_lost"), [(9, False), (10, True)])
def test_the_history_keeps_a_quarter_more_bytes_before_it_drops_any(last_bytes: int, is_lost: bool) -> None:
    store = Store(history_bytes=100)
    for value_bytes in (8, 9, last_bytes):
        store.do(Put("a", b"x" * value_bytes))
    assert store.changes(1).lost == is_lost


def test_an_empty_value_adds_no_bytes_to_the_history() -> None:
    store = Store(history_bytes=80)
    for _ in range(3):
        store.do(Put("a", b""))
    assert not store.changes(1).lost


def test_a_history_that_drops_changes_keeps_up_to_its_limit() -> None:
    store = Store(history_bytes=100)
    for _ in range(3):
        store.do(Put("a", b"x" * 17))
    assert (store.changes(1).lost, store.changes(2).lost) == (True, False)


def test_changes_dropped_by_count_no_longer_count_as_bytes() -> None:
    store = Store(history_count=4, history_bytes=1000)
    for number in range(1, 100):
        store.do(Put("a", b""))
        assert not store.changes(max(1, number - 3)).lost


def test_a_position_within_a_dropped_revision_is_lost() -> None:
    store = Store(history_count=1)
    for _ in range(3):
        store.do(Put("a", b""))
    assert store.changes(1, skip=3) == Changed((), 1, 3, lost=True)


def test_an_invalid_query_gets_the_reason() -> None:
    result = decode_result(Store().machine.query(b""))
    assert isinstance(result, Malformed)
    assert "truncated" in result.reason


@pytest.mark.parametrize(("count", "value"), [(3000, b""), (3, b"x" * 100_000)])
def test_very_many_and_very_large_items_are_saved_in_several_parts(count: int, value: bytes) -> None:
    store = Store(history_count=10_000)
    for number in range(count):
        store.do(Put(f"{number:04}", value))
    parts = list(store.machine.snapshot())
    assert len(parts) == 5, "a head, and two parts each for the items and the changes"
    again = Store()
    again.machine.restore(parts)
    assert list(again.machine.snapshot()) == parts


@pytest.mark.parametrize(
    ("digested_bytes", "is_same"), [(3 * ITEM_BYTES, False), (3 * ITEM_BYTES - 1, True), (1, True)]
)
def test_a_digest_covers_a_limited_number_of_bytes(
    digested_bytes: int, is_same: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redpaxos.machines.kv.store._DIGESTED_BYTES", digested_bytes)
    # From CHECKSUM_RELEASE on, the checksum of all writes would show the difference anyway.
    one, other = (Store(release=CHECKSUM_RELEASE - 1) for _ in range(2))
    for key, other_key in zip("abcd", "axcd", strict=True):
        one.do(Put(key, VALUE))
        other.do(Put(other_key, VALUE))
    assert (one.machine.digest() == other.machine.digest()) == is_same
    other.do(Put("e", VALUE))
    one.do(Put("f", VALUE))
    assert one.machine.digest() != other.machine.digest(), "the last change always counts"
