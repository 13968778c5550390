"""The interface of a system under test."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from benchmarks.measuring import Job, Measured, merge
from benchmarks.systems.processes import LoadProcess, cpu_seconds_of

Route = Callable[[int], int]
"""Maps the port that a server listens on to the port that clients connect to."""


def direct(port: int) -> int:
    """Return the port unchanged, for a connection without a relay."""
    return port


class System(Protocol):
    """A system that can be put under load. Call open() before use, and close() once."""

    name: str

    def open(self) -> None:
        """Start all processes, and wait until the system is ready."""
        ...

    def close(self) -> None:
        """Stop all processes, and clean up."""
        ...

    def processes(self) -> Mapping[str, Sequence[int]]:
        """Return the process ids by kind, for measuring CPU time. Load generators are excluded."""
        ...

    def loads(self) -> Sequence[LoadProcess]:
        """Return one load generator per client."""
        ...

    def about(self) -> Mapping[str, str]:
        """Return the relevant versions and settings."""
        ...


def measure(system: System, job: Job, clients: int) -> Measured:
    """Run the job on `clients` clients concurrently."""
    loads = system.loads()[:clients]
    processes = system.processes()
    before = {pid: cpu_seconds_of(pid) for ids in processes.values() for pid in ids}
    begin = time.perf_counter()
    for load in loads:
        load.begin(msgspec.structs.replace(job, clients=clients))
    samples = [load.finish(job.seconds + 20.0) for load in loads]
    wall_seconds = time.perf_counter() - begin
    used = {
        kind: sorted((cpu_seconds_of(pid) - before[pid] for pid in ids), reverse=True)
        for kind, ids in processes.items()
    }
    return merge(samples, used, wall_seconds, same_work=job.load == "decree")
