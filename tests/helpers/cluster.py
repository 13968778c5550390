"""Real nodes for tests and benchmarks: processes started from the CLI, with their own disks and a real server.

A cluster has one of two layouts. With NODES, each member is a `redpaxos node run` with all roles. With ACTORS, each
process is a `redpaxos actor run`: the members are acceptors, p1 and p2 are proposers, and l1 is a learner.

A new cluster's first leader is often deposed within milliseconds. The cluster is *settled* once every acceptor may
vote, and every replica follows the same leader.
"""

import os
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Sequence, Sized
from functools import partial
from pathlib import Path
from typing import Protocol

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.cli.demo.redis_server import start_child
from redpaxos.client import Client
from redpaxos.decisions import Decision
from redpaxos.errors import RedpaxosError
from redpaxos.node.mounts import LASTING_MARK, why_not_lasting
from tests.helpers.forks import Fork
from tests.helpers.releases import Release
from tests.helpers.servers import RedisServer, freeze

DEADLINE_SECONDS = 60.0
"""Only a failing test waits this long."""
MEMBERS = ("n1", "n2", "n3")
NODES = "nodes"
ACTORS = "actors"
LAYOUTS = (NODES, ACTORS)
_ALL_ROLES = "acceptor,proposer,learner"
_PAUSE = threading.Event()


class Connect(Protocol):
    """The type of redpaxos.connect() and its replacements."""

    def __call__(self, url: str, *, cluster: str) -> Client: ...


def roles_in(layout: str, members: Iterable[str]) -> dict[str, str]:
    """Return the roles of each process of a layout, by name."""
    if layout == NODES:
        return dict.fromkeys(members, _ALL_ROLES)
    return dict.fromkeys(members, "acceptor") | {"p1": "proposer", "p2": "proposer", "l1": "learner"}


