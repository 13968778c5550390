"""redpaxos as deployed in production: Redis, nodes or actor processes, and durable acceptors on a real disk."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.systems.base import Route, direct
from benchmarks.systems.processes import THIS_CHECKOUT, Checkout, LoadProcess, ProcessError, python_load
from redpaxos.admin.health import Health
from redpaxos.client import Client
from redpaxos.errors import NotDoneError
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import NODES, Cluster, eventually
from tests.helpers.servers import RedisServer

CLUSTER = "bench"
_READY_SECONDS = 20.0
_NEAR_NODE = "n1"


def url_of(server: RedisServer, route: Route | None) -> str:
    """Return the URL of the server's Unix socket or, with a route, of its TCP port."""
    return server.unix_url if route is None else f"redis://127.0.0.1:{route(server.port)}"


def server_version(server: RedisServer) -> str:
    """Return "Redis" or "Valkey", and its version."""
    info = server.cli("INFO", "server")
    return f"Valkey {info['valkey_version']}" if "valkey_version" in info else f"Redis {info['redis_version']}"


class RedpaxosCluster:
    """Three `redpaxos node run` processes, connected over a Unix socket or, with a route, over TCP.

    With `is_leader_near`, the leader reaches Redis directly, and only the other nodes and the loads follow the route.

    With the `layout` ACTORS, six `redpaxos actor run` processes replace the nodes.

    `load` is the kind of the load generators, and their arguments after the URL and the cluster.
    """

    def __init__(
        self,
        directory: Path,
        *,
        route: Route | None = None,
        is_leader_near: bool = False,
        client_count: int = 3,
        server_count: int = 1,
        name: str = "",
        layout: str = NODES,
        checkout: Checkout = THIS_CHECKOUT,
        load: Sequence[str] = ("socket",),
    ) -> None:
        self.name = name or f"redpaxos, {'Unix socket' if route is None else 'TCP'}"
        self._directory = directory.absolute()
        self._is_leader_near = is_leader_near
        self._client_count = client_count
        self._checkout = checkout
        self._load = load
        self._servers = [RedisServer() for _ in range(server_count)]
        self.url = " ".join(url_of(server, route) for server in self._servers)
        self._nodes = Cluster(
            self._servers[0],
            self._directory,
            name=CLUSTER,
            url=self.url,
            inside=lambda node: ("env", f"--chdir={checkout.root}"),
            forks=False,
            layout=layout,
        )
        self._nodes.python = checkout.python
        self._release = 0
        self._loads: list[LoadProcess] = []

    def open(self) -> None:
        """Start the servers and nodes, commit a first command, and start the load generators."""
        self._directory.mkdir(parents=True)
        for server in self._servers:
            server.start()
        self._start_nodes()
        with Client(open_transport(self.url), CLUSTER) as client:
            try:
                client.propose("first", timeout=_READY_SECONDS)
            except NotDoneError as error:
                raise ProcessError(
                    f"{self.name} did not start; the nodes that ended said: {self._nodes.ended()}"
                ) from error
            if self._is_leader_near:
                eventually(lambda: client.transfer_lead(_NEAR_NODE))
            eventually(lambda: self._is_settled(Health(client.status())))
            self._release = Health(client.status()).release
        kind, *arguments = self._load
        for _ in range(self._client_count):
            log = self._directory / "load.log"
            self._loads.append(python_load(log, kind, self.url, CLUSTER, *arguments, checkout=self._checkout))

    def _start_nodes(self) -> None:
        for node in self._nodes.roles:
            if self._is_leader_near and node == _NEAR_NODE:
                self._nodes.url = " ".join(url_of(server, direct) for server in self._servers)
                self._nodes.start(node, options=["--priority", "2"])
            else:
                self._nodes.url = self.url
                self._nodes.start(node)

    def _is_settled(self, health: Health) -> bool:
        """Return whether all processes run, every member votes, and the cluster version has reached their release.

        Until then, some features are disabled.
        """
        settled = [report for report in health.reports if report.admitted and report.cluster_release == report.release]
        return len(settled) == len(self._nodes.members) and health.nodes.keys() == self._nodes.roles.keys()

    def close(self) -> None:
        """Stop the load generators, nodes and servers."""
        for load in self._loads:
            load.close()
        self._nodes.close()
        for server in self._servers:
            server.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process ids of the nodes and servers."""
        return {
            "nodes": [self._nodes.pid(node) for node in self._nodes.roles],
            "redis": [server.pid for server in self._servers],
        }

    def loads(self) -> Sequence[LoadProcess]:
        """Return one load generator per client."""
        return self._loads

    def about(self) -> Mapping[str, str]:
        """Return the server version, the durability and the release."""
        return {
            "server": server_version(self._servers[0]),
            "storage": "journal, fdatasync",
            "release": f"release {self._release}",
        }


def calling_clusters(
    directory: Path,
    checkouts: Sequence[Checkout],
    layout: str,
    route: Route,
    *,
    sizes: Sequence[int],
    client_count: int,
) -> list[RedpaxosCluster]:
    """Return a cluster of each checkout, whose load generators make single calls with values of these sizes."""
    return [
        RedpaxosCluster(
            directory / f"cluster-{number}",
            route=route,
            client_count=client_count,
            name=checkout.name,
            layout=layout,
            checkout=checkout,
            load=("calls", ",".join(map(str, sizes))),
        )
        for number, checkout in enumerate(checkouts)
    ]


class InProcessCluster:
    """Three nodes and their clients in one process; `kind` is memory or fakeredis."""

    def __init__(self, directory: Path, kind: str) -> None:
        self.name = "redpaxos in one process, " + ("memory transport" if kind == "memory" else "fakeredis")
        self._log = directory / f"{kind}.log"
        self._kind = kind
        self._load: LoadProcess | None = None

    def open(self) -> None:
        """Start the process."""
        self._load = python_load(self._log, "in-process", self._kind)

    def close(self) -> None:
        """Stop the process."""
        if self._load is not None:
            self._load.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the id of the load generator, which also runs the cluster."""
        return {"all": [load.pid for load in self.loads()]}

    def loads(self) -> Sequence[LoadProcess]:
        """Return the single process that runs all clients."""
        return [self._load] if self._load is not None else []

    def about(self) -> Mapping[str, str]:
        """Report that the storage is in memory."""
        return {"storage": "memory"}
