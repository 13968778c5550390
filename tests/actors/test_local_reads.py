"""A learner reads from its own node inside the process, so that each entry crosses its host's link once."""

import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing
from queue import SimpleQueue

import fakeredis
import pykka
import pytest

import redpaxos
from redpaxos import NotDoneError
from redpaxos.actors import Acceptor, Learner, Network, Proposer, memory_network, redis_network
from redpaxos.actors.cleanup import stopping_new_actors
from redpaxos.channels.names import CLIENT_PREFIX, Channels
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually
from tests.helpers.servers import RedisServer

VALUES = [f"order number {number}" for number in range(5)]
APPLICATION = """
import pykka
from redpaxos.actors import Learner

class Clerk(pykka.ThreadingActor):
    def on_receive(self, decision):
        print(decision.value, flush=True)

class Orders(Learner):
    def on_start(self):
        self.subscribe(Clerk.start())
"""


class Reader(pykka.ThreadingActor):
    def __init__(self, receive):
        super().__init__()
        self.on_receive = receive


class Broker:
    """A custom transport with only the three required methods. It publishes nothing while `outage` is set."""

    def __init__(self, hub, outage):
        self._endpoint = MemoryTransport(hub)
        self._outage = outage
        self.subscribe = self._endpoint.subscribe
        self.close = self._endpoint.close

    def publish(self, channel, payload):
        if self._outage.is_set():
            raise TransportDownError("the broker is down")
        self._endpoint.publish(channel, payload)


class Tap:
    """Records the internal frames that cross a network's transport."""

    def __init__(self, network, stack):
        self._frames = []
        transport = stack.enter_context(closing(network()))
        transport.subscribe(Channels(network.cluster).everything(), lambda *frame: self._frames.append(frame))

    def values_sent_by(self, sender):
        """Return how many copies of the values the senders with this prefix have published, to or as clients."""
        eventually(lambda: any(VALUES[-1].encode() in payload for _, payload in self._frames))
        sent = [
            payload
            for channel, payload in self._frames
            if CLIENT_PREFIX in channel and Channels.sender(channel).startswith(sender)
        ]
        return sum(value.encode() in payload for value in VALUES for payload in sent)


@pytest.fixture
def stack():
    with ExitStack() as stack, stopping_new_actors():
        yield stack


def custom_network(outage=None, **options):
    hub = MemoryHub()
    return Network(lambda: Broker(hub, outage or threading.Event()), **options)


def on_two_servers(stack):
    return redis_network(redis=[stack.enter_context(RedisServer()).url for _ in range(2)])


def start_log(network):
    Acceptor.start(network, 1, [1])
    return Proposer.start(network, 1, [1])


def subscribed(learner):
    seen = SimpleQueue()
    learner.subscribe(Reader.start(seen.put))
    return lambda: seen.get(timeout=SECONDS).value


def pass_values(proposer, receive):
    for value in VALUES:
        proposer.append(value, timeout=SECONDS)
        assert receive() == value


@pytest.mark.parametrize(
    "new_network",
    [
        pytest.param(lambda _: memory_network(), id="memory"),
        pytest.param(lambda _: custom_network(secret=b"s" * 32), id="custom and signed"),
        pytest.param(lambda _: redis_network(fakeredis.FakeRedis()), id="fakeredis", marks=pytest.mark.slow),
        pytest.param(on_two_servers, id="two servers", marks=[pytest.mark.slow, pytest.mark.server]),
    ],
)
def test_no_read_of_a_subscriber_crosses_the_transport(stack, tmp_path, new_network):
    network = new_network(stack)
    tap = Tap(network, stack)
    proposer = start_log(network)
    lasting = Learner.start(network, 1, [1])
    ephemeral = Learner.start(network, 2, [1], data_dir=tmp_path, ephemeral=True)
    pass_values(proposer, subscribed(lasting))
    receive = subscribed(ephemeral)
    assert [receive() for _ in VALUES] == VALUES
    proposer.propose("blue", timeout=SECONDS)
    assert receive() == lasting.value(timeout=SECONDS) == "blue"
    assert tap.values_sent_by("l1") == tap.values_sent_by("l2") == 0

    # Any other client still reaches the learner, and the tap counts that.
    with redpaxos.connect(transport=network, cluster=network.cluster, secret=network.secret or None) as client:
        assert [entry.value for entry in client.log(node="l1", timeout=SECONDS)] == VALUES
    eventually(lambda: tap.values_sent_by("l1") >= len(VALUES))


