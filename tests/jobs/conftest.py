"""Fixtures for the tests of jobs and schedulers."""

import pytest

from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.transport.memory import MemoryHub, MemoryTransport


@pytest.fixture(scope="module")
def hub():
    """Run one node in memory for all tests of a module, because its election takes longer than most tests."""
    hub = MemoryHub()
    node = Node(NodeConfig("n1", "test", ("n1",)), MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1"))
    node.start()
    yield hub
    node.stop()


@pytest.fixture
def client(hub):
    """Return a client of a cluster without keys."""
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield client
