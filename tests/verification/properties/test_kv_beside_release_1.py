"""Bulk deletion gives byte-for-byte the same results as release 1, which deletes keys one by one."""

import importlib
import sys
from collections.abc import Iterator
from random import Random
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from redpaxos.paxos.machines.kv import items, keys
from redpaxos.paxos.machines.kv.history import History
from redpaxos.paxos.machines.kv.keys import Runs
from redpaxos.paxos.machines.kv.messages import (
    Append,
    Change,
    Changes,
    CompareAndSet,
    Condition,
    Delete,
    Get,
    KeyValueCommand,
    Operation,
    Put,
    Range,
    Subject,
    Transaction,
    encode,
)
from redpaxos.paxos.machines.kv.store import KeyValue
from tests.helpers.releases import wheel_of
from tests.paxos.machines.kv.lifetime_commands import NEW_COMMANDS


@pytest.fixture(scope="module")
def old_store() -> Iterator[type[KeyValue]]:
    """The store class from the wheel of release 1. The current store's limits are lowered to a few keys."""
    wheel = str(wheel_of(1))
    with patch.dict(sys.modules), patch.object(sys, "path", [wheel, *sys.path]):
        sys.modules.pop("paxos", None)
        module = importlib.import_module("paxos.machines.kv")
    assert str(module.__file__).startswith(wheel)
    with (
        patch.multiple(keys, _UNSORTED_COUNT=5, _PART_COUNT=8, _INSERT_COUNT=2),
        patch.object(items, "_AT_ONCE_COUNT", 1),
    ):
        yield module.KeyValue


def draw_key(chance: Random, least: int = 1, most: int = 4) -> str:
    return "".join(chance.choices("ab\U0010ffff", k=chance.randint(least, most)))


def draw_put(chance: Random) -> Put:
    return Put(draw_key(chance), bytes(chance.choice((0, 1, 1, 90))), chance.random() < 0.2, chance.random() < 0.5)


def draw_operation(chance: Random) -> Operation:
    key, prefix = draw_key(chance), Delete(draw_key(chance, 1, 2), prefix=True, previous=chance.random() < 0.5)
    operations: list[Operation] = [
        prefix,
        prefix,
        draw_put(chance),
        Delete(key, previous=True),
        Get(key),
        Range(key),
        Append(key, b""),
    ]
    return chance.choice(operations)


def draw_commands(chance: Random) -> list[KeyValueCommand]:
    match chance.randrange(5):
        case 0 | 1:
            return [draw_put(chance) for _ in range(chance.choice((2, 60)))]
        case 2:
            condition = Condition(draw_key(chance), Subject.VERSION, "=", 0)
            return [Transaction((condition,), tuple(draw_operation(chance) for _ in range(6)), ())]
    return [draw_operation(chance), CompareAndSet(draw_key(chance), 0, chance.choice((None, b"")))]


@pytest.mark.slow
@given(st.integers(0), st.sampled_from([1, 2, 4, 9, 200]), st.sampled_from([30, 200, 450, 100_000]))
@example(1, 4, 100_000)
@example(2, 9, 200)
@example(3, 200, 100_000)
def test_results_answers_digests_and_snapshots_are_the_same(
    old_store: type[KeyValue], seed: int, count: int, size_bytes: int
) -> None:
    """Each example has some 400 commands, since only stores with many keys have several parts."""
    chance = Random(seed)
    new, old = KeyValue(count, size_bytes), old_store(count, size_bytes)
    for _ in range(30):
        session, has_ended, commands = (
            chance.randint(1, 3),
            chance.random() < 0.2,
            list(map(encode, draw_commands(chance))),
        )
        watch = Changes("", max(1, old._revision))  # noqa: SLF001
        for store in (new, old):
            if has_ended:
                store.end_session(session)
            store.enter_session(session)
        assert new.execute_some(commands) == old.execute_some(commands)
        new.free_leftovers(chance.choice((0, 0, 3)))
        for question in map(encode, (watch, Range(""), Range("a", descending=True), Get(draw_key(chance)))):
            assert new.query(question) == old.query(question)
        assert new.digest() == old.digest()
        if chance.random() < 0.05:
            assert list(new.snapshot()) == list(old.snapshot())
            new = KeyValue(count, size_bytes)
            new.restore(old.snapshot())
    assert list(new.snapshot()) == list(old.snapshot())


@pytest.mark.slow
@given(st.integers(0), st.integers(1, 20), st.integers(20, 1500), st.sampled_from([1, 3, 40, 300]))
def test_the_history_is_as_if_each_deletion_had_been_recorded_separately(
    seed: int, count: int, size_bytes: int, longest: int
) -> None:
    chance = Random(seed)
    together, one_by_one = History(count, size_bytes), History(count, size_bytes)
    for revision in range(1, 30):
        if chance.random() < 0.7:
            written = Change(revision, "x", bytes(chance.choice((0, 30, 900))))
            together.record(written)
            one_by_one.record(written)
            continue
        runs = [[draw_key(chance, 1, longest) for _ in range(chance.choice((1, 2, 7, 40)))] for _ in range(3)]
        # As in the store, each run has distinct keys in their order.
        removed = Runs([sorted(set(keys)) for keys in runs], longest)
        together.record_deletions(revision, removed)
        for key in removed:
            one_by_one.record(Change(revision, key, None))
        # The dropped keys are approximate, so the two may differ there, but no dropped key may be missed.
        assert vars(together) | {"dropped": None} == vars(one_by_one) | {"dropped": None}
        if together.start > revision:
            kept = {change.key for change in together.changes}
            assert all(together.dropped.may_affect(key, revision) for key in set(removed) - kept)


def test_before_finalization_new_commands_have_the_results_of_release_1(old_store: type[KeyValue]) -> None:
    new, old, commands = KeyValue(), old_store(), list(map(encode, NEW_COMMANDS))
    assert new.execute_some(commands) == old.execute_some(commands)
    assert (new.digest(), list(new.snapshot())) == (old.digest(), list(old.snapshot()))
