"""Real nodes work over a Redis that has no patterns, few connections, or high latency."""

import threading

import pytest

from redpaxos.admin.doctor import examine
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]


def test_a_cluster_without_patterns_survives_its_leader_and_says_once_what_it_lacks(tmp_path, chronicle):
    with (
        RedisServer("--rename-command", "PSUBSCRIBE", "") as server,
        Cluster(server, tmp_path / "cluster", connect=chronicle.connect) as cluster,
        cluster.client() as client,
    ):
        leader = cluster.start_and_settle(client)
        client.kv.put("shop", "open", timeout=20)
        cluster.kill(leader)
        assert client.kv.get("shop", timeout=20).value == b"open"
        assert [cluster.log(node).read_text().count("does not support PSUBSCRIBE") for node in cluster.members] == [
            1,
            1,
            1,
        ]


@pytest.mark.slow
@pytest.mark.parametrize("rights", ["+@all", "+client|reply +publish +subscribe +psubscribe"])
def test_a_node_holds_the_four_connections_that_doctor_counts(server, tmp_path, rights):
    def count():
        return server.cli("INFO", "clients")["connected_clients"] - 1

    (finding,) = [each for each in examine(find_addresses(server.url)[0], "", "") if each.check == "connections"]
    assert "three nodes need 12, and each client 2" in finding.text
    assert "six actors need 30" in finding.text
    server.cli("ACL", "SETUSER", "n1", "on", ">secret", "allchannels", *rights.split())
    url = server.url.replace("://", "://n1:secret@")
    config = NodeConfig("n1", "test", ("n1",))
    with Node(config, lambda: open_transport(url), disk_stores(tmp_path, config)) as node:
        eventually(lambda: node.is_ready)
        client = node._borrow_client()  # noqa: SLF001 - the monitor would take five seconds to.
        eventually(lambda: len(list(client.reports())) == 2)
        eventually(lambda: count() == 4)
        with node.connect():
            eventually(lambda: count() == 6)
    eventually(lambda: count() == 0)
    assert server.cli("ACL", "LOG") == []


@pytest.mark.prove
@pytest.mark.parametrize("round_trip_seconds", [0.002, 0.02, 0.08])
def test_a_cluster_keeps_its_leader_over_a_distant_server(server, tmp_path, chronicle, round_trip_seconds):
    with (
        Proxy(server) as proxy,
        Cluster(server, tmp_path / "cluster", url=proxy.url, connect=chronicle.connect) as cluster,
    ):
        proxy.slow_down(round_trip_seconds / 2, round_trip_seconds / 2)
        with cluster.client() as client:
            leader = cluster.start_and_settle(client)
            for number in range(20):
                client.kv.put("count", str(number), timeout=20)
                threading.Event().wait(0.5)  # The length of the quiet time is what is tested.
                assert cluster.leader(client) == leader
