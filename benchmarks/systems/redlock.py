"""pottery's Redlock: a lock with a TTL on three independent Redis servers.

Its guarantees are weaker than those of the lock that it is compared with. It has no fencing token, and two clients can
hold it if one pauses for longer than the TTL or if a clock jumps.

The servers store nothing. Redis's manual offers that as the fast setup, which is safe if a crashed server stays down
for longer than the TTL.
"""

from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path

from benchmarks.report import short_version
from benchmarks.systems.base import Route
from benchmarks.systems.processes import LoadProcess, python_load
from benchmarks.systems.redpaxos_cluster import server_version, url_of
from tests.helpers.servers import RedisServer


class RedlockServers:
    """Three Redis servers without persistence."""

    def __init__(self, directory: Path, route: Route) -> None:
        self.name = f"Redlock, pottery {short_version(version('pottery'))}"
        self._route = route
        self._directory = directory
        self._servers: list[RedisServer] = []
        self._load: LoadProcess | None = None

    def open(self) -> None:
        """Start the servers and the load generator."""
        for number in range(3):
            home = self._directory / f"r{number + 1}"
            home.mkdir(parents=True)
            server = RedisServer("--dir", str(home))
            self._servers.append(server)
            server.start()
        self._load = python_load(
            self._directory / "load.log", "redlock", *(url_of(server, self._route) for server in self._servers)
        )

    def close(self) -> None:
        """Stop the load generator and the servers."""
        if self._load is not None:
            self._load.close()
        for server in self._servers:
            server.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process ids of the servers."""
        return {"nodes": [server.pid for server in self._servers]}

    def loads(self) -> Sequence[LoadProcess]:
        """Return the single load generator."""
        return [self._load] if self._load is not None else []

    def about(self) -> Mapping[str, str]:
        """Return the versions of pottery and Redis."""
        return {"version": f"pottery {version('pottery')}", "server": server_version(self._servers[0])}
