"""The port of a system under test."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from benchmarks.measuring import Job, Measured, merge
from benchmarks.systems.processes import LoadProcess, cpu_seconds_of

Route = Callable[[int], int]
"""Gives the port to connect to, for the port that a server listens on."""


def direct(port: int) -> int:
    """The route without a relay."""
    return port


class System(Protocol):
    """Something that can be put under load; open() before use, close() once."""

    name: str

    def open(self) -> None:
        """Start every process, and return when it serves."""
        ...

    def close(self) -> None:
        """End every process, and leave nothing behind."""
        ...

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Process ids by kind, for their CPU time; the loads are not among them."""
        ...

    def loads(self) -> Sequence[LoadProcess]:
        """One process a client."""
        ...

    def about(self) -> Mapping[str, str]:
        """Versions and settings that matter."""
        ...


def measure(system: System, job: Job, clients: int) -> Measured:
    """Let so many clients do the job at once."""
    loads = system.loads()[:clients]
    processes = system.processes()
    before = {pid: cpu_seconds_of(pid) for ids in processes.values() for pid in ids}
    begin = time.perf_counter()
    for load in loads:
        load.begin(msgspec.structs.replace(job, clients=clients))
    start_seconds = job.outstanding if job.style == "processes" else 0
    samples = [load.finish(start_seconds + job.seconds + 20.0) for load in loads]
    wall_seconds = time.perf_counter() - begin
    used = {
        kind: sorted((cpu_seconds_of(pid) - before[pid] for pid in ids), reverse=True)
        for kind, ids in processes.items()
    }
    return merge(samples, used, wall_seconds, same_work=job.load == "decree")
