"""A cluster of real processes: Redis, and one process for each node or actor, as in production."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from redpaxos.cli.demo.redis_server import EmbeddedServer, end_child, start_child
from redpaxos.errors import RedpaxosError

CLUSTER = "demo"
NODES = ("n1", "n2", "n3")
# The cluster of `--actors`. ACTORS has the role of each name, and REPLICAS are those that keep the log.
ACCEPTORS = ("a1", "a2", "a3")
LEARNER = "l1"
REPLICAS = ("p1", "p2", LEARNER)
ACTORS = dict.fromkeys(ACCEPTORS, "acceptor") | {"p1": "proposer", "p2": "proposer", LEARNER: "learner"}
WORKER = "worker"
"""The client that runs the application's actor. A stage of actors starts it like one of them."""
CONSUMER = "printer"
WORKER_TTL_SECONDS = 120
"""A worker that is paused for longer may repeat entries, which would fail the demo on a busy machine."""
RECEIVED = "received "
"""Begins each line that the worker's actor prints."""
_STOP_SECONDS = 2.0
_HANDLER = "redpaxos.cli.demo.application:Receiver"


class DemoError(RedpaxosError):
    """A check of the demo has failed."""


class Stage(ExitStack):
    """Two servers and three nodes that are children of this process, and die with it.

    Exiting the `with` block stops everything and removes all files.
    """

    _members = NODES
    _server_count = 2

    def __init__(self) -> None:
        super().__init__()
        self._directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="redpaxos-demo-")))
        self._config = self._directory / "demo.toml"
        self._nodes: dict[str, subprocess.Popen[bytes]] = {}
        self._gateway_port = ""  # Empty while no gateway runs.

    def open(self) -> list[str]:
        """Start the servers, and write their addresses to the configuration file for nodes and users."""
        self._servers = [self.enter_context(EmbeddedServer()) for _ in range(self._server_count)]
        # The nodes stop first, because they need the servers for an orderly stop.
        self.callback(self._stop_nodes)
        self.servers = [server.url for server in self._servers]
        # The demo's own client uses the last server, which outlives kill_server().
        self.redis = self.enter_context(self._servers[-1].client())
        urls = json.dumps(self.servers, ensure_ascii=False)
        self._config.write_text(f'cluster = "{CLUSTER}"\nmembers = {json.dumps(self._members)}\nredis = {urls}\n')
        about = self.redis.info("server")
        version = (
            f"Valkey {about['valkey_version']}" if "valkey_version" in about else f"Redis {about['redis_version']}"
        )
        return [f"{version}, process {server.pid}" for server in self._servers]

    def kill_server(self) -> str:
        """Kill the first server, which the nodes prefer."""
        os.kill(self._servers[0].pid, signal.SIGKILL)
        return f"kill -9 {self._servers[0].pid}"

    def start(self, node: str) -> str:
        """Start a node as a process."""
        return self._start_logged(node, [*self._command(node), node, "--data-dir", str(self._directory / node)])

    def _start_logged(self, name: str, arguments: list[str]) -> str:
        with self._log(name).open("ab") as log:
            self._nodes[name] = self._start_redpaxos(arguments, output=log.fileno(), errors=log.fileno())
        return f"process {self._nodes[name].pid}"

    def _command(self, node: str) -> list[str]:
        return ["node", "run"]

    def kill(self, node: str) -> str:
        """Kill a node as the kernel does when memory runs out: the process cannot react."""
        process = self._nodes.pop(node)
        process.send_signal(signal.SIGKILL)
        process.wait()
        return f"kill -9 {process.pid}"

    def failure(self, node: str) -> str:
        """Return the node's last line of output if it has exited, or an empty string if it is running."""
        process = self._nodes.get(node)
        if process is not None and process.poll() is None:
            return ""
        return self._last_line(node)

    def printed(self, node: str) -> list[str]:
        """Return the complete lines of the process's output."""
        return self._log(node).read_text(errors="replace").split("\n")[:-1]

    def start_gateway(self) -> str:
        """Start `redpaxos gateway run` on a free loopback port. Return why that failed, or an empty string."""
        arguments = ["gateway", "run", "--listen", "127.0.0.1:0", "--output", "json"]
        with self._log("gateway").open("ab") as log:
            process = self._start_redpaxos(arguments, output=subprocess.PIPE, errors=log.fileno())
        self.callback(end_child, process, _STOP_SECONDS)
        assert process.stdout is not None
        announcement = self.enter_context(process.stdout).readline()
        if not announcement:
            return self._last_line("gateway")
        self._gateway_port = json.loads(announcement)["listen"].rpartition(":")[2]
        return ""

    def _start_redpaxos(self, arguments: list[str], *, output: int, errors: int) -> subprocess.Popen[bytes]:
        """Start a `redpaxos` subcommand that uses the demo's cluster."""
        # -P prevents modules in the user's directory from shadowing ours.
        command = [sys.executable, "-P", "-m", "redpaxos", *arguments, "--config", str(self._config)]
        # The user's own REDPAXOS_ variables are for other clusters.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
        return start_child(command, output, errors=errors, environment=environment)

    def _stop_nodes(self) -> None:
        for process in self._nodes.values():
            process.terminate()
        for process in self._nodes.values():
            end_child(process, _STOP_SECONDS)

    def invitation(self, program: str) -> list[tuple[str, str]]:
        """Return commands that follow the log, propose a value, take a lock and show the leader."""
        proposal = '\'{"value": "Hello, Paxos!"}\''
        propose = f"{program} propose 'Hello, Paxos!' --config {self._config}"
        # Where it can, the demo shows that a plain PUBLISH is enough to propose.
        if shutil.which("redis-cli"):
            propose = f"redis-cli -s {self._servers[-1].socket} PUBLISH redpaxos:{CLUSTER}:propose {proposal}"
        nodes = ", ".join(f"{process.pid} ({node})" for node, process in sorted(self._nodes.items()))
        commands = [
            (f"{program} log tail --config {self._config}", "print every value that is chosen"),
            (propose, "propose a value"),
        ]
        if self._gateway_port:
            lock = f"redis-cli -p {self._gateway_port} LOCK invoices me 30000"
            commands.append((lock, "take a lock for 30 s, as any Redis client can; the reply is the fencing token"))
        status = f"{program} status --config {self._config}"
        commands.append((status, f"show the leader; then kill -9 one of {nodes} and run it again"))
        return commands

    def _log(self, name: str) -> Path:
        return self._directory / f"{name}.log"

    def _last_line(self, name: str) -> str:
        lines = self._log(name).read_text(errors="replace").strip().splitlines()
        return lines[-1] if lines else "no output"


class ActorStage(Stage):
    """One server, a `redpaxos actor run` for each of six actors, and a `redpaxos consumer run`."""

    _members = ACCEPTORS
    _server_count = 1

    def _command(self, node: str) -> list[str]:
        return ["actor", "run", ACTORS[node]]

    def start(self, node: str) -> str:
        """Start an actor or the worker as a process."""
        if node != WORKER:
            return super().start(node)
        arguments = ["consumer", "run", CONSUMER, "--handler", _HANDLER, "--ttl", str(WORKER_TTL_SECONDS)]
        process = self._start_logged(WORKER, arguments)
        # The worker stops before the actors, which must store its position.
        self.callback(end_child, self._nodes[WORKER], _STOP_SECONDS)
        return f"redpaxos consumer run --handler, {process}"
