"""A NATS JetStream stream with three file-backed replicas."""

import json
import socket
import subprocess
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Any

from benchmarks.conditions import PEER_PROGRAMS, require_programs
from benchmarks.load.wire import open_connection, receive
from benchmarks.report import short_version
from benchmarks.systems.processes import Child, LoadProcess, free_ports, python_load, retry

NATS_PROGRAM = PEER_PROGRAMS / "nats" / "bin" / "nats-server"
_NAMES = ("s1", "s2", "s3")
_LOG = {"name": "LOG", "subjects": ["customer.*"]}
_SCHEDULES = {"name": "SCHEDULES", "subjects": ["schedule.*", "due.*"], "allow_msg_schedules": True}
_BUCKET = {"name": "KV_customers", "subjects": ["$KV.customers.>"], "max_msgs_per_subject": 1, "discard": "new"}
# While the servers elect a leader, a request may get no response.
_REQUEST_SECONDS = 0.5


def nats_version() -> str:
    """Return the version of the server that install.sh has installed."""
    require_programs(NATS_PROGRAM)
    output = subprocess.run([NATS_PROGRAM, "--version"], check=True, capture_output=True, text=True).stdout
    return output.split()[-1].removeprefix("v")


class JetStreamCluster:
    """Three servers. Clients connect to the stream's leader, which saves them two hops."""

    def __init__(self, directory: Path, *, is_synced: bool) -> None:
        self.version = nats_version()
        self._directory = directory.absolute()
        self._options = {"sync_interval": "always"} if is_synced else {}
        self._servers: list[Child] = []
        self._ports: dict[str, int] = {}
        self._leaders = {"LOG": _NAMES[0]}

    @property
    def url(self) -> str:
        """The URL of the log's leader."""
        return self._url_of("LOG")

    @property
    def pids(self) -> list[int]:
        """The servers' process ids."""
        return [server.pid for server in self._servers]

    def open(self) -> None:
        """Start the servers, and create the stream."""
        self._directory.mkdir(parents=True)
        ports = free_ports(2 * len(_NAMES))
        self._ports = dict(zip(_NAMES, ports[::2], strict=True))
        addresses = [f"127.0.0.1:{port}" for port in ports[1::2]]
        for name, address in zip(_NAMES, addresses, strict=True):
            settings = {
                "server_name": name,
                "listen": f"127.0.0.1:{self._ports[name]}",
                "jetstream": {"store_dir": str(self._directory / name), **self._options},
                "cluster": {"name": "bench", "listen": address, "routes": [f"nats://{each}" for each in addresses]},
            }
            file = self._directory / f"{name}.conf"
            file.write_text(json.dumps(settings, indent=2))
            self._servers.append(Child([str(NATS_PROGRAM), "-c", str(file)], self._directory / f"{name}.log"))
        self.add_stream(_LOG)
        retry(lambda: "seq" in self._request("customer.first", "first"), "JetStream stores a message")

    def add_stream(self, config: dict[str, Any]) -> str:
        """Create a stream with three replicas on disk, and return the URL of its leader."""
        name = config["name"]
        body = config | {"num_replicas": 3, "storage": "file"}
        retry(lambda: "config" in self._request(f"$JS.API.STREAM.CREATE.{name}", body), "JetStream creates a stream")
        self._stream_info(name)
        return self._url_of(name)

    def close(self) -> None:
        """Stop the servers."""
        for server in self._servers:
            server.close()

    def entry_count(self) -> int:
        """Return the number of messages in the stream."""
        return int(self._stream_info("LOG")["state"]["messages"])

    def add_consumer(self, name: str) -> None:
        """Create a durable pull consumer of the messages from now on.

        An acknowledgement covers all earlier messages, and the server never waits for one before it delivers more.
        """
        config = {"durable_name": name, "ack_policy": "all", "max_ack_pending": -1, "deliver_policy": "new"}
        subject = f"$JS.API.CONSUMER.DURABLE.CREATE.LOG.{name}"
        body = {"stream_name": "LOG", "config": config}
        retry(lambda: "config" in self._request(subject, body), "JetStream creates a consumer")

    def _url_of(self, stream: str) -> str:
        return f"nats://127.0.0.1:{self._ports[self._leaders[stream]]}"

    def _stream_info(self, stream: str) -> dict[str, Any]:
        """Return the state of a stream, and use its leader from now on."""

        def ask() -> dict[str, Any] | None:
            info = self._request(f"$JS.API.STREAM.INFO.{stream}", {})
            return info if info.get("cluster", {}).get("leader") else None

        info = retry(ask, "the stream has a leader")
        self._leaders[stream] = info["cluster"]["leader"]
        return info

    def _request(self, subject: str, body: object) -> dict[str, Any]:
        for server in self._servers:
            server.check()
        payload = json.dumps(body).encode()
        with self.connect() as connection:
            connection.settimeout(_REQUEST_SECONDS)
            connection.sendall(b"PUB %b inbox %d\r\n%b\r\n" % (subject.encode(), len(payload), payload))
            with connection.makefile("rb") as lines:
                for line in lines:
                    if line.startswith(b"MSG inbox"):
                        return dict(json.loads(lines.readline()))
        raise ConnectionError("the server closed the connection")

    def connect(self) -> socket.socket:
        """Return a connection that is subscribed to the subject `inbox`."""
        connection = open_connection(self.url)
        try:
            connection.sendall(b'CONNECT {"verbose":false,"headers":true}\r\nSUB inbox 1\r\nPING\r\n')
            greeting = b""
            while b"PONG\r\n" not in greeting:
                greeting += receive(connection)
        except OSError:
            connection.close()
            raise
        return connection


class JetStreamCalls:
    """Servers that sync each write, with load generators that make single calls with values of these sizes."""

    def __init__(self, directory: Path, sizes: Sequence[int], client_count: int) -> None:
        self._cluster = JetStreamCluster(directory, is_synced=True)
        self.name = f"JetStream {short_version(self._cluster.version)}, synced"
        self._log = directory / "load.log"
        self._sizes = ",".join(map(str, sizes))
        self._client_count = client_count
        self._loads: list[LoadProcess] = []

    def open(self) -> None:
        """Start the servers, create the streams, and start the load generators."""
        self._cluster.open()
        urls = [self._cluster.url, *map(self._cluster.add_stream, (_SCHEDULES, _BUCKET))]
        for _ in range(self._client_count):
            self._loads.append(python_load(self._log, "jetstream-calls", *urls, self._sizes))

    def close(self) -> None:
        """Stop the load generators and the servers."""
        for load in self._loads:
            load.close()
        self._cluster.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the servers' process ids."""
        return {"servers": self._cluster.pids}

    def loads(self) -> Sequence[LoadProcess]:
        """Return one load generator per client."""
        return self._loads

    def about(self) -> Mapping[str, str]:
        """Return the versions."""
        return {"server": f"nats-server {self._cluster.version}", "client": f"nats-py {version('nats-py')}"}
