"""Real nodes work over a Redis that has no patterns, few connections, or high latency."""

import threading

import pytest

from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport
from tests.integration.cluster import Cluster, eventually
from tests.proxy import Proxy
from tests.servers import RedisServer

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


@pytest.mark.parametrize(("limit", "node_count"), [(1000, 5), (50, 4)])
def test_a_node_holds_five_connections_or_four_on_a_small_server(server, tmp_path, limit, node_count):
    def count():
        return server.cli("INFO", "clients")["connected_clients"] - 1

    server.cli("CONFIG", "SET", "maxclients", limit)
    config = NodeConfig("n1", "test", ("n1",))
    with Node(config, lambda: open_transport(server.url), disk_stores(tmp_path, config)) as node:
        eventually(lambda: node.is_ready)
        client = node._borrow_client()  # noqa: SLF001 - the monitor would take five seconds to.
        eventually(lambda: len(list(client.reports())) == 2)
        eventually(lambda: count() == node_count)
        with node.connect():
            eventually(lambda: count() == node_count + 2)
    eventually(lambda: count() == 0)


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