class Cluster:
    """The nodes of a cluster. Those that are still running on exit are killed."""

    def __init__(
        self,
        server: RedisServer,
        directory: Path,
        members: Iterable[str] = MEMBERS,
        name: str = "test",
        *,
        url: str = "",
        inside: Callable[[str], Sequence[str]] = lambda node: (),
        connect: Connect = redpaxos.connect,
        forks: bool = True,
        layout: str = NODES,
    ) -> None:
        self.layout = layout
        self.server = server
        # The server's URL for the nodes, if they do not use its Unix socket.
        self.url = url or server.unix_url
        # A prefix for a node's command, to start it in another place.
        self.inside = inside
        # Runs the nodes that are not forked.
        self.python = sys.executable
        # Makes the cluster's clients.
        self.connect = connect
        # A fork starts sooner, but its start and its memory are not those that users see.
        self._forks = forks
        self.directory = directory
        # The data directories that are not in their usual place, by node.
        self.moved: dict[str, Path] = {}
        self.members = tuple(members)
        self.name = name
        self._options: tuple[str, ...] = ()
        self._processes: dict[str, subprocess.Popen[bytes] | Fork] = {}

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    @property
    def roles(self) -> dict[str, str]:
        """The roles of each process of the layout, by name."""
        return roles_in(self.layout, self.members)

    @property
    def proposers(self) -> tuple[str, ...]:
        """The processes of the layout that can lead."""
        return tuple(node for node, roles in self.roles.items() if "proposer" in roles)

    @property
    def replicas(self) -> tuple[str, ...]:
        """The processes of the layout that have the log."""
        return tuple(node for node, roles in self.roles.items() if roles != "acceptor")

    def can_continue_without(self, nodes: Iterable[str]) -> bool:
        """Return whether the other processes include a proposer and a majority of the members."""
        others = self.roles.keys() - set(nodes)
        return 2 * len(others.intersection(self.members)) > len(self.members) and not others.isdisjoint(self.proposers)

    def close(self) -> None:
        """Kill the nodes that are still running."""
        self.kill(*self._processes)

    def start(
        self,
        *nodes: str,
        roles: str = "",
        options: Sequence[str] = (),
        release: Release | None = None,
        settles: bool = True,
    ) -> None:
        """Start these nodes, or the whole layout, with the code of this release or of the previous one.

        `roles` replaces those of the layout. For an actor, it is one role or `MODULE:CLASS`. The first start of the
        whole layout waits until the cluster is settled, unless `settles` is false.
        """
        is_new = not nodes and not any(self.data_directory(node).exists() for node in self.roles)
        if why_not_lasting(self.directory):  # It lasts as long as this cluster, so its stores are copies of the log.
            self.directory.mkdir(exist_ok=True)
            (self.directory / LASTING_MARK).touch()
        for node in nodes or self.roles:
            own_roles = roles or self.roles.get(node, _ALL_ROLES)
            if self.layout == ACTORS:
                command = ["actor", "run", own_roles, node]
            else:
                command = ["node", "run", node, "--roles", own_roles]
            command += ["--cluster", self.name, "--redis", self.url]
            if "--members" not in options:
                command += ["--members", ",".join(self.members)]
            command += ["--data-dir", str(self.data_directory(node)), *self._options, *options]
            prefix = [*self.inside(node), *(release.prefix if release else ())]
            program = [*prefix, self.python, "-m", "redpaxos", *command]
            start = partial(Fork, command) if self._forks and not prefix else partial(start_child, program)
            with self.log(node).open("ab") as log:
                self._processes[node] = start(log.fileno())
        if settles and is_new and not roles and len(self.proposers) > 1:
            self.await_settled()

    def await_settled(self) -> None:
        """Wait until the running nodes are settled. Unlike settle(), this writes nothing to the log."""
        with redpaxos.connect(self.server.unix_url, cluster=self.name) as client:
            eventually(lambda: is_settled(client.status(timeout=0.3), self._processes))

    def configure(self, **settings: float) -> None:
        """Give these settings to the nodes that are started from now on."""
        self.directory.mkdir(exist_ok=True)
        file = self.directory / "settings.toml"
        file.write_text("\n".join(["[settings]", *(f"{name} = {value}" for name, value in settings.items())]))
        self._options = ("--config", str(file))

    def data_directory(self, node: str) -> Path:
        """Return the directory with the node's stores."""
        return self.moved.get(node, self.directory / node)

    def log(self, node: str) -> Path:
        """Return the file with the node's output."""
        self.directory.mkdir(exist_ok=True)
        return self.directory / f"{node}.txt"

    def last_line(self, node: str) -> str:
        """Return the last line of the node's output."""
        return self.log(node).read_text().strip().rpartition("\n")[2]

    def pid(self, node: str) -> int:
        """Return the id of a node's process."""
        return self._processes[node].pid

    def kill(self, *nodes: str) -> None:
        """Kill these nodes with SIGKILL, all at once."""
        for node in nodes:
            self._processes[node].kill()
        for node in nodes:
            self._processes.pop(node).wait(DEADLINE_SECONDS)

    def terminate(self, node: str) -> int:
        """Stop a node with SIGTERM, and return its exit code."""
        self._processes[node].terminate()
        return self.exit_code(node)

    def signal(self, node: str, how: signal.Signals) -> None:
        """Send a signal to a node."""
        os.kill(self.pid(node), how)

    def freeze(self, node: str) -> None:
        """Stop a node with SIGSTOP, and wait until it is suspended. SIGCONT resumes it."""
        freeze(self.pid(node))

    def fail_disk(self, node: str) -> None:
        """Make every further write of this node fail."""
        resource.prlimit(self.pid(node), resource.RLIMIT_FSIZE, (0, 0))

    def resident_megabytes(self, node: str, *, peak: bool = False) -> float:
        """Return the memory that a node uses, or the most that it has used."""
        status = Path(f"/proc/{self.pid(node)}/status").read_text()
        (kilobytes,) = (
            line.split()[1] for line in status.splitlines() if line.startswith("VmHWM:" if peak else "VmRSS:")
        )
        return int(kilobytes) / 1024

    def is_running(self, node: str) -> bool:
        """Return whether a node has not exited on its own."""
        return self._processes[node].poll() is None

    def ended(self) -> dict[str, str]:
        """Return the last line of each node that exited on its own, unless its exit code was requested."""
        return {node: self.last_line(node) for node in self._processes if not self.is_running(node)}

    def exit_code(self, node: str) -> int:
        """Wait until a node exits on its own, and return its exit code."""
        return self._processes.pop(node).wait(DEADLINE_SECONDS)

    def client(self) -> Client:
        """Return a client with its own connections."""
        return self.connect(self.server.unix_url, cluster=self.name)

    def start_and_settle(self, client: Client) -> str:
        """Start the whole layout, and return the leader."""
        self.start()
        self.settle(client)
        return self.leader(client)

    def leader(self, client: Client) -> str:
        """Return the leader, once all running nodes follow it."""
        found = ""

        def has_one() -> bool:
            nonlocal found
            reports = client.status()
            found = Health(reports).leader
            return {report["leader"] for report in reports if "leader" in report} == {found or None}

        eventually(has_one)
        return found

    def kill_leader(self, client: Client) -> None:
        """Kill the leader with SIGKILL, and start it again."""
        leader = self.leader(client)
        self.kill(leader)
        self.start(leader)

    def settle(self, client: Client) -> None:
        """Wait until the cluster chooses a value."""
        eventually(lambda: client.propose("settled", timeout=2.0))

    def logs(self, client: Client, nodes: Iterable[str] = ()) -> list[list[Decision]]:
        """Return the logs of these nodes, or of all running replicas, once each has caught up with the longest."""
        names = tuple(nodes) or tuple(node for node in self._processes if self.roles.get(node) != "acceptor")
        end = max(client.end_revision(node=node) for node in names)
        for node in names:
            eventually(lambda node=node: client.end_revision(node=node) >= end)
        return [list(client.log(node=node)) for node in names]


def is_settled(reports, names: Collection[str]) -> bool:
    """Return whether these reports show a settled cluster with all the named nodes."""
    leaders = {report["leader"] for report in reports if "leader" in report}
    are_all_running = {report["node"] for report in reports} >= set(names)
    have_all_joined = all(report.get("admitted", True) and report["cluster_id"] for report in reports)
    return are_all_running and have_all_joined and len(leaders) == 1 and all(leaders)


def settle(nodes) -> None:
    """Wait until these nodes of this process are settled."""
    names = [node.config.name for node in nodes]
    eventually(lambda: is_settled([report for node in nodes for report in node.reports(DEADLINE_SECONDS)], names))


def eventually(act: Callable[[], object], deadline_seconds: float = DEADLINE_SECONDS) -> float:
    """Repeat the call until it neither fails nor returns False or something empty. Return the seconds that it took."""
    started = time.monotonic()
    while True:
        try:
            result = act()
            assert result is not False
            assert not isinstance(result, Sized) or len(result) > 0
        except RedpaxosError, AssertionError:
            if time.monotonic() - started > deadline_seconds:
                raise
            # Polling without a pause would starve the nodes of CPU time.
            _PAUSE.wait(0.02)
        else:
            return time.monotonic() - started
