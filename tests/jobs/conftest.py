"""Fixtures for the tests of jobs and schedulers."""

from contextlib import closing

import pytest

from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.paxos.machines.kv.messages import SetQuota
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.integration.cluster import Cluster
from tests.jobs.fleet import Fleet
from tests.servers import RedisServer


@pytest.fixture(scope="module")
def hub():
    """Run one node in memory for all tests of a module, because its election takes longer than most tests."""
    hub = MemoryHub()
    node = Node(
        NodeConfig("n1", "test", ("n1",)), MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1")
    )
    node.start()
    yield hub
    node.stop()


@pytest.fixture
def client(hub):
    """Return a client of a cluster without keys."""
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield client


@pytest.fixture
def fleet(tmp_path, seed):
    """Return a fleet without hosts, on three real nodes of its own. The test has the parameter `seed`."""
    with (
        RedisServer() as server,
        Cluster(server, tmp_path) as cluster,
        closing(Fleet(cluster, tmp_path, seed)) as fleet,
    ):
        with cluster.client() as client:
            cluster.start_and_settle(client)
        yield fleet


@pytest.fixture
def exceed_quota(client):
    """Return a function that puts the cluster above its quota until the test ends."""
    yield lambda: client.kv.call(SetQuota(1), 30)
    client.kv.call(SetQuota(0), 30)
