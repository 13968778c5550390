"""Conditional and atomic appends of the Python clients, on a running cluster."""

import asyncio
import itertools
import pickle
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pytest

import redpaxos.asyncio
from redpaxos import Client, ConflictError, Decision, IdUsedError, RejectedError
from redpaxos.testing import LocalCluster


@pytest.fixture
def client() -> Iterator[Client]:
    with LocalCluster("memory") as nodes:
        yield nodes.connect()


def test_a_conflict_names_the_last_revision_and_leaves_the_id_unused(client: Client) -> None:
    first = client.propose("a", id="a", if_last_revision=0)
    with pytest.raises(ConflictError, match="last revision is 1, not 0") as raised:
        client.propose("b", id="b", if_last_revision=0)
    assert pickle.loads(pickle.dumps(raised.value)).last_revision == 1  # noqa: S301 - the test made the data.
    assert client.propose("b", id="b", if_last_revision=1).revision == 2
    assert client.propose("a", id="a", if_last_revision=0) == first


def test_one_of_many_writers_with_the_same_condition_wins(client: Client) -> None:
    with ThreadPoolExecutor(8) as pool:
        calls = [pool.submit(client.propose, number, if_last_revision=0) for number in range(8)]
    assert sum(isinstance(call.exception(), ConflictError) for call in calls) == 7
    assert client.end_revision() == 2


def test_a_batch_has_consecutive_entries_and_is_appended_once(client: Client) -> None:
    entries = client.propose_many(iter("abc"), id="batch", if_last_revision=0)
    expected = [(1, "a", "batch", 3), (2, "b", "", 0), (3, "c", "", 0)]
    assert [(entry.revision, entry.value, entry.id, entry.count) for entry in entries] == expected
    assert client.propose_many(["a", "b", "c"], id="batch", if_last_revision=0) == entries
    assert [(entry.revision, entry.value, entry.id, entry.count) for entry in client.log()] == expected


def test_the_id_of_a_batch_is_refused_for_other_values(client: Client) -> None:
    client.propose_many([1, 2], id="batch")
    for values in ([1], [1, 3], [1, 2, 3]):
        with pytest.raises(IdUsedError):
            client.propose_many(values, id="batch")
    with pytest.raises(IdUsedError):
        client.propose(1, id="batch")
    assert client.end_revision() == 3


def test_invalid_arguments_are_named_and_append_nothing(client: Client) -> None:
    batches: list[tuple[Any, str]] = [
        ([], "empty"),
        ("abc", "must be a list"),
        ({"a": 1}, "must be a list"),
        (7, "must be a list"),
        (itertools.count(), "at most 1000 values"),
        ([1, object()], r"values\[1\]: the value is not JSON"),
        (["x" * 600_000] * 2, "1048576"),
    ]
    for values, message in batches:
        with pytest.raises(RejectedError, match=message):
            client.propose_many(values)
    revisions: list[Any] = [-1, True, "0", 0.0, 2**62]
    for revision in revisions:
        with pytest.raises(RejectedError, match="if_last_revision"):
            client.propose(1, if_last_revision=revision)
    assert client.end_revision() == 1


def test_tasks_append_with_conditions(client: Client) -> None:
    async def main() -> None:
        cluster = redpaxos.asyncio.Client(client)
        assert [entry.revision for entry in await cluster.propose_many([1, 2], if_last_revision=0)] == [1, 2]
        with pytest.raises(ConflictError):
            await cluster.propose(3, if_last_revision=1)

    asyncio.run(main())


def test_comparisons_ignore_the_count_of_a_decision_and_its_repr_omits_zero() -> None:
    plain = Decision("a", (1, "n1"), 0, 1, "id", True, b'"a"')
    counted = msgspec.structs.replace(plain, count=2)
    assert plain == counted
    assert hash(plain) == hash(counted)
    assert plain != msgspec.structs.replace(plain, revision=2)
    assert "count" not in repr(plain)
    assert b"count" not in msgspec.json.encode(plain)
