"""ZooKeeper: three servers on loopback, each with its own data directory. The load is sent to the leader."""

import shutil
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path

from benchmarks.measuring import Job
from benchmarks.systems.processes import Child, LoadProcess, ProcessError, free_ports, python_load

JAR = Path("/usr/share/java/zookeeper.jar")
# Without a logger, the servers' warnings are lost.
_LOGGER = JAR.with_name("slf4j-simple.jar")
_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
# The heap size from ZooKeeper's start script, no leftover perf data file, and the log level.
_OPTIONS = ("-Xmx1000m", "-XX:-UsePerfData", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
_READY_SECONDS = 30.0
# Java is several times slower until the JIT has compiled the hot paths.
_WARM_UP = Job("put", 100, 8.0, prefix="warm")


class ZooKeeperCluster:
    """A single-machine cluster as in ZooKeeper's manual, with default settings, which include syncing the log."""

    name = "ZooKeeper"

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        # Each server's client, quorum and election ports.
        self._ports: list[tuple[int, int, int]] = []
        self._servers: list[Child] = []
        self._load: LoadProcess | None = None

    def open(self) -> None:
        """Start the servers, and send the load to the leader, since a follower would forward every write."""
        self._directory.mkdir(parents=True)
        ports = free_ports(9)
        self._ports = list(zip(ports[::3], ports[1::3], ports[2::3], strict=True))
        self._servers = [self._start(number) for number in range(3)]
        leader = self._find_leader(time.monotonic() + _READY_SECONDS)
        self._load = python_load(self._directory / "load.log", "zookeeper", "127.0.0.1", str(leader))
        self._load.begin(_WARM_UP)
        self._load.finish(_WARM_UP.seconds + _READY_SECONDS)

    def close(self) -> None:
        """Stop the load generator, then the servers."""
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
        """Return the versions of ZooKeeper, Java and kazoo, which encodes the requests."""
        found = subprocess.run(["java", "-version"], check=True, capture_output=True, text=True).stderr.splitlines()
        server = ask(self._ports[0][0], "srvr").partition("\n")[0].removeprefix("Zookeeper version: ").partition("-")[0]
        return {
            "version": server,
            "java": found[0],
            "load": f"encoded by kazoo {version('kazoo')}",
            "durable": "forceSync=yes",
        }

    def _start(self, number: int) -> Child:
        home = self._directory / f"s{number + 1}"
        home.mkdir()
        (home / "myid").write_text(f"{number + 1}\n", encoding="ascii")
        settings = self._directory / f"s{number + 1}.cfg"
        settings.write_text(configuration(home, number, self._ports), encoding="utf-8")
        command = [shutil.which("java") or "java", *_OPTIONS, "-cp", f"{JAR}:{_LOGGER}", _MAIN, str(settings)]
        return Child(command, self._directory / f"s{number + 1}.log")

    def _find_leader(self, deadline: float) -> int:
        """Return the leader's client port once all servers have joined."""
        while time.monotonic() < deadline:
            for server in self._servers:
                server.check()
            modes = {mode_of(ask(ports[0], "srvr")): ports[0] for ports in self._ports}
            if set(modes) == {"leader", "follower"}:
                return modes["leader"]
            time.sleep(0.1)
        raise ProcessError(f"ZooKeeper had no leader within {_READY_SECONDS:.0f} s")


def configuration(home: Path, number: int, ports: Sequence[tuple[int, int, int]]) -> str:
    """Return one server's configuration, with the timing of ZooKeeper's sample configuration."""
    lines = [
        "tickTime=2000",
        "initLimit=10",
        "syncLimit=5",
        "forceSync=yes",
        "admin.enableServer=false",
        f"dataDir={home}",
    ]
    lines += ["clientPortAddress=127.0.0.1", f"clientPort={ports[number][0]}"]
    lines += [f"server.{other + 1}=127.0.0.1:{peer}:{election}" for other, (_, peer, election) in enumerate(ports)]
    return "\n".join(lines) + "\n"


def ask(port: int, word: str) -> str:
    """Send a four-letter command, and return the response. It is empty if the server is not listening."""
    try:
        with socket.create_connection(("127.0.0.1", port), 2.0) as connection:
            connection.sendall(word.encode())
            with connection.makefile("rb") as answer:
                return answer.read().decode()
    except OSError:
        return ""


def mode_of(answer: str) -> str:
    """Return a server's mode, leader or follower, or an empty string if it has none yet."""
    modes = [line.removeprefix("Mode: ") for line in answer.splitlines() if line.startswith("Mode: ")]
    return modes[0] if modes else ""
