"""Streams, entry times and filtered reads of the Python clients."""

import asyncio
import copy
import pickle
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta, timezone

import msgspec
import pytest

import redpaxos.asyncio
from redpaxos import (
    Client,
    ConflictError,
    Decision,
    IdUsedError,
    NotDoneError,
    OutcomeUnknownError,
    RejectedError,
    TrimmedError,
)
from redpaxos.client import listing
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import Outcome, OutcomeKind, SubmitAppend
from redpaxos.protocol.values import Entry
from redpaxos.rpc.commands import to_decision
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.testing import LocalCluster
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import eventually
from tests.helpers.scripted import script


@pytest.fixture
def nodes():
    with LocalCluster("memory") as running:
        yield running


@pytest.fixture
def client(nodes):
    return nodes.connect(timeout=60)


def versions(entries):
    return [entry.version for entry in entries]


def values(entries):
    return [entry.value for entry in entries]


def pickled(thing):
    return pickle.loads(pickle.dumps(thing))  # noqa: S301 - the test made the data.


def append_later(client, stream, value):
    """Append a value whose time is after that of every earlier entry."""
    [earlier] = client.log(client.end_revision() - 1)
    eventually(lambda: datetime.now(UTC) > earlier.time + timedelta(milliseconds=2))
    return client.stream(stream).append(value)[0]


def test_each_stream_counts_its_own_versions(client):
    ann = client.stream("ann")
    assert (ann.name, ann.last_version(), list(ann.read())) == ("ann", 0, [])
    assert versions(ann.append("a", "b", if_version=0)) == [1, 2]
    client.propose("plain")
    assert versions(client.stream("bob").append(["c"], if_version=0)) == [1]
    assert versions(ann.append("d", if_version=2)) == [3]
    assert ann.last_version() == 3
    expected = [("ann", 1), ("ann", 2), ("", 0), ("bob", 1), ("ann", 3)]
    assert [(entry.stream, entry.version) for entry in client.log()] == expected
    commands = [action for slot in client.slots() for action in slot.actions if isinstance(action, LoggedCommand)]
    assert [(command.stream, command.version) for command in commands] == expected
    assert [(entry.revision, entry.value) for entry in ann.read()] == [(1, "a"), (2, "b"), (5, "d")]


@pytest.mark.parametrize("expected", [0, 5])
def test_a_conflict_names_the_stream_and_its_version_and_leaves_the_id_unused(client, expected):
    client.propose("plain")
    ann = client.stream("ann")
    ann.append("a")
    with pytest.raises(ConflictError, match=f"stream 'ann' is 1, not {expected}") as raised:
        ann.append("b", if_version=expected, id="b")
    for error in (raised.value, pickled(raised.value), copy.copy(raised.value)):
        assert (error.stream, error.last_version, error.last_revision) == ("ann", 1, 2)
    first = ann.append("b", if_version=1, id="b")
    assert versions(ann.append("b", if_version=1, id="b")) == versions(first) == [2]


def test_one_call_appends_to_several_streams_or_to_none(client):
    client.stream("bob").append(1)
    transfer = {"ann": [2], "bob": iter([3, 4])}
    with pytest.raises(ConflictError) as raised:
        client.append_to_streams(transfer, if_versions={"ann": 0, "bob": 0})
    assert (raised.value.stream, raised.value.last_version, client.end_revision()) == ("bob", 1, 2)
    for _ in range(2):
        entries = client.append_to_streams({"ann": [2], "bob": [3, 4]}, if_versions={"bob": 1}, id="transfer")
        assert {name: versions(own) for name, own in entries.items()} == {"ann": [1], "bob": [2, 3]}
    assert values(client.log()) == [1, 2, 3, 4]


def test_an_id_is_refused_for_the_same_values_in_other_streams(client):
    client.stream("ann").append(1, id="one")
    client.append_to_streams({"ann": [1], "bob": [1, 1]}, id="three")
    client.propose(1, id="plain")
    for call in (
        lambda: client.stream("bob").append(1, id="one"),
        lambda: client.propose(1, id="one"),
        lambda: client.propose(1, id="one", if_last_revision=0),
        lambda: client.propose_many([1], id="one"),
        lambda: client.stream("ann").append(1, id="plain"),
        lambda: client.append_to_streams({"ann": [1, 1], "bob": [1]}, id="three"),
    ):
        with pytest.raises(IdUsedError, match="stream"):
            call()
    assert client.end_revision() == 6


