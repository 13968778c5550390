"""Provide pytest fixtures for testing programs that use redpaxos.

pytest loads them when redpaxos is installed. If you have turned off the automatic loading of plugins, add::

    pytest_plugins = ["redpaxos.simulation.pytest_plugin"]      # in conftest.py

`redpaxos_cluster` is a client of one node, and `redpaxos_nodes` a whole cluster; docs/testing-your-program.md shows
both. `simulate` is for custom state machines; docs/state-machines.md shows it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

# Every run of pytest imports this module, so each fixture imports what it needs only when a test uses it.
if TYPE_CHECKING:
    from redpaxos.client import Client
    from redpaxos.simulation.runs.trials import Simulate
    from redpaxos.testing import LocalCluster

# These get `redpaxos_settings` through the hooks below. As an argument it would break each conftest.py that imports
# only the fixtures it uses, without loading the plugin.
_CLUSTER_FIXTURES = frozenset(("redpaxos_cluster", "redpaxos_nodes"))
_settings: ContextVar[Any] = ContextVar("settings", default=None)


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Let a test with a cluster parametrize `redpaxos_settings` without naming it as an argument."""
    names = metafunc.fixturenames
    if _CLUSTER_FIXTURES.intersection(names) and "redpaxos_settings" not in names:
        names.append("redpaxos_settings")


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> Iterator[None]:
    """Provide `redpaxos_settings` while a cluster's fixture starts."""
    is_cluster = fixturedef.argname in _CLUSTER_FIXTURES and fixturedef.func.__module__ == __name__
    token = _settings.set(request.getfixturevalue("redpaxos_settings") if is_cluster else None)
    yield
    _settings.reset(token)


@pytest.fixture
def redpaxos_cluster() -> Iterator[Client]:
    """Yield a client of a single-node, in-process cluster, like the one `redpaxos.connect` returns.

    It needs no Redis and no disk.

    Request it as a test argument::

        def test_a_key_is_kept(redpaxos_cluster):
            redpaxos_cluster.kv.put("colour", "blue")
            assert redpaxos_cluster.kv.get("colour").value == b"blue"
    """
    from redpaxos.actors.storage.memory import MemoryStorage
    from redpaxos.client import Client
    from redpaxos.node import Node, NodeConfig
    from redpaxos.paxos.settings import Settings
    from redpaxos.testing.cluster import changed_settings
    from redpaxos.transport.memory import MemoryHub, MemoryTransport

    hub = MemoryHub()
    config = NodeConfig("n1", "test", ("n1",), settings=changed_settings(Settings(), _settings.get()))
    node = Node(config, MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1"))
    node.start()
    try:
        with Client(MemoryTransport(hub), "test") as client:
            yield client
    finally:
        node.stop()


@pytest.fixture
def redpaxos_nodes(redpaxos_transport: Any, redpaxos_machines: Any) -> Iterator[LocalCluster]:
    """Yield three in-process nodes that the test can stop, start and isolate.

    The fixture is a `LocalCluster`::

        def test_a_value_is_chosen_without_the_first_leader(redpaxos_nodes):
            redpaxos_nodes.stop(redpaxos_nodes.leader())
            assert redpaxos_nodes.connect().propose("blue").revision == 1
    """
    from redpaxos.testing import LocalCluster

    with LocalCluster(redpaxos_transport, machines=redpaxos_machines, settings=_settings.get()) as nodes:
        yield nodes


@pytest.fixture
def redpaxos_transport() -> Any:
    """Return the transport of `redpaxos_nodes`; the default is fakeredis.

    Override the fixture, or parametrize it::

        @pytest.mark.parametrize(
            "redpaxos_transport",
            ["fakeredis", "memory", "redis://localhost:6379"],
        )
        def test_everywhere(redpaxos_nodes): ...
    """
    return "fakeredis"


@pytest.fixture
def redpaxos_machines() -> Any:
    """Return the custom state machines of `redpaxos_nodes`; the default is none.

    Override the fixture, or parametrize it::

        @pytest.mark.parametrize("redpaxos_machines", [{"votes": Votes}])
        def test_votes(redpaxos_nodes): ...
    """
    return {}


@pytest.fixture
def redpaxos_settings() -> Any:
    """Return the settings that `redpaxos_nodes` and `redpaxos_cluster` change; the default is none.

    Override the fixture, or parametrize it::

        @pytest.mark.parametrize("redpaxos_settings", [{"kept_entry_count": 3}])
        def test_a_trimmed_log(redpaxos_nodes): ...
    """
    return {}


@pytest.fixture
def simulate(tmp_path: Path) -> Simulate:
    """Replicate a state machine in simulated clusters under faults.

    The fixture is a `Simulate`::

        def test_the_counter_survives_faults(simulate):
            simulate(Counter, calls=[b"add"], questions=[b"total"])
    """
    from redpaxos.simulation.runs.trials import Simulate

    return Simulate(tmp_path)
