"""One unreplicated Redis that syncs before it replies: the option for teams that trust a single machine."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.systems.base import Route
from benchmarks.systems.processes import LoadProcess, python_load
from tests.helpers.servers import RedisServer

SYNCED = ("--appendonly", "yes", "--appendfsync", "always")


class RedisAlways:
    """A Redis server with `appendonly yes` and `appendfsync always`, reached over a Unix socket."""

    name = "one Redis, appendfsync always"

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._server = RedisServer(*SYNCED, "--dir", str(directory))
        self._load: LoadProcess | None = None

    def open(self) -> None:
        """Start the server and the load generator."""
        self._directory.mkdir(parents=True)
        self._server.start()
        self._load = python_load(self._directory / "load.log", "redis", self._server.unix_url)

    def close(self) -> None:
        """Stop the load generator and the server."""
        if self._load is not None:
            self._load.close()
        self._server.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process id of the server."""
        return {"redis": [self._server.pid]}

    def loads(self) -> Sequence[LoadProcess]:
        """Return the single load generator."""
        return [self._load] if self._load is not None else []

    def about(self) -> Mapping[str, str]:
        """Return the version and the durability settings."""
        return {"version": server_version(self._server), "durable": durability(self._server)}


def url_of(server: RedisServer, route: Route | None) -> str:
    """Return the URL of the server's Unix socket or, with a route, of its TCP port."""
    return server.unix_url if route is None else f"redis://127.0.0.1:{route(server.port)}"


def server_version(server: RedisServer) -> str:
    """Return the version of Redis or Valkey."""
    info = server.cli("INFO", "server")
    return str(info.get("valkey_version") or info.get("redis_version"))


def durability(server: RedisServer) -> str:
    """Return the durability settings, as reported by the server."""
    settings = server.cli("CONFIG", "GET", "appendfsync") | server.cli("CONFIG", "GET", "appendonly")
    return " ".join(f"{key.decode()}={value.decode()}" for key, value in settings.items())
