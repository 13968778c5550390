"""Every way to append takes headers, every reader gets them, and an entry is easy to pass on."""

import copy
import pickle
from datetime import UTC, datetime
from uuid import uuid4

import pytest

import redpaxos
from redpaxos.testing import LocalCluster, make_entry

FIRST = {"try": "1"}


@pytest.fixture
def nodes():
    with LocalCluster("memory", members=("n1",)) as nodes:
        yield nodes


@pytest.fixture
def client(nodes):
    return nodes.connect(timeout=60)


def append_in_every_way(client, headers):
    entries = [client.propose(1, id="a", headers=headers), client.propose(2, id="b", stream="s", headers=headers)]
    entries += client.propose_many([3, 4], id="c", headers=headers)
    entries += client.stream("s").append(5, 6, id="d", if_version=1, headers=[headers, {}])
    entries += client.append_to_streams({"t": [7]}, id="e", headers=headers)["t"]
    with client.producer(id="f") as producer:
        future = producer.send(8, headers=headers)
    return [*entries, future.result()]


def shown(entries):
    return [(entry.json, entry.headers) for entry in entries]


def test_retries_and_readers_get_the_first_headers_until_a_trim(nodes, client):
    expected = [(b"%d" % number, {} if number == 6 else FIRST) for number in range(1, 9)]
    assert shown(append_in_every_way(client, FIRST)) == expected
    assert shown(append_in_every_way(client, {"try": "2"})) == expected
    assert shown(append_in_every_way(client, {})) == expected
    assert shown(nodes.connect(timeout=60).log(node="n1")) == expected
    assert [(entry.value, entry.headers) for entry in client.entries()] == expected
    assert shown(client.stream("t").read()) == [expected[6]]
    assert "try" not in repr([each for slot in client.slots() for each in slot.actions if hasattr(each, "revision")])
    handled = []
    client.consumer("c").run(handled.append, follow=False, fail_fast=True)
    assert shown(handled) == expected
    client.trim(9)
    assert shown(append_in_every_way(client, {"try": "3"})) == [(text, {}) for text, _ in expected]


def test_invalid_arguments_append_nothing(client):
    for arguments, word in [
        ({"headers": {"n": 1}}, "headers"),
        ({"if_version": 0}, "stream"),
        ({"stream": "s", "if_last_revision": 0}, "if_version"),
    ]:
        with pytest.raises(redpaxos.RejectedError, match=word):
            client.propose(1, **arguments)
    with pytest.raises(redpaxos.ConflictError):
        client.propose(1, stream="s", if_version=1)
    assert client.propose_many([1, 2], id="batch")[0].revision == 1
    with pytest.raises(redpaxos.IdUsedError):
        client.propose(1, id="batch", headers={})


def test_a_uuid_is_the_same_id_as_its_text(client):
    key = uuid4()
    assert client.propose(1, id=key).id == client.lookup(key).id == str(key)
    assert client.propose(1, id=str(key)).is_repeat


def test_the_dict_of_an_entry_is_its_announcement(nodes, client):
    entries = [*client.stream("s").append(None, [2], headers=[FIRST, {}]), client.decide("d", 3)]
    announced = [nodes.chosen() for _ in entries]
    assert [entry.to_dict() for entry in entries] == announced
    assert [entry.to_dict() for entry in (*client.entries(), client.learned("d", timeout=60))] == announced
    for entry in (entries[0], next(client.entries())):
        entry.headers.clear()
        for other in (copy.copy(entry), copy.deepcopy(entry), pickle.loads(pickle.dumps(entry))):  # noqa: S301
            assert other.to_dict() == announced[0]
    client.erase([1])
    del announced[0]["value"], announced[0]["headers"]
    assert next(client.log()).to_dict() == announced[0] | {"erased": True}


def test_an_entry_is_made_without_a_cluster():
    time = datetime(2030, 1, 2, tzinfo=UTC)
    entry = make_entry((1,), stream="s", version=3, headers=FIRST, time=time)
    assert (entry.value, entry.stream, entry.version, entry.headers, entry.time) == ([1], "s", 3, FIRST, time)
    with pytest.raises(redpaxos.RejectedError, match="needs a stream"):
        make_entry(1, version=3)
