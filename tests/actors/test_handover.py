"""A proposer that has just returned takes over, while a publisher sends one value again and again without an id."""

import threading
import time
from contextlib import ExitStack, closing

import fakeredis
import pykka
import pytest

import redpaxos
from redpaxos.actors import Accept, Acceptor, Proposer, memory_network, redis_network
from redpaxos.node.node import retire
from redpaxos.transport.bookmarks import bookmark_channel
from tests.helpers.inbox import Inbox, wait_until
from tests.helpers.servers import RedisServer, free_port

pytestmark = pytest.mark.slow

SECONDS = 60
MISSED_COUNT = 50
SETTINGS = {"election_timeout_seconds": 3, "request_timeout_seconds": 20, "window_slots": 1}


class SlowDisk(Acceptor):
    """Keeps some proposals waiting at the leader at all times."""

    def on_receive(self, message):
        if isinstance(message, Accept):
            time.sleep(0.03)
        return super().on_receive(message)


@pytest.fixture(params=["memory", "fakeredis", pytest.param("redis", marks=pytest.mark.server)])
def network(request):
    if request.param == "memory":
        yield memory_network()
    elif request.param == "fakeredis":
        yield redis_network(fakeredis.FakeRedis())
    else:
        yield redis_network(request.getfixturevalue("redis_server").url)
    pykka.ActorRegistry.stop_all()


@pytest.mark.parametrize("cause", ["transfer", "stop"])
def test_a_planned_handover_commits_each_equal_value_once(network, cause):
    SlowDisk.start(network, "a1", ["a1"], settings=SETTINGS)
    proposers = {name: Proposer.start(network, name, ["a1"], settings=SETTINGS) for name in ("p1", "p2")}
    leader = network.leader(timeout=SECONDS)
    (successor,) = set(proposers) - {leader}
    endpoint = network()
    sent = []
    is_done = threading.Event()

    def publish(value):
        endpoint.publish(f"redpaxos:{network.cluster}:propose", b'{"value": "%b"}' % value)
        sent.append(value)

    def keep_publishing():
        while not is_done.wait(0.002):
            publish(b"tick")

    publisher = threading.Thread(target=keep_publishing)
    with redpaxos.connect(transport=network, cluster=network.cluster, timeout=SECONDS) as client:
        network.cut_off(successor)
        publisher.start()
        try:
            wait_until(lambda: client.end_revision() > MISSED_COUNT, "the successor has missed proposals", SECONDS)
            network.reconnect(successor)
            if cause == "transfer":
                client.transfer_lead(successor)
            else:
                # As `redpaxos actor run` does on SIGTERM.
                retire(proposers[leader]._paxos_runtime._node)  # noqa: SLF001
                proposers[leader].stop()
            assert network.leader(timeout=SECONDS) == successor
        finally:
            is_done.set()
            publisher.join()
        publish(b"last")
        endpoint.close()
        wait_until(lambda: "last" in [each.value for each in client.log()], "all are committed", SECONDS)
        assert len(list(client.log())) == len(sent)


@pytest.mark.server
@pytest.mark.parametrize(("mode", "has_bookmark"), [("no", True), ("yes", False)])
def test_no_bookmark_is_trusted_on_a_redis_cluster_whose_nodes_each_have_their_own_order(mode, has_bookmark):
    with ExitStack() as stack:
        server = stack.enter_context(RedisServer("--cluster-enabled", mode, "--cluster-port", str(free_port())))
        network = redis_network(server.url)
        stack.callback(pykka.ActorRegistry.stop_all)
        Acceptor.start(network, "a1", ["a1"])
        for name in ("p1", "p2"):
            Proposer.start(network, name, ["a1"])
        (successor,) = {"p1", "p2"} - {network.leader(timeout=SECONDS)}
        client = stack.enter_context(redpaxos.connect(transport=network, cluster=network.cluster, timeout=SECONDS))
        endpoint = stack.enter_context(closing(network()))
        proposals = f"redpaxos:{network.cluster}:propose"
        bookmarks = Inbox()
        endpoint.subscribe(bookmark_channel(proposals), bookmarks.deliver)
        endpoint.publish(proposals, b'{"value": "tick"}')
        wait_until(lambda: list(client.log()), "the proposal is committed", SECONDS)
        client.transfer_lead(successor)
        endpoint.publish(bookmark_channel(proposals), b"end")
        deliveries = bookmarks.wait_until(lambda seen: (bookmark_channel(proposals), b"end") in seen)
        assert (len(deliveries) > 1, len(list(client.log()))) == (has_bookmark, 1)
