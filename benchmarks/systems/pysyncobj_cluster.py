"""PySyncObj: three in-memory nodes, which is its fastest setup.

The load is generated in the leader's process, as in an application. The alternative, an observer in a separate process,
was no faster, because the leader must also send it the log.
"""

import time
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path

from benchmarks.measuring import Job
from benchmarks.systems.processes import LoadProcess, ProcessError, free_ports, python_load

_WHO_LEADS = Job("who leads", 0, 0.0)
_READY_SECONDS = 20.0


class PySyncObjCluster:
    """A cluster in one of the two configurations in pysyncobj_load.py."""

    def __init__(self, directory: Path, configuration: str) -> None:
        self.name = f"PySyncObj, {configuration}"
        self._configuration = configuration
        self._directory = directory
        self._nodes: list[LoadProcess] = []
        self._leader: LoadProcess | None = None

    def open(self) -> None:
        """Start three nodes, and wait for a leader."""
        self._directory.mkdir(parents=True)
        addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        for address in addresses:
            others = ",".join(other for other in addresses if other != address)
            self._nodes.append(
                python_load(self._directory / "nodes.log", "pysyncobj", address, others, self._configuration)
            )
        self._leader = self._find_leader(time.monotonic() + _READY_SECONDS)

    def close(self) -> None:
        """Stop the nodes."""
        for node in self._nodes:
            node.close()

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process ids of the nodes, one of which also generates the load."""
        return {"nodes": [node.pid for node in self._nodes]}

    def loads(self) -> Sequence[LoadProcess]:
        """Return the leader, which generates the load."""
        return [self._leader] if self._leader is not None else []

    def about(self) -> Mapping[str, str]:
        """Return the version, and report that nothing is durable."""
        return {"version": version("pysyncobj"), "storage": "memory only, load in the leader's process"}

    def _find_leader(self, deadline: float) -> LoadProcess:
        while time.monotonic() < deadline:
            for node in self._nodes:
                node.begin(_WHO_LEADS)
                if node.finish(5.0).total:
                    return node
            time.sleep(0.1)
        raise ProcessError(f"PySyncObj had no leader within {_READY_SECONDS:.0f} s")
