"""etcd: three members on loopback, each with its own data directory. A compiled client loads the leader."""

import json
import os
import platform
import subprocess
import time
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.conditions import PEER_PROGRAMS, require_programs
from benchmarks.report import short_version
from benchmarks.systems.base import Route
from benchmarks.systems.processes import Child, LoadProcess, ProcessError, free_ports

_LOAD_PROGRAM = PEER_PROGRAMS / "etcd-load"
_READY_SECONDS = 20.0


class EtcdCluster:
    """A single-machine cluster as in etcd's manual, with default settings."""

    def __init__(self, directory: Path, route: Route) -> None:
        require_programs("etcd", _LOAD_PROGRAM)
        output = subprocess.run(["etcd", "--version"], check=True, capture_output=True, text=True).stdout
        self._version = output.splitlines()[0].removeprefix("etcd Version: ")
        self.name = f"etcd {short_version(self._version)}"
        self._directory = directory
        self._route = route
        # Each member's peer and client ports.
        self._ports: list[tuple[int, int]] = []
        self._members: list[Child] = []
        self._loads: list[LoadProcess] = []

    def open(self) -> None:
        """Start the members, and send the load to the leader, since a follower would forward every write."""
        self._directory.mkdir(parents=True)
        ports = free_ports(6)
        self._ports = list(zip(ports[::2], ports[1::2], strict=True))
        advertised = [f"http://127.0.0.1:{self._route(peer)}" for peer, _ in self._ports]
        self._members = [self._start(number, advertised) for number in range(3)]
        leader = self._find_leader(time.monotonic() + _READY_SECONDS)
        self._loads.append(LoadProcess([str(_LOAD_PROGRAM), leader], self._directory / "load.log"))

    def close(self) -> None:
        """Stop the load generators, then the members."""
        for load in self._loads:
            load.close()
        for member in self._members:
            member.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process ids of the members."""
        return {"nodes": [member.pid for member in self._members]}

    def loads(self) -> Sequence[LoadProcess]:
        """Return one load generator per client."""
        return self._loads

    def about(self) -> Mapping[str, str]:
        """Return the version and the durability."""
        return {"version": self._version, "durable": "synced log"}

    def _start(self, number: int, advertised: Sequence[str]) -> Child:
        peer, client = (f"http://127.0.0.1:{port}" for port in self._ports[number])
        everyone = ",".join(f"m{other}={url}" for other, url in enumerate(advertised))
        command = [
            "etcd",
            "--name",
            f"m{number}",
            "--data-dir",
            str(self._directory / f"m{number}"),
        ]
        command += [
            "--listen-peer-urls",
            peer,
            "--initial-advertise-peer-urls",
            advertised[number],
            "--listen-client-urls",
            client,
        ]
        command += ["--advertise-client-urls", client, "--initial-cluster", everyone, "--initial-cluster-state", "new"]
        environment = {key: value for key, value in os.environ.items() if not key.startswith("ETCD_")}
        if platform.machine() == "aarch64":
            environment["ETCD_UNSUPPORTED_ARCH"] = "arm64"
        return Child(command, self._directory / f"m{number}.log", environment=environment)

    def _find_leader(self, deadline: float) -> str:
        while time.monotonic() < deadline:
            for member, ports in zip(self._members, self._ports, strict=True):
                member.check()
                if _leads(ports[1]):
                    return f"127.0.0.1:{self._route(ports[1])}"
            time.sleep(0.1)
        raise ProcessError(f"etcd had no leader within {_READY_SECONDS:.0f} s")


def _leads(port: int) -> bool:
    """Return whether this member reports that it is the leader."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}/v3/maintenance/status", data=b"{}")
    try:
        with urllib.request.urlopen(request, timeout=2.0) as answer:
            status = json.load(answer)
    except OSError:
        return False
    return bool(status.get("leader")) and status["leader"] == status["header"]["member_id"]
