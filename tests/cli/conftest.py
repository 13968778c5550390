"""Fixtures for the command line: a clean environment, commands that run in this process, and nodes as real
processes.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from redpaxos.cli import cli
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.paxos.settings import Settings
from redpaxos.transport.open import open_transport
from tests.cli.command_line import CLUSTER, MEMBERS, NodeProcess, Redpaxos, StartNode
from tests.histories import Chronicle
from tests.integration.cluster import eventually
from tests.servers import RedisServer


@pytest.fixture(autouse=True)
def _no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the developer's own REDPAXOS_ variables."""
    for name in [name for name in os.environ if name.startswith("REDPAXOS_")]:
        monkeypatch.delenv(name)


@pytest.fixture
def redpaxos() -> Redpaxos:
    """Run the command line in this process: redpaxos("propose", "x", env={…}, input=…)."""

    def run(*arguments: str, **options: Any) -> Result:
        return CliRunner().invoke(cli, arguments, prog_name="redpaxos", **options)

    return run


@pytest.fixture(scope="module")
def chronicle() -> Iterator[Chronicle]:
    """Record the results that the commands of a module get, and check at the end that they are linearizable."""
    made = Chronicle()
    yield made
    assert made.contradictions() == []


@pytest.fixture(scope="module")
def cluster(
    redis_server: RedisServer, tmp_path_factory: pytest.TempPathFactory, chronicle: Chronicle
) -> Iterator[Redpaxos]:
    """Start three nodes in this process on a real server.

    Return the command line with their address; its results are recorded. The nodes hold no election, even if a busy
    machine stalls their leader.
    """

    def run(*arguments: str, env: dict[str, str] | None = None, **options: Any) -> Result:
        environment = {"REDPAXOS_CLUSTER": CLUSTER, "REDPAXOS_REDIS": redis_server.unix_url, **(env or {})}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("redpaxos.client.Client", chronicle.client)
            return CliRunner().invoke(cli, arguments, prog_name="redpaxos", env=environment, **options)

    with ExitStack() as running:
        for name in MEMBERS:
            config = NodeConfig(name, CLUSTER, MEMBERS, settings=Settings(election_timeout_seconds=10.0))
            node = Node(
                config, open_transport(redis_server.unix_url), disk_stores(tmp_path_factory.mktemp(name), config)
            )
            running.callback(node.stop)
            node.start()
        eventually(lambda: run("status").exit_code == 0, 60)
        yield run


@pytest.fixture
def start_node(redis_server: RedisServer, tmp_path: Path) -> Iterator[StartNode]:
    """Start nodes as processes, with disks of this test: start_node("n1", "--roles", "acceptor", cluster="other").

    They are forked, which is faster. With `is_fork=False` they start the way users start them.
    """
    started: list[NodeProcess] = []

    def start(
        name: str, *options: str, url: str = redis_server.unix_url, cluster: str = CLUSTER, is_fork: bool = True
    ) -> NodeProcess:
        started.append(NodeProcess(tmp_path, url, name, *options, cluster=cluster, is_fork=is_fork))
        return started[-1]

    yield start
    for node in started:
        node.process.kill()
        node.await_end()
