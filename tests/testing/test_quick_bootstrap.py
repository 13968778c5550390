"""A private cluster skips the waits of a bootstrap, and any other keeps them."""

from types import SimpleNamespace

import fakeredis
import pytest

from redpaxos.actors import Acceptor, Learner, Network, Proposer, memory_network
from redpaxos.node import NodeConfig, quick_bootstrap
from redpaxos.node.node import expire_timer
from redpaxos.paxos.election.candidate import FIRST_ELECTION, Candidate
from redpaxos.paxos.membership import admission
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.messages.local import HEARTBEAT, Begin
from redpaxos.protocol.settings import Settings
from redpaxos.testing import LocalCluster
from redpaxos.transport.open import open_transport


@pytest.fixture
def endless_waits(monkeypatch):
    """Make both waits last longer than any test."""
    handle = Candidate.handle

    def handle_without_first_timer(candidate, source, message):
        return NOTHING if isinstance(message, Begin) else handle(candidate, source, message)

    monkeypatch.setattr(Candidate, "handle", handle_without_first_timer)
    monkeypatch.setattr(admission, "_LISTEN_HEARTBEATS", 1e6)
    monkeypatch.setattr(admission, "_LONGEST_LISTEN_SECONDS", 3600)


@pytest.fixture
def skipped(monkeypatch):
    """Return a list of the timers that have expired early."""
    timers = []

    def expire(node, timer):
        timers.append(timer)
        expire_timer(node, timer)

    monkeypatch.setattr(quick_bootstrap, "expire_timer", expire)
    return timers


def test_the_clusters_of_nodes_wait_for_neither_timer(endless_waits, redpaxos_cluster, redpaxos_nodes):
    assert redpaxos_cluster.propose("blue", timeout=30).revision == 1
    assert redpaxos_nodes.connect().propose("blue", timeout=30).revision == 1


@pytest.mark.parametrize("first_call", ["leader", "append", "chosen"])
def test_actors_wait_for_neither_timer(endless_waits, redpaxos_network, first_call):
    network = redpaxos_network
    acceptors = [Acceptor.start(network, n, [1, 2, 3]) for n in (1, 2, 3)]
    network.cut_off(Proposer.start(network, 2, acceptors, priority=9))
    proposer = Proposer.start(network, 1, acceptors)
    if first_call == "leader":
        assert network.leader() == "p1"
    elif first_call == "append":
        assert proposer.append("blue", timeout=30).revision == 1
    else:
        fakeredis.FakeRedis(server=network.server).publish(f"redpaxos:{network.cluster}:propose", '{"value": 1}')
        assert network.chosen()["revision"] == 1


def test_the_acceptors_learn_the_clusters_id_without_waiting_for_a_heartbeat(monkeypatch, skipped, redpaxos_network):
    monkeypatch.setattr("redpaxos.actors.network._STATUS_SECONDS", 20)
    settings = Settings(heartbeat_seconds=60, retry_seconds=60, election_timeout_seconds=600)
    acceptors = [Acceptor.start(redpaxos_network, n, [1, 2, 3], settings=settings) for n in (1, 2, 3)]
    Proposer.start(redpaxos_network, 1, acceptors, settings=settings)
    assert redpaxos_network.leader() == "p1"
    reports = redpaxos_network._connected_reports()  # noqa: SLF001
    assert [bool(report["cluster_id"]) for report in reports] == [True] * 4
    assert skipped.count(HEARTBEAT) <= 1


def test_a_cluster_that_may_exist_already_keeps_its_waits(skipped, redpaxos_network):
    Acceptor.start(memory_network(cluster="shop"), 1, [1, 2])
    Acceptor.start(Network(redpaxos_network.connect, redpaxos_network.cluster), 1, [1, 2, 3])
    Learner.start(redpaxos_network, 1, [1, 2, 3])
    Acceptor.start(redpaxos_network, 2, [1, 2, 3])
    LocalCluster(fakeredis.FakeRedis(server=redpaxos_network.server), members=["n1"]).close()
    assert skipped == []


def test_the_election_begins_once_and_only_with_all_acceptors(skipped, redpaxos_network):
    Proposer.start(redpaxos_network, 1, [1])
    redpaxos_network.publish({"value": 1})
    assert skipped == []
    Acceptor.start(redpaxos_network, 1, [1])
    for value in (2, 3):
        redpaxos_network.publish({"value": value})
    assert skipped == [FIRST_ELECTION]


@pytest.mark.parametrize(
    ("first", "second", "candidates"),
    [
        ({}, {}, {"p1", "p2"}),
        ({}, {"priority": 2}, {"p2"}),
        ({"priority": 0}, {"roles": ("learner",)}, set()),
        ({"settings": Settings(election_jitter_seconds=60)}, {}, {"p2"}),
    ],
)
def test_the_first_candidate_is_random_among_those_that_should_lead(monkeypatch, first, second, candidates):
    chosen = set()
    monkeypatch.setattr(quick_bootstrap, "expire_timer", lambda node, timer: chosen.add(node.config.name))
    configs = NodeConfig("p1", "test", ("a1",), **first), NodeConfig("p2", "test", ("a1",), **second)
    for _ in range(100):
        quick_bootstrap.begin_election([SimpleNamespace(config=config) for config in configs])
    assert chosen == candidates


@pytest.mark.parametrize("is_on", [True, False])
def test_closing_a_fakeredis_transport_does_not_wait_for_its_read(monkeypatch, is_on):
    """A server that is switched off cannot wake the reader, but must not make close() fail."""
    if is_on:
        monkeypatch.setattr("redpaxos.transport.redis.fake._READ_SECONDS", 3600)
    server = fakeredis.FakeServer()
    client = fakeredis.FakeRedis(server=server)
    transport = open_transport(client)
    transport.subscribe("news", lambda channel, payload: None)
    server.connected = is_on
    transport.close()
    server.connected = True
    assert client.publish("news", "late") == 0