@pytest.mark.slow
def test_a_stream_is_read_in_either_direction_across_pages(client):
    stream = client.stream("long")
    for start in range(1, 2500, 500):
        stream.append(*range(start, start + 500))
        client.stream("longer").append("other")
    assert values(stream.read()) == list(range(1, 2501))
    assert values(stream.read(backwards=True)) == list(range(2500, 0, -1))
    assert values(stream.read(400, limit=1200)) == list(range(400, 1600))
    assert values(stream.read(1400, backwards=True, limit=1200)) == list(range(1400, 200, -1))
    assert values(stream.read(2, backwards=True, limit=5)) == [2, 1]
    assert list(stream.read(2501)) == list(stream.read(limit=0)) == []
    assert values(client.log(prefix="longe")) == ["other"] * 5
    assert len(list(client.log(prefix="long", limit=2200))) == 2200


def test_a_read_that_needs_a_trimmed_version_yields_nothing(client):
    ann = client.stream("ann")
    ann.append(*"abcde", id="five")
    client.trim(3)
    for entries in (ann.read(), ann.read(2), ann.read(backwards=True), ann.read(4, backwards=True, limit=3)):
        with pytest.raises(TrimmedError, match="stream 'ann' begins at version 3") as raised:
            next(entries)
        assert (pickled(raised.value).first_version, raised.value.first_revision) == (3, 3)
    assert values(ann.read(3)) == values(ann.read(backwards=True, limit=3))[::-1] == ["c", "d", "e"]
    client.trim(6)
    with pytest.raises(TrimmedError):
        next(ann.read(backwards=True, limit=1))
    with pytest.raises(ConflictError):
        ann.append("again", if_version=0)
    assert (ann.last_version(), list(ann.read(6)), list(client.stream("new").read(backwards=True))) == (5, [], [])
    assert versions(ann.append(*"abcde", id="five")) == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_a_read_reflects_other_clients_although_its_node_lags(nodes, client):
    ann = client.stream("ann")
    reader = nodes.connect(timeout=60).stream("ann")
    for node in sorted({"n1", "n2", "n3"} - {nodes.leader()}):
        nodes.cut_off(node)
        last = ann.append(*range(1000))[-1].version
        nodes.reconnect(node)
        assert reader.last_version() == last
        assert versions(reader.read()) == list(range(1, last + 1))
        assert reader.last_version(node=node, needs_quorum=True) == last


def test_without_a_quorum_only_a_named_node_is_read(nodes, client):
    ann = client.stream("ann")
    ann.append("a")
    leader = nodes.leader()
    assert ann.last_version(node=leader, needs_quorum=True) == 1
    for node in {"n1", "n2", "n3"} - {leader}:
        nodes.stop(node)
    with pytest.raises(NotDoneError, match="no quorum"):
        ann.last_version(timeout=0.2)
    with pytest.raises(NotDoneError, match="no quorum"):
        next(ann.read(timeout=0.2))
    assert values(ann.read(node=leader)) == ["a"]


@pytest.mark.parametrize("by_prefix", [False, True])
@pytest.mark.slow
def test_a_follower_gets_each_new_entry_through_a_failover_until_it_is_stopped(nodes, client, by_prefix):
    reader = nodes.connect(timeout=60)
    entries = reader.log(prefix="an", follow=True) if by_prefix else reader.stream("ann").read(follow=True)
    with ThreadPoolExecutor(1) as pool:
        try:
            for number in range(1, 7):
                waiting = pool.submit(next, entries)
                if number == 4:
                    nodes.stop(nodes.leader())
                client.stream("bob").append("other")
                client.stream("ann").append(number)
                assert waiting.result(60).value == number
            waiting = pool.submit(list, entries)
        finally:
            entries.stop()
        assert waiting.result(60) == []


def test_a_read_since_a_moment_includes_the_entries_of_that_millisecond(client):
    entry = client.propose("a")
    assert values(client.log(since=entry.time + timedelta(microseconds=999))) == ["a"]
    assert values(client.log(since=entry.time + timedelta(milliseconds=1))) == []


def test_a_timedelta_counts_back_from_the_call_and_not_from_the_first_entry_read(client):
    reads = [
        read(since=timedelta(0), follow=follow) for read in (client.log, client.entries) for follow in (False, True)
    ]
    async_read = redpaxos.asyncio.Client(client).log(since=timedelta(0))
    client.propose("a")
    append_later(client, "ann", "b")
    assert [next(read).revision for read in reads] == [1] * 4
    assert asyncio.run(anext(async_read)).revision == 1


