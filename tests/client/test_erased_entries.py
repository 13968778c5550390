"""What programs see of erased entries."""

import copy
import logging
import pickle
import queue

import msgspec
import pykka
import pytest

from redpaxos import ErasedError, IdUsedError, RejectedError
from redpaxos.actors import Acceptor, Learner, Proposer, memory_network
from redpaxos.client import Client
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually


@pytest.fixture
def client():
    with LocalCluster("memory", members=["n1"]) as nodes:
        yield nodes.connect(timeout=60)


def shown(entries):
    return ["erased" if entry.is_erased else entry.value for entry in entries]


def test_a_stream_loses_only_its_values(client):
    ann = client.stream("ann")
    client.append_to_streams({"ann": [1, 2, 3], "anna": [None]})
    client.trim(2)
    assert (ann.erase(before=1), ann.erase(before=3), ann.erase(), ann.erase()) == (0, 1, 1, 0)
    assert client.stream("unknown").erase() == 0
    ann.append("<erased>", if_version=3)
    assert shown(client.log(2)) == ["erased", "erased", None, "<erased>"]
    assert shown(client.entries(2)) == ["erased", "erased", b"null", b'"<erased>"']


def test_bad_input_erases_nothing(client):
    entries = client.stream("ann").append("secret")
    for revisions in (1, "1", b"\1", None, [True], [1.0], [1, 0], [1, 2], entries, range(1, 10**12)):
        with pytest.raises(RejectedError) as refusal:
            client.erase(revisions)
        assert "secret" not in str(refusal.value)
    for before in (0, -1, 3, "2", False):
        with pytest.raises(RejectedError):
            client.stream("ann").erase(before=before)
    assert shown(client.log()) == ["secret"]


def test_more_revisions_than_fit_in_one_erasure(client):
    for _ in range(11):
        client.propose_many([0] * 1000)
    client.erase(range(10_999, 1, -1))
    assert [entry.revision for entry in client.log() if not entry.is_erased] == [1, 11_000]


def test_no_copy_of_an_erased_entry_has_a_value(client):
    (original,) = client.stream("ann").append("secret", id="a")
    client.erase([1])
    (entry,) = client.log()
    for each in (entry, copy.copy(entry), copy.deepcopy(entry), pickle.loads(pickle.dumps(entry))):  # noqa: S301
        assert (each.is_erased, each.id, each.stream, each.version, each.time) == (True, "a", "ann", 1, original.time)
        assert {each} == {entry} != {original}
        assert "value=<erased>" in repr(each)
        with pytest.raises(ErasedError, match="revision 1"):
            _ = each.value
    assert msgspec.structs.replace(entry, id="b").is_erased
    for form in (entry, msgspec.structs.asdict(entry)):
        with pytest.raises(TypeError):
            msgspec.json.encode(form)


def test_a_retry_is_told_that_the_value_is_erased(client):
    client.propose(1, id="single")
    client.propose_many([2, 3], id="batch")
    client.erase([1, 3])
    with pytest.raises(IdUsedError, match="erased") as refusal:
        client.propose(1, id="single")
    assert refusal.value.decision == next(client.log())
    with pytest.raises(IdUsedError, match="erased"):
        client.propose_many([2, 3], id="batch")
    assert client.end_revision() == 4


def test_a_producer_resumes_after_erased_values(client):
    with client.producer(id="p") as producer:
        producer.send(1)
    client.erase([1])
    with pytest.raises(IdUsedError, match="erased value number 1"), client.producer(id="p") as producer:
        producer.send(1)
    with client.producer(id="p") as producer:
        assert producer.resume() == 1
        producer.send(2)
    assert shown(client.log()) == ["erased", 2]


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"batch": 2},
        {"concurrency": 3},
        {"batch": 5, "concurrency": 2},
        {"time_limit": 60, "fail_fast": True},
        {"prefix": "a", "from_revision": 2},
    ],
)
@pytest.mark.slow
def test_a_consumer_passes_whole_pages_of_erased_entries(client, options):
    ann = client.stream("ann")
    ann.append(*[0] * 1000)
    ann.append(1, 0, 2, 0)
    client.erase([*range(1, 1001), 1002, 1004])
    seen = []
    consumer = client.consumer("c", ttl=60)
    consumer.run(seen.extend if "batch" in options else seen.append, follow=False, **options)
    assert (shown(seen), consumer.status().lag) == ([1, 2], 0)


@pytest.mark.parametrize("options", [{}, {"retry_parked": None}, {"concurrency": 2}])
def test_a_stream_that_is_parked_at_an_erased_entry_continues(client, options):
    client.stream("ann").append(0, 1)
    consumer = client.consumer("c", ttl=60)
    consumer.run(lambda entry: 1 / entry.value, follow=False, attempts=1)
    assert consumer.status().parked
    client.erase([1])
    seen = []
    consumer.run(seen.append, follow=False, **options)
    assert shown(seen) == [1]
    assert not consumer.status().parked


class Collector(pykka.ThreadingActor):
    def __init__(self, entries):
        super().__init__()
        self.on_receive = entries.put


def test_the_subscriber_of_a_new_learner_gets_no_erased_value():
    network = memory_network(cluster="erasing")
    entries = queue.SimpleQueue()
    with Acceptor.start(network, 1, [1]), Proposer.start(network, 1, [1]), Client(network(), "erasing") as client:
        client.propose_many(["secret", "kept"], timeout=60)
        client.erase([1], timeout=60)
        collector = Collector.start(entries)
        try:
            with Learner.start(network, 1, [1]) as learner:
                learner.subscribe(collector)
                assert shown(entries.get(timeout=60) for _ in range(2)) == ["erased", "kept"]
        finally:
            collector.stop()


@pytest.mark.slow
def test_each_node_logs_the_erasure_even_if_it_was_down(caplog):
    caplog.set_level(logging.INFO, "redpaxos")
    with LocalCluster("memory") as nodes:
        client = nodes.connect(timeout=60)
        client.propose_many(["secret", "kept"])
        nodes.stop("n3")
        client.erase([1])
        nodes.start("n3")
        eventually(lambda: all(f"n{number} proposer log: erases revision 1" in caplog.text for number in (1, 2, 3)))
        assert '"secret"' not in caplog.text
        assert shown(client.log(node="n3")) == ["erased", "kept"]
