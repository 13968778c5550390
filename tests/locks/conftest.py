"""A test that uses `connect` or `cluster` runs twice on a node in this process: with threads, and with asyncio."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import redpaxos.asyncio
from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.both_clients import Covered, Loop
from tests.locks.cable import Cable


@pytest.fixture(scope="module")
def hub():
    hub = MemoryHub()
    node = Node(
        NodeConfig("n1", "test", ("n1",)), MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1")
    )
    node.start()
    yield hub
    node.stop()


@pytest.fixture
def cable(hub):
    """Return the transport of `cluster`."""
    return Cable(hub)


@pytest.fixture
def threads():
    with ThreadPoolExecutor(8) as pool:
        yield pool


@pytest.fixture(params=["threads", "asyncio"])
def loop(request):
    """Return the event loop, or None for threads."""
    loop = Loop() if request.param == "asyncio" else None
    yield loop
    if loop is not None:
        loop.close()


@pytest.fixture
def connect(hub, loop, threads):
    """Return a function that makes a client.

    The clients are closed before the threads are joined, which ends every wait.
    """
    clients = []

    def connect(transport=None, **options):
        clients.append(client := Client(transport or MemoryTransport(hub), "test", **options))
        return client if loop is None else Covered(loop, redpaxos.asyncio.Client(client))

    yield connect
    for client in clients:
        client.close()
    threads.shutdown()


@pytest.fixture
def cluster(connect, cable):
    """Return a client of a cluster without keys."""
    client = connect(cable)
    client.kv.delete_prefix("")
    return client
