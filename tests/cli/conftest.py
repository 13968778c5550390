"""Fixtures for the command line: a clean environment, commands that run in this process, and nodes as real
processes.
"""

import json
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import IO, Any

import pytest
from click.testing import CliRunner, Result

from redpaxos.cli import cli
from redpaxos.cli.demo.redis_server import start_child
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.paxos.settings import Settings
from redpaxos.transport.open import open_transport
from tests.forks import Fork
from tests.histories import Chronicle
from tests.integration.cluster import eventually
from tests.servers import RedisServer

CLUSTER = "cli"
MEMBERS = ("n1", "n2", "n3")
DEADLINE_SECONDS = 20.0

Redpaxos = Callable[..., Result]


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


class Output:
    """Reads one of a process's output streams as data arrives."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe = pipe
        self._written = bytearray()
        self._has_ended = False
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def read_text(self) -> str:
        """Return everything that the process has written so far."""
        with self._changed:
            return self._written.decode()

    def await_text(self, text: str) -> None:
        """Wait until the process has written this text. Fail if it exits first, or on a timeout."""
        with self._changed:
            self._changed.wait_for(lambda: self._has_ended or text in self.read_text(), DEADLINE_SECONDS)
            assert text in self.read_text(), f"{text!r} was not written: {self.read_text()}"

    def await_end(self) -> None:
        """Wait until every process has closed this output."""
        self._thread.join(DEADLINE_SECONDS)
        self._pipe.close()

    def _read(self) -> None:
        while part := os.read(self._pipe.fileno(), 65536):
            self._add(part)
        self._add(b"")

    def _add(self, part: bytes) -> None:
        with self._changed:
            self._written += part
            self._has_ended = not part
            self._changed.notify_all()


class NodeProcess:
    """`redpaxos node run` as a process, and its output."""

    def __init__(self, directory: Path, url: str, name: str, *options: str, cluster: str, is_fork: bool) -> None:
        command = ["node", "run", name, "--cluster", cluster, "--redis", url]
        if "--members" not in options:
            command += ["--members", ",".join(MEMBERS)]
        if "--data-dir" not in options:
            command += ["--data-dir", str(directory / name)]
        command += options
        start = (
            partial(Fork, command) if is_fork else partial(start_child, [sys.executable, "-m", "redpaxos", *command])
        )
        (out, to_out), (log, to_log) = os.pipe(), os.pipe()
        self.process = start(to_out, errors=to_log)
        os.close(to_out)
        os.close(to_log)
        self.out, self.log = Output(os.fdopen(out, "rb")), Output(os.fdopen(log, "rb"))

    def await_ready(self) -> None:
        """Wait until the node reports that it is up."""
        self.out.await_text("up")

    def await_end(self) -> int:
        """Wait until the process ends, and return its exit code."""
        code = self.process.wait(DEADLINE_SECONDS)
        self.out.await_end()
        self.log.await_end()
        return code

    def end(self, how: signal.Signals) -> int:
        """Send this signal, and return the exit code."""
        self.process.send_signal(how)
        return self.await_end()

    @property
    def last_line(self) -> str:
        """Return the last line on standard error."""
        return self.log.read_text().strip().splitlines()[-1]


StartNode = Callable[..., NodeProcess]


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


def lines_of(result: Result) -> list[dict[str, Any]]:
    """Return the JSON objects that a command printed, one per line.

    Long numbers are truncated, since Python refuses to convert them.
    """
    return [json.loads(line, parse_int=lambda digits: int(digits[:4000])) for line in result.stdout.splitlines()]


def said(result: Result) -> str:
    """Return the only line that a command wrote to standard error."""
    lines = result.stderr.splitlines()
    assert len(lines) == 1, result.stderr
    assert lines[0].startswith("redpaxos: ")
    return lines[0]