@pytest.mark.parametrize("call", ["append", "propose"])
def test_the_calls_of_a_proposer_stay_on_the_transport(stack, call):
    network = memory_network()
    tap = Tap(network, stack)
    getattr(start_log(network), call)(VALUES[-1], timeout=SECONDS)
    eventually(lambda: tap.values_sent_by(CLIENT_PREFIX))


def test_a_learner_that_is_cut_off_delivers_what_it_has_and_the_rest_after_it_reconnects(stack):
    network = memory_network()
    tap = Tap(network, stack)
    proposer = start_log(network)
    learner = Learner.start(network, 1, [1])
    pass_values(proposer, subscribed(learner))
    network.cut_off(learner)
    proposer.append("missed", timeout=SECONDS)
    receive = subscribed(learner)
    assert [receive() for _ in VALUES] == VALUES
    network.reconnect(learner)
    assert receive() == "missed"
    assert tap.values_sent_by("l1") == 0


def test_a_disconnected_learner_serves_nothing_because_it_may_have_missed_an_erasure(stack, monkeypatch):
    outage = threading.Event()
    network = custom_network(outage)
    proposer = start_log(network)
    learner = Learner.start(network, 1, [1])
    proposer.propose("secret")
    assert learner.value() == "secret"
    outage.set()
    monkeypatch.setattr("redpaxos.actors.local_reads.monotonic", lambda: time.monotonic() + 60)
    with pytest.raises(NotDoneError):
        learner.value(timeout=0.1)


def test_local_reads_at_the_start_of_an_outage_blame_no_acl(stack, monkeypatch, caplog):
    monkeypatch.setattr("redpaxos.actors.local_reads._CONNECTED_SECONDS", 3600)
    outage = threading.Event()
    network = custom_network(outage)
    proposer = start_log(network)
    learner = Learner.start(network, 1, [1])
    pass_values(proposer, subscribed(learner))
    outage.set()
    learner.report()  # After a report, the node checks again that it receives its own messages.
    monkeypatch.setattr("redpaxos.event_loop.incoming.loopback._LOOPBACK_MILLISECONDS", -1)
    for _ in range(4):
        receive = subscribed(learner)
        assert [receive() for _ in VALUES] == VALUES
    assert not learner.report()["is_mute"]
    assert "ACL" not in caplog.text


@pytest.mark.slow
def test_reads_stay_local_after_a_membership_change_has_restarted_the_node(stack, tmp_path, caplog):
    caplog.set_level("INFO", "redpaxos")
    network = memory_network(cluster="shop")
    tap = Tap(network, stack)
    acceptors = [Acceptor.start(network, number, [1, 2, 3]) for number in (1, 2, 3)]
    proposer = Proposer.start(network, 1, acceptors)
    receive = subscribed(Learner.start(network, 1, acceptors))
    pass_values(proposer, receive)
    acceptors[0].stop()
    Acceptor.start(network, 4, acceptors, data_dir=tmp_path, replaces=1)
    eventually(lambda: "node l1 restarts with members" in caplog.text)
    pass_values(proposer, receive)
    assert tap.values_sent_by("l1") == 0


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_no_read_of_a_subclass_under_actor_run_crosses_the_transport(stack, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    url = stack.enter_context(RedisServer()).url
    network = redis_network(url, cluster="shop")
    tap = Tap(network, stack)
    proposer = start_log(network)
    (tmp_path / "shop.py").write_text(APPLICATION)
    command = f"-m redpaxos actor run shop:Orders l1 --members a1 --cluster shop --redis {url}".split()
    process = stack.enter_context(subprocess.Popen([sys.executable, *command], cwd=tmp_path, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    assert b"is up" in process.stdout.readline()
    pass_values(proposer, lambda: process.stdout.readline().decode().strip())
    assert tap.values_sent_by("l1") == 0
