"""Both clients append many proposals as propose() would, one after another."""

from uuid import uuid4

import pytest

from redpaxos import Client, IdUsedError, NotDoneError, RejectedError
from redpaxos.transport.memory import MemoryTransport


@pytest.fixture
def name():
    return uuid4().hex


def rows_of(name, numbers):
    return [{"value": number, "id": f"{name}/{number}", "stream": name} for number in numbers]


@pytest.fixture
def stored(hub, name):
    """Return a function that reads the values of the test's stream."""
    with Client(MemoryTransport(hub), "test", timeout=60) as reader:
        yield lambda: [entry.value for entry in reader.stream(name).read()]


def test_each_proposal_has_its_own_id_stream_and_headers(cluster, name):
    key = uuid4()
    rows = [{"value": 1, "id": key, "stream": name, "headers": {"by": "ann"}}, {"value": None}]
    first, second = cluster.propose_each(row for row in rows)
    assert (first.value, first.id, first.stream, first.version, first.headers) == (1, str(key), name, 1, {"by": "ann"})
    assert (second.value, second.stream, second.revision) == (None, "", first.revision + 1)
    assert cluster.propose(1, id=key, stream=name).revision == first.revision
    assert cluster.propose_each([]) == []


def test_several_chains_keep_their_order(cluster, name, stored):
    values = [*range(1100), *[letter * 300_000 for letter in "abc"], -1]
    entries = cluster.propose_each([{"value": value, "stream": name} for value in values], timeout=60)
    assert [entry.value for entry in entries] == stored() == values
    assert not any(entry.is_repeat for entry in entries)


def test_repeats_of_earlier_calls_and_of_the_same_call_append_nothing(cluster, connect, name):
    connect().propose_each(rows_of(name, [1, 3]))
    entries = cluster.propose_each(rows_of(name, [0, 1, 2, 2, 3, 4, 0]))
    assert [entry.version for entry in entries] == [3, 1, 4, 4, 2, 5, 3]
    assert [entry.is_repeat for entry in entries] == [False, True, False, True, True, False, True]


@pytest.mark.parametrize(
    ("change", "kind", "cause"),
    [
        ({"id": "taken"}, IdUsedError, "different value"),
        ({"value": "x" * 1_500_000}, RejectedError, "at most 1048576"),
        ({"value": {1}}, RejectedError, "not JSON"),
        ({"id": ""}, RejectedError, "empty"),
        ({"stream": ""}, RejectedError, "stream"),
        ({"headers": {"a": 1}}, RejectedError, "header"),
        ({"countdown": 5}, RejectedError, "found 'countdown'"),
        ({"if_version": None}, RejectedError, "found 'if_version'"),
    ],
)
def test_the_call_stops_at_a_refused_or_invalid_proposal(cluster, name, stored, *, change, kind, cause):
    cluster.propose("other", id="taken")
    rows = rows_of(name, range(5))
    rows[2] |= change
    with pytest.raises(kind, match=cause) as raised:
        cluster.propose_each(rows, timeout=60)
    assert (raised.value.index, stored()) == (2, [0, 1])
    assert raised.value.__notes__ == ["propose_each() has stopped at index 2"]


def test_an_id_cannot_have_two_values_in_one_call(cluster, name, stored):
    first, second, third = rows_of(name, range(3))
    with pytest.raises(IdUsedError) as raised:
        cluster.propose_each([first, second, first | {"value": 9}, third])
    assert (raised.value.index, stored()) == (2, [0, 1])


@pytest.mark.parametrize("proposals", [{"value": 1}, "text", None, [1], [{"id": "a"}]])
def test_anything_but_dicts_with_values_is_rejected(cluster, proposals):
    with pytest.raises(RejectedError, match="proposal") as raised:
        cluster.propose_each(proposals)
    assert raised.value.index == 0


def test_an_iterable_that_fails_appends_nothing(cluster, name, stored):
    with pytest.raises(ZeroDivisionError):
        cluster.propose_each({"value": 1 / number, "stream": name} for number in (2, 1, 0))
    assert stored() == []


def test_a_closed_client_appends_nothing(cluster, name):
    cluster.close()
    with pytest.raises(NotDoneError) as raised:
        cluster.propose_each(rows_of(name, range(3)))
    assert raised.value.index == 0
