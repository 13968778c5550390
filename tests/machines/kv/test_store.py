"""The key-value store agrees with a plain dict, gives every change a revision, and limits results to a page."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.protocol.messages.keys import (
    Append,
    Branch,
    Change,
    Changed,
    Changes,
    CompareAndSet,
    Condition,
    Delete,
    Deleted,
    Found,
    Get,
    Item,
    KeyValueCommand,
    KeyValueResult,
    Malformed,
    Put,
    Range,
    Refused,
    Relation,
    Subject,
    Transaction,
    Written,
    appended_key,
    decode_result,
    encode,
)
from tests.machines.kv.stores import Store, filled, new_store


def result_of(command: KeyValueCommand) -> KeyValueResult:
    return Store().do(command)


def item(key: str, revision: int, value: bytes | None = None, created: int = 0, version: int = 1) -> Item:
    """Return an item as filled() writes it."""
    return Item(key, key.encode() if value is None else value, revision, created or revision, version)


def test_a_put_returns_its_revision_and_on_request_the_previous_item() -> None:
    store = Store()
    assert store.do(Put("a", b"1", previous=True)) == Written(1, None)
    assert store.do(Put("a", b"2", previous=True)) == Written(2, item("a", 1, b"1"))
    assert store.ask(Get("a")) == Found((item("a", 2, b"2", 1, 2),), 2)
    assert store.ask(Get("b")) == Found((), 2)


def test_the_previous_item_is_returned_on_request_only() -> None:
    store = filled("a", "b")
    assert store.do(Put("a", b"x" * 1000)) == Written(3)
    assert len(store.machine.execute(encode(Put("a", b"y")))) < 10
    assert store.do(Delete("a")) == Deleted(5, 1)


def test_a_delete_returns_the_item_on_request_and_without_one_has_no_revision() -> None:
    store = filled("a", "a/b", "b")
    assert store.do(Delete("c", previous=True)) == Deleted(3, 0, None)
    assert store.do(Delete("b", previous=True)) == Deleted(4, 1, item("b", 3))
    assert store.do(Delete("a", prefix=True, previous=True)) == Deleted(5, 2, None)
    assert store.ask(Range("")) == Found((), 5)
    assert store.do(Put("a", b"x")) == Written(6, None)
    assert store.ask(Get("a")) == Found((item("a", 6, b"x"),), 6)


def test_compare_and_set_writes_only_if_the_revision_matches() -> None:
    store = Store()
    assert store.do(CompareAndSet("a", 3, b"x")) == Refused(None)
    assert store.do(CompareAndSet("a", 0, b"x")) == Written(1, None)
    assert store.do(CompareAndSet("a", 0, b"y")) == Refused(item("a", 1, b"x"))
    assert store.do(CompareAndSet("a", 1, None)) == Deleted(2, 1)


def test_commands_executed_after_the_call_do_not_change_a_snapshot() -> None:
    store = filled(*(f"{number:04}" for number in range(200)))
    store.do(Put("large", b"x" * 200_000))
    store.do(Delete("0000"))
    parts = store.machine.snapshot()
    first = next(parts)
    store.do(Put("0001", b"later"))
    again = Store()
    again.machine.restore([first, *parts])
    assert again.ask(Get("0001")) == Found((item("0001", 2),), 202)
    assert again.do(Put("0001", b"later")) == Written(203)
    for question in (Range(""), Range("", after="0150"), Changes("", 1), Changes("0", 150), Get("large")):
        assert again.ask(question) == store.ask(question)


def test_an_empty_store_is_restored_empty() -> None:
    again = Store()
    again.machine.restore(Store().machine.snapshot())
    assert again.ask(Range("")) == Found((), 0)
    assert again.do(Put("a", b"1")) == Written(1)


def test_the_history_is_bounded_by_bytes_and_keeps_the_last_change() -> None:
    store = Store(history_bytes=1000)
    store.do(Put("a", b"x" * 5000))
    assert len(store.changes(1).changes) == 1
    store = Store(history_bytes=1000)
    for number in range(10):
        store.do(Put("a", b"x" * 300))
        assert store.changes(number + 1).lost is False
    assert store.changes(6).lost
    assert not store.changes(9).lost
    store.do(Put("a", b"x" * 5000))
    assert [change.revision for change in store.changes(11).changes] == [11]
    assert store.changes(10).lost


def test_a_range_is_in_code_point_order_and_ends_at_its_limit() -> None:
    store = filled("b", "a", "ba", "c", "\u00fc", "B")
    assert store.ask(Range("a", "c")) == Found((item("a", 2), item("b", 1), item("ba", 3)), 6)
    assert store.ask(Range("b")) == Found((item("b", 1), item("ba", 3)), 6)
    assert store.ask(Range("b", limit=1)) == Found((item("b", 1),), 6, more=True)
    assert store.ask(Range("b", after="b")) == Found((item("ba", 3),), 6)
    assert store.ask(Range("b", after="a", limit=-1)) == Found((), 6, more=True)
    assert store.do(Range("c")) == Found((item("c", 4),), 6)


def test_a_range_may_begin_with_its_last_key() -> None:
    store = filled("b", "a", "ba", "c")
    assert store.ask(Range("b", descending=True)) == Found((item("ba", 3), item("b", 1)), 4)
    assert store.ask(Range("", "c", limit=1, descending=True)) == Found((item("ba", 3),), 4, more=True)
    assert store.ask(Range("", "ba", after="a", descending=True)) == Found((item("b", 1),), 4)


def test_an_appended_key_is_new_and_sorts_after_all_earlier_ones() -> None:
    store = filled("q/", "q/z")
    assert store.do(Append("q/", b"first")) == Written(3)
    claimed = store.do(Transaction((), (Append("q/", b"second"), Range("q/", "q/1", limit=2, descending=True)), ()))
    first, second = appended_key("q/", 3), appended_key("q/", 4)
    assert (first, second) == ("q/0000000000000003", "q/0000000000000004")
    items = (Item(second, b"second", 4, 4, 1), Item(first, b"first", 3, 3, 1))
    assert claimed == Branch(True, 4, (Written(4), Found(items, 3, more=True)))


def test_a_transaction_with_two_appends_to_one_prefix_is_refused() -> None:
    twice = (Append("q/", b"first"), Append("q/", b"second"))
    for transaction in (Transaction((), twice, ()), Transaction((), (), twice)):
        assert isinstance(result_of(transaction), Malformed)
    assert isinstance(result_of(Transaction((), (Append("q/", b""), Append("r/", b"")), ())), Branch)


def test_an_append_whose_key_would_be_too_long_is_refused() -> None:
    assert result_of(Append("a" * 1008, b"")) == Written(1)
    assert isinstance(result_of(Append("a" * 1009, b"")), Malformed)


def test_a_page_of_large_values_is_truncated() -> None:
    store = Store()
    for key in "abcd":
        store.do(Put(key, b"x" * 100_000))
    found = store.ask(Range(""))
    assert isinstance(found, Found)
    assert ([each.key for each in found.items], found.more) == (["a", "b", "c"], True)


def test_a_transaction_has_one_revision_and_sees_its_own_writes() -> None:
    store = filled("a", "b", "b/1")
    branch = store.do(
        Transaction((), (Put("a", b"x"), Get("a"), Delete("b", prefix=True), Put("c", b"y"), Range("c")), ())
    )
    written = item("a", 4, b"x", 1, 2)
    found = (
        Written(4, None),
        Found((written,), 3),
        Deleted(4, 2, None),
        Written(4, None),
        Found((item("c", 4, b"y"),), 3),
    )
    assert branch == Branch(True, 4, found)
    assert [change.revision for change in store.changes(4).changes] == [4, 4, 4, 4]
    assert store.do(Transaction((), (Get("a"),), ())) == Branch(True, 4, (Found((written,), 4),))


def test_a_transaction_without_a_change_to_an_empty_store_has_no_revision() -> None:
    assert Store().do(Transaction((), (), ())) == Branch(True, 0, ())


@pytest.mark.parametrize(
    ("subject", "relation", "operand", "holds"),
    [
        (Subject.VALUE, "=", b"a", True),
        (Subject.VALUE, "!=", b"a", False),
        (Subject.VALUE, "<", b"b", True),
        (Subject.VALUE, ">", b"b", False),
        (Subject.REVISION, "=", 1, True),
        (Subject.REVISION, ">", 1, False),
        (Subject.VERSION, "<", 2, True),
        (Subject.VERSION, "!=", 1, False),
        (Subject.VALUE, "=", 1, False),
        (Subject.VERSION, "!=", b"", False),
    ],
)
def test_a_condition_compares_value_revision_or_version(
    subject: Subject, relation: Relation, operand: int | bytes, holds: bool
) -> None:
    found = filled("a").do(Transaction((Condition("a", subject, relation, operand),), (Put("b", b""),), ()))
    assert found == (Branch(True, 2, (Written(2, None),)) if holds else Branch(False, 1, ()))


@pytest.mark.parametrize(
    ("relation", "holds"), [("=", (0, 1, 0)), ("!=", (1, 0, 1)), ("<", (0, 0, 1)), (">", (1, 0, 0))]
)
@pytest.mark.parametrize(("subject", "operands"), [(Subject.VALUE, (b"a", b"b", b"c")), (Subject.VERSION, (0, 1, 2))])
def test_each_relation_is_compared_with_less_equal_and_greater(
    subject: Subject, operands: tuple[int | bytes, ...], relation: Relation, holds: tuple[int, ...]
) -> None:
    """Key b has value b and version 1."""
    found = [filled("b").do(Transaction((Condition("b", subject, relation, operand),), (), ())) for operand in operands]
    assert found == [Branch(bool(hold), 1, ()) for hold in holds]


@pytest.mark.parametrize(("subject", "operand"), [(Subject.VALUE, b""), (Subject.REVISION, 0), (Subject.VERSION, 0)])
def test_a_missing_key_has_an_empty_value_revision_0_and_version_0(subject: Subject, operand: int | bytes) -> None:
    assert Store().do(Transaction((Condition("a", subject, "=", operand),), (), (Put("b", b""),))) == Branch(
        True, 0, ()
    )


def test_a_transaction_stops_reading_at_its_size_limit() -> None:
    store = Store()
    store.do(Put("a", b"x" * 1_500_000))
    branch = store.do(Transaction((), (Get("a"), Get("a")), ()))
    assert isinstance(branch, Branch)
    assert branch.results[1] == Found((), 1, more=True)


def test_an_invalid_command_is_malformed_and_changes_nothing() -> None:
    machine = new_store()
    too_many = encode(Transaction((), (Get("a"),) * 129, ()))
    for command in (
        b"",
        b"\xff",
        encode(("unknown", 1)),
        msgspec.msgpack.encode([9, "a"]),
        encode(Put("k" * 1025, b"")),
        too_many,
    ):
        assert isinstance(decode_result(machine.execute(command)), Malformed)
        assert isinstance(decode_result(machine.query(command)), Malformed)
        assert isinstance(decode_result(machine.waiter(command)()), Malformed)
    assert decode_result(machine.query(encode(Get("a")))) == Found((), 0)


# ---- changes ---------------------------------------------------------------------------------------------------------


def test_changes_are_read_in_order_from_a_revision_on() -> None:
    store = filled("a", "b", "a/1")
    store.do(Delete("a"))
    assert store.changes(1, "a") == Changed((Change(1, "a", b"a"), Change(3, "a/1", b"a/1"), Change(4, "a", None)), 5)
    assert store.changes(3, "b") == Changed((), 5)
    assert store.changes(9) == Changed((), 9)


def test_pages_of_changes_miss_nothing_and_repeat_nothing_even_within_a_revision() -> None:
    store = filled("x")
    store.do(Transaction((), tuple(Put(f"a{number}", b"") for number in range(5)), ()))
    store.do(Put("a5", b""))
    seen: list[str] = []
    revision, skip = 1, 0
    while len(seen) < 6:
        page = store.changes(revision, "a", skip, limit=2)
        seen += [change.key for change in page.changes]
        revision, skip = page.next_revision, page.next_skip
    assert seen == [f"a{number}" for number in range(6)]


def test_a_page_of_large_changes_is_truncated() -> None:
    store = Store()
    for _ in range(4):
        store.do(Put("a", b"x" * 100_000))
    assert len(store.changes(1).changes) == 3


def test_changes_that_were_dropped_are_reported_as_lost() -> None:
    store = Store(history_count=4)
    for number in range(6):
        store.do(Put("a", b"%d" % number))
    assert store.changes(2) == Changed((), 2, lost=True)
    assert [change.revision for change in store.changes(3).changes] == [3, 4, 5, 6]


def test_a_revision_of_which_a_part_was_dropped_is_lost() -> None:
    store = Store(history_count=2)
    store.do(Transaction((), tuple(Put(f"a{number}", b"") for number in range(3)), ()))
    assert store.changes(1).lost
    assert store.changes(2) == Changed((), 2)


def test_a_position_within_a_revision_is_kept_by_a_store_that_is_behind() -> None:
    ahead, behind = Store(), Store()
    ahead.do(Transaction((), (Put("a", b""), Put("b", b"")), ()))
    first = ahead.changes(1, limit=1)
    assert (first.next_revision, first.next_skip) == (1, 1)
    found = behind.changes(1, skip=1)
    assert found == Changed((), 1, 1)
    assert [change.key for change in ahead.changes(found.next_revision, skip=found.next_skip).changes] == ["b"]


def test_a_waiter_for_another_kind_of_query_returns_immediately() -> None:
    assert decode_result(filled("a").machine.waiter(encode(Get("a")))()) == Found((item("a", 1),), 1)


# ---- against a dict --------------------------------------------------------------------------------------------------

KEYS = st.sampled_from(["", "a", "ab", "b", "\u00fc"])
VALUES = st.binary(max_size=2)
WRITES = st.one_of(
    st.builds(Put, KEYS, VALUES),
    st.builds(Delete, KEYS, st.booleans()),
    st.builds(CompareAndSet, KEYS, st.integers(0, 8), st.none() | VALUES),
)


def apply(model: dict[str, tuple[bytes, int]], write: Put | Delete | CompareAndSet, revision: int) -> bool:
    """Apply a write to a dict of values and revisions, and return whether it changed anything."""
    match write:
        case Put(key, value):
            model[key] = (value, revision)
            return True
        case Delete(key, prefix):
            gone = [each for each in model if each == key or (prefix and each.startswith(key))]
            for each in gone:
                del model[each]
            return bool(gone)
        case CompareAndSet(key, expected, value):
            if model.get(key, (b"", 0))[1] != expected or (value is None and key not in model):
                return False
            return apply(model, Delete(key) if value is None else Put(key, value), revision)


@pytest.mark.slow
@given(st.lists(WRITES, max_size=30))
def test_the_store_and_its_history_agree_with_a_dict(writes: list[Put | Delete | CompareAndSet]) -> None:
    store, model, revision = Store(), dict[str, tuple[bytes, int]](), 0
    for write in writes:
        store.do(write)
        revision += apply(model, write, revision + 1)
    found = store.ask(Range(""))
    assert isinstance(found, Found)
    assert [(each.key, each.value, each.revision) for each in found.items] == [
        (key, *model[key]) for key in sorted(model)
    ]
    assert found.revision == revision
    built: dict[str, tuple[bytes, int]] = {}
    for change in store.changes(1).changes:
        if change.value is None:
            del built[change.key]
        else:
            built[change.key] = (change.value, change.revision)
    assert built == model


def test_a_malformed_command_has_the_same_result_at_any_stack_depth() -> None:
    def at(depth: int, command: bytes) -> bytes:
        return new_store().execute(command) if depth == 0 else at(depth - 1, command)

    for nesting in (1, 900, 950, 960, 970, 980, 5000):
        command = b"\x95\x01\xa1k\xc4\x01v\xc2" + b"\x91" * nesting + b"\xc0"
        assert at(10, command) == at(60, command) == encode(Malformed("this is no command of the key-value store"))


def test_stores_with_different_values_have_different_digests() -> None:
    first, second, third = filled("a"), filled("a"), filled("a")
    first.do(Put("b", b"1"))
    second.do(Put("b", b"2"))
    third.do(Put("b", b"1"))
    assert first.machine.digest() == third.machine.digest() != second.machine.digest()


def test_a_restored_store_has_the_digest_of_the_original() -> None:
    store, again = filled("a", "b"), new_store()
    store.do(Delete("a"))
    again.restore(store.machine.snapshot())
    assert again.digest() == store.machine.digest()
