"""Event stores on redpaxos and on PostgreSQL, behind one interface."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

import redpaxos
from benchmarks.systems.base import direct
from benchmarks.systems.processes import Child, free_ports, retry
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from redpaxos.client import Client

if TYPE_CHECKING:
    import psycopg

Event = tuple[str, int, Any]
"""A stream, a version and a decoded value."""

# No query looks into a value, so it is stored as text. With jsonb, the server would convert it for every read.
_SCHEMA = """
CREATE TABLE event (
    revision bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    id uuid NOT NULL UNIQUE DEFAULT gen_random_uuid(),
    appended_at timestamptz NOT NULL DEFAULT now(),
    stream text NOT NULL,
    version integer NOT NULL,
    value json NOT NULL,
    UNIQUE (stream, version)
)
"""


class EventStore(Protocol):
    """What an event-sourced application needs."""

    name: str
    about: str

    def append(self, values: Mapping[str, Any], version: int) -> None:
        """Add this version to each stream, with its value. Fail if it exists."""

    def load(self, stream: str) -> Iterable[Event]:
        """Return the events of one stream."""


class _RedpaxosStore:
    name = "three nodes"

    def __init__(self, client: Client, about: str) -> None:
        self._client = client
        self.about = about

    def append(self, values: Mapping[str, Any], version: int) -> None:
        lists = {stream: [value] for stream, value in values.items()}
        self._client.append_to_streams(lists, if_versions=dict.fromkeys(values, version - 1))

    def load(self, stream: str) -> Iterable[Event]:
        return ((entry.stream, entry.version, entry.value) for entry in self._client.stream(stream).read())


class _PostgresStore:
    def __init__(self, connection: psycopg.Connection[Any], about: str) -> None:
        self._execute = connection.execute
        self.name = f"PostgreSQL {connection.info.server_version // 10_000}"
        self.about = about

    def append(self, values: Mapping[str, Any], version: int) -> None:
        statement = "INSERT INTO event (stream, version, value) SELECT unnest(%s::text[]), %s, unnest(%s::text[])::json"
        self._execute(
            statement, [list(values), version, [msgspec.json.encode(each).decode() for each in values.values()]]
        )

    def load(self, stream: str) -> Iterable[Event]:
        query = "SELECT stream, version, value FROM event WHERE stream = %s ORDER BY version"
        return self._execute(query, [stream]).fetchall()


@contextmanager
def redpaxos_store(directory: Path) -> Iterator[EventStore]:
    """Run three nodes and a Redis."""
    with closing(RedpaxosCluster(directory / "cluster", route=direct, client_count=0)) as cluster:
        cluster.open()
        with redpaxos.connect(cluster.url, cluster=CLUSTER, timeout=60) as client:
            yield _RedpaxosStore(client, ", ".join(cluster.about().values()))


@contextmanager
def postgres_store(directory: Path, programs: Path) -> Iterator[EventStore]:
    """Run a primary and two standbys, of which one must sync each commit."""
    import psycopg  # It needs PostgreSQL's client library.
    from psycopg.types.json import set_json_loads

    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL does not run as root.
    if user:
        shutil.chown(directory, user)

    def run(program: str, *arguments: str, check: bool = True) -> bool:
        command = [str(programs / program), *arguments]
        return not subprocess.run(command, cwd=directory, user=user, stdout=subprocess.DEVNULL, check=check).returncode

    def start(name: str, port: int) -> None:
        command = [str(programs / "postgres"), "-D", str(directory / name), "-h127.0.0.1", f"-p{port}", "-k", ""]
        command.append("--synchronous_standby_names=ANY 1 (*)")
        stack.enter_context(closing(Child(command, directory / f"{name}.log", user=user)))

    primary_port, *standby_ports = free_ports(3)
    url = f"postgresql://postgres@127.0.0.1:{primary_port}/postgres"
    with ExitStack() as stack:
        run("initdb", "--no-sync", "--no-locale", "-EUTF8", "-Atrust", "-Upostgres", "primary")
        start("primary", primary_port)
        retry(lambda: run("pg_isready", "-d", url, check=False), "PostgreSQL starts")
        for port in standby_ports:
            run("pg_basebackup", "-d", url, f"-D{port}", "--write-recovery-conf", "--no-sync", "--checkpoint=fast")
            start(str(port), port)
        connection = stack.enter_context(psycopg.connect(url, autocommit=True))
        set_json_loads(msgspec.json.decode, connection)  # redpaxos uses the same decoder.
        standbys = "SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum'"
        retry(lambda: connection.execute(standbys).rowcount == len(standby_ports), "the standbys connect")
        connection.execute(_SCHEMA)
        version = connection.info.parameter_status("server_version")
        about = f"{version}, psycopg {psycopg.__version__} ({psycopg.pq.__impl__})"
        yield _PostgresStore(connection, about)