def test_the_log_is_read_from_a_time_on(client):
    before = datetime.now(UTC) - timedelta(milliseconds=1)
    first = client.propose("a")
    assert before <= first.time <= datetime.now(UTC)
    second = append_later(client, "ann", "b")
    third = append_later(client, "bob", "c")
    assert [entry.time for entry in client.log()] == [first.time, second.time, third.time]
    assert values(client.log(since=second.time.astimezone(timezone(timedelta(hours=5))))) == ["b", "c"]
    assert values(client.log(since=second.time + timedelta(microseconds=1))) == ["c"]
    assert values(client.log(since=timedelta(hours=1), limit=2)) == values(client.log(limit=2)) == ["a", "b"]
    assert values(client.log(since=timedelta.max, prefix="b")) == ["c"]
    assert list(client.log(since=datetime.max.replace(tzinfo=UTC))) == []
    assert client.decide("colour", "blue").time is None
    client.trim(2)
    assert values(client.log(since=third.time)) == ["c"]
    for options in ({"since": second.time}, {"prefix": "b"}):
        with pytest.raises(TrimmedError):
            next(client.log(**options))
    assert values(client.log(None, since=first.time)) == ["b", "c"]


def test_a_producer_appends_to_its_stream_and_resumes_only_there(client):
    for count in (1500, 1600):
        with client.producer(id="readings", stream="meter", if_version=0) as producer:
            futures = [producer.send(number) for number in range(count)]
        assert [future.result().version for future in futures] == list(range(1, count + 1))
        client.propose("between")
    for stream in ("other", None):
        with (
            pytest.raises(IdUsedError, match="different stream"),
            client.producer(id="readings", stream=stream) as other,
        ):
            other.send(0)
    with pytest.raises(ConflictError) as raised, client.producer(stream="meter", if_version=7) as late:
        late.send(0)
    assert (raised.value.stream, raised.value.last_version) == ("meter", 1600)
    assert values(client.stream("meter").read()) == list(range(1600))


def test_sixteen_writers_of_different_accounts_have_no_conflict(nodes):
    barrier = threading.Barrier(16, timeout=60)

    def write(number):
        account = nodes.connect(timeout=60).stream(f"account/{number}")
        for version in range(10):
            barrier.wait()
            assert account.append(number, if_version=version)[-1].version == version + 1
        return values(account.read())

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(write, range(16))) == [[number] * 10 for number in range(16)]


def test_one_of_many_writers_of_one_version_wins(client):
    with ThreadPoolExecutor(8) as pool:
        calls = [pool.submit(client.stream("ann").append, number, if_version=0) for number in range(8)]
    assert sum(isinstance(call.exception(), ConflictError) for call in calls) == 7


@pytest.mark.parametrize(("last_version", "error"), [(4, ConflictError), (2, OutcomeUnknownError)])
def test_a_conflict_settles_a_lost_attempt_only_if_the_stream_is_past_its_condition(monkeypatch, last_version, error):
    attempts = []

    def lose_the_first(message):
        if not isinstance(message, SubmitAppend):
            return None
        attempts.append(message.attempt)
        if len(attempts) == 1:
            return None
        return Outcome("id", OutcomeKind.CONFLICT, (), "", "n1", (message.attempt,), 99, "bob", last_version)

    script(monkeypatch, lose_the_first)
    timeout = 60 if error is ConflictError else 1.5
    with Client(MemoryTransport(MemoryHub()), "test") as client, pytest.raises(error):
        client.append_to_streams({"ann": [1], "bob": [1]}, if_versions={"ann": 0, "bob": 3}, id="id", timeout=timeout)


def test_invalid_arguments_are_named_and_append_nothing(client):
    ann = client.stream("ann")
    for call, message in (
        (lambda: client.stream(""), "1 to 256"),
        (lambda: client.stream("x" * 257), "1 to 256"),
        (lambda: client.stream("\ud800"), "stream"),
        (lambda: client.stream(7), "stream"),
        (ann.append, "at least one value"),
        (lambda: ann.append(1, if_version=-1), "if_version"),
        (lambda: ann.append(1, if_version=False), "if_version"),
        (lambda: next(ann.read(0)), "from_version"),
        (lambda: next(ann.read(limit=-1)), "limit"),
        (lambda: next(ann.read(backwards=True, follow=True)), "backwards"),
        (lambda: client.append_to_streams({}), "empty"),
        (lambda: client.append_to_streams([("ann", [1])]), "must be a dict"),
        (lambda: client.append_to_streams({"ann": "text"}), "'ann': values must be a list"),
        (lambda: client.append_to_streams({"ann": [1], "bob": []}), "'bob': values is empty"),
        (lambda: client.append_to_streams({"ann": [1]}, if_versions={"anne": 0}), "'anne'"),
        (lambda: client.append_to_streams({"ann": range(600), "bob": range(600)}), "at most 1000"),
        (lambda: client.producer(if_version=0), "needs a stream"),
        (lambda: client.producer(stream=""), "1 to 256"),
        (lambda: next(client.log(prefix=b"a")), "prefix"),
        (lambda: next(client.log(0, prefix="a")), "revision"),
        (lambda: next(client.log(since=datetime.fromisoformat("2030-01-01"))), "time zone"),
        (lambda: next(client.log(since=3600)), "datetime or a timedelta"),
        (lambda: next(client.log(since=timedelta(hours=-1))), "negative"),
    ):
        with pytest.raises(RejectedError, match=message):
            call()
    assert client.end_revision() == 1


