"""Offer pytest fixtures to test programs that use redpaxos.

Load them like this::

    pytest_plugins = ["redpaxos.simulation.pytest_plugin"]      # in conftest.py

`redpaxos_cluster` is for programs that use a cluster. `simulate` is for your own state machines. docs/state-machines.md shows it.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.simulation.runs.trials import Simulate
from redpaxos.transport.memory import MemoryHub, MemoryTransport


@pytest.fixture
def redpaxos_cluster() -> Iterator[Client]:
    """Yield a client, as from `redpaxos.connect`, of a cluster with one node in this process. It needs no Redis and no disk.

    Name it as an argument of a test::

        def test_a_key_is_kept(redpaxos_cluster):
            redpaxos_cluster.kv.put("colour", "blue")
            assert redpaxos_cluster.kv.get("colour").value == b"blue"
    """
    hub = MemoryHub()
    node = Node(NodeConfig("n1", "test", ("n1",)), MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1"))
    node.start()
    try:
        with Client(MemoryTransport(hub), "test") as client:
            yield client
    finally:
        node.stop()


@pytest.fixture
def simulate(tmp_path: Path) -> Simulate:
    """Replicate a state machine in simulated clusters under faults.

    The fixture is a `Simulate`::

        def test_the_counter_survives_faults(simulate):
            simulate(Counter, calls=[b"add"], questions=[b"total"])
    """
    return Simulate(tmp_path)
