"""An ephemeral key is deleted when the session that last wrote it ends."""

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import (
    Change,
    Changed,
    Changes,
    CompareAndSet,
    Delete,
    Deleted,
    Found,
    Get,
    Item,
    KeyValueCommand,
    KeyValueResult,
    Put,
    Range,
    Transaction,
    Written,
    decode_result,
    encode,
)
from tests.machines.kv.stores import new_store


def do(store: KeyValue, session: int, *commands: KeyValueCommand) -> list[KeyValueResult]:
    """Execute commands of a session together."""
    store.enter_session(session)
    return [decode_result(result) for result in store.execute_some([encode(command) for command in commands])]


def keys(store: KeyValue) -> list[str]:
    found = decode_result(store.query(encode(Range(""))))
    assert isinstance(found, Found)
    return [item.key for item in found.items]


def changes(store: KeyValue, first_revision: int) -> tuple[Change, ...]:
    found = decode_result(store.query(encode(Changes("", first_revision))))
    assert isinstance(found, Changed)
    return found.changes


def test_a_session_that_ends_removes_its_own_ephemeral_keys_at_one_revision() -> None:
    store = new_store()
    do(store, 1, Put("b", b"1", ephemeral=True), Put("stays", b""), Put("a", b"2", ephemeral=True))
    do(store, 2, Put("c", b"", ephemeral=True))
    store.end_session(1)
    assert keys(store) == ["c", "stays"]
    assert changes(store, 5) == (Change(5, "a", None), Change(5, "b", None))
    assert do(store, 2, Put("next", b"")) == [Written(6)]


def test_a_key_that_is_not_ephemeral_outlives_its_session() -> None:
    store = new_store()
    do(store, 1, Put("a", b"", previous=True), Transaction((), (Put("b", b""),), ()), CompareAndSet("c", 0, b""))
    store.end_session(1)
    assert keys(store) == ["a", "b", "c"]


def test_the_end_of_a_session_without_ephemeral_keys_has_no_revision() -> None:
    store = new_store()
    do(store, 1, Put("a", b""))
    store.end_session(1)
    store.end_session(7)
    assert do(store, 2, Put("b", b"")) == [Written(2)]


def test_an_ephemeral_item_names_its_session() -> None:
    store = new_store()
    do(store, 7, CompareAndSet("a", 0, b"x", ephemeral=True))
    assert decode_result(store.query(encode(Get("a")))) == Found((Item("a", b"x", 1, 1, 1, 7),), 1)


@pytest.mark.parametrize(
    "later",
    [
        (Put("a", b"2"), Put("a", b"3")),
        (Put("a", b"2"),),
        (Put("a", b"2", previous=True),),
        (CompareAndSet("a", 1, b"2"),),
        (Transaction((), (Put("a", b"2"),), ()),),
        (Delete("a"), Put("a", b"2")),
        (Delete("", prefix=True), Put("a", b"2")),
    ],
)
def test_the_latest_write_decides_which_session_a_key_ends_with(later: tuple[KeyValueCommand, ...]) -> None:
    store = new_store()
    do(store, 1, Put("a", b"1", ephemeral=True))
    do(store, 2, *later)
    store.end_session(1)
    assert keys(store) == ["a"]
    do(store, 2, Put("a", b"3", ephemeral=True))
    store.end_session(1)
    assert keys(store) == ["a"]
    store.end_session(2)
    assert keys(store) == []


def test_a_restored_store_knows_the_session_of_each_ephemeral_key() -> None:
    store, restored = new_store(), new_store()
    do(store, 1, Put("a", b"", ephemeral=True), Put("b", b""))
    restored.restore(store.snapshot())
    for each in (store, restored):
        each.end_session(1)
        assert (keys(each), changes(each, 3)) == (["b"], (Change(3, "a", None),))
    assert store.digest() == restored.digest()


def test_a_key_removed_with_its_session_cannot_be_deleted_again() -> None:
    store = new_store()
    do(store, 1, Put("a", b"", ephemeral=True))
    store.end_session(1)
    assert do(store, 2, Delete("a")) == [Deleted(2, 0)]