def test_tasks_use_streams(client):
    async def main():
        cluster = redpaxos.asyncio.Client(client)
        ann = cluster.stream("ann")
        followed = ann.read(follow=True)
        waiting = asyncio.ensure_future(anext(followed))
        assert versions(await ann.append("a", "b", if_version=0)) == [1, 2]
        assert (await waiting).value == "a"
        await followed.aclose()
        with pytest.raises(ConflictError):
            await cluster.append_to_streams({"ann": ["c"], "bob": ["c"]}, if_versions={"ann": 1})
        async with cluster.producer(stream="ann", if_version=2) as producer:
            await producer.send("c")
        assert (ann.name, await ann.last_version()) == ("ann", 3)
        assert [entry.value async for entry in ann.read(backwards=True, limit=2)] == ["c", "b"]
        assert [entry.value async for entry in cluster.log(prefix="a", since=timedelta(hours=1), limit=1)] == ["a"]

    asyncio.run(main())


def test_comparisons_ignore_the_time_and_the_stream_of_a_decision_and_copies_keep_them():
    plain = Decision("a", (1, "n1"), 0, 1, "id", True, b'"a"')
    entry = Entry(1, 0, Ballot(1, "n1"), "id", b'"a"', time=1500)
    timed = to_decision(entry, mine=True)
    streamed = to_decision(msgspec.structs.replace(entry, stream="ann", version=4), mine=True)
    assert plain == timed == streamed
    assert hash(plain) == hash(timed) == hash(streamed)
    assert repr(timed) == repr(plain)
    assert repr(streamed).endswith(", stream='ann', version=4)")
    for each in (pickled(streamed), copy.copy(streamed), copy.deepcopy(streamed), msgspec.structs.replace(streamed)):
        assert (each.stream, each.version, each.time) == ("ann", 4, datetime.fromtimestamp(1.5, UTC))
    assert (pickled(plain).stream, plain.version, plain.time) == ("", 0, None)
    assert to_decision(msgspec.structs.replace(entry, time=2**61), mine=True).time.year == 9999


def test_streams_are_listed_once_and_sorted_beside_appends_trims_and_a_failover(monkeypatch):
    names = ["z", "a%", "a_", "ab", "a\0b", "a\n", "é", "\uffff", "😀", *(f"{number:0200}" for number in range(40))]
    with LocalCluster("memory", settings={"page_bytes": 4096}) as nodes, nodes.connect(timeout=60) as client:
        assert list(client.streams()) == []
        for name in names:
            client.stream(name).append(1)
        pages = listing._pages  # noqa: SLF001

        def disturbed_pages(*arguments):
            rest = pages(*arguments)
            yield next(rest)
            client.append_to_streams({name: [2] for name in names})
            client.trim(client.end_revision())
            nodes.stop(nodes.leader())
            yield from rest

        with monkeypatch.context() as patch:
            patch.setattr(listing, "_pages", disturbed_pages)
            assert list(client.streams()) == [redpaxos.StreamInfo(name, 2) for name in sorted(names)]
        assert [each.name for each in client.streams("a%")] == ["a%"]

        async def list_with_asyncio():
            env = {"REDPAXOS_CLUSTER": nodes.name, "REDPAXOS_TIMEOUT": "1m"}
            async with redpaxos.asyncio.connect(transport=nodes.open_transport, env=env) as cluster:
                return [each.name async for each in cluster.streams("a_")]

        assert asyncio.run(list_with_asyncio()) == ["a_"]


def test_the_largest_limit_means_all(client):
    client.stream("a").append(1, 2)
    client.kv.put("key", "value")
    limit = sys.maxsize
    reads = client.log(limit=limit), client.log(prefix="a", limit=limit), client.stream("a").read(limit=limit)
    assert list(map(versions, reads)) == [[1, 2]] * 3
    assert len(client.kv.ls(limit=limit).items) == 1


@pytest.mark.parametrize("producer_id", ["orders", None])
def test_a_lookup_recognizes_the_id_of_a_producer(client, producer_id):
    with client.producer(id=producer_id) as producer:
        producer.send(1)
    assert repr(client.lookup(producer.id)).endswith("is_producer=True)")
    assert not client.lookup("other").is_producer
