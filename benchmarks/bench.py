"""`make bench`: measures redpaxos alone, from the bare protocol to durable nodes behind a real server."""

import shutil
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import Struct

from benchmarks.conditions import gather, load_average
from benchmarks.floor import Floor, measure_floor
from benchmarks.measuring import Job
from benchmarks.report import PAIR, Run
from benchmarks.rounds import Case, opened, run_rounds
from benchmarks.systems.base import System, direct
from benchmarks.systems.redpaxos_cluster import InProcessCluster, RedpaxosCluster


class Plan(Struct, frozen=True):
    """The size and duration of a run."""

    round_count: int
    seconds: float
    floor_seconds: float
    # The numbers of outstanding commands per client.
    outstanding: tuple[int, ...]
    systems: tuple[str, ...] = ("memory", "fakeredis", "tcp", "unix")
    # Outstanding puts, each measured over one server and then over two.
    paired: tuple[int, ...] = (1, 1000)


DEFAULT = Plan(round_count=3, seconds=0.7, floor_seconds=3.0, outstanding=(1, 10, 100))
QUICK = Plan(
    round_count=1,
    seconds=0.3,
    floor_seconds=0.6,
    outstanding=(1, 100),
    systems=("memory", "fakeredis", "unix"),
    paired=(),
)


def run_bench(plan: Plan, report_progress: Callable[[str], None]) -> Run:
    """Start the systems, run the benchmark, and shut them down."""
    directory = Path(tempfile.mkdtemp(prefix="redpaxos-bench-"))
    conditions = gather(directory) | {"rounds": f"{plan.round_count} of {plan.seconds} s a case, interleaved; medians"}
    try:
        systems = [_make(kind, directory) for kind in plan.systems]
        cases = [case for system in systems for case in cases_of(system.name, plan)]
        pair = _make_pair(directory) if plan.paired else []
        cases += [
            Case(system.name, Job("put", count, plan.seconds, style="client"))
            for count in plan.paired
            for system in pair
        ]
        with opened([*systems, *pair]):
            report_progress("the floor: a hop and a sync")
            floors = _floors(systems, directory, plan)
            systems += pair
            results = run_rounds(systems, cases, plan.round_count, report_progress)
            about = {system.name: dict(system.about()) for system in systems}
        conditions["load average after"] = load_average()
        return Run(conditions, about, floors, results)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def cases_of(system: str, plan: Plan) -> Sequence[Case]:
    """Return the cases for one system's table."""
    most = max(plan.outstanding)
    log = [Case(system, Job("log", count, plan.seconds)) for count in plan.outstanding]
    user = [Case(system, Job("log", count, plan.seconds, style="client")) for count in plan.outstanding if count <= 10]
    together = [Case(system, Job("log", most, plan.seconds, style="together"))]
    three = [Case(system, Job("log", count, plan.seconds), clients=3) for count in plan.outstanding]
    decrees = [Case(system, Job("decree", count, plan.seconds), clients) for clients in (1, 3) for count in (1, most)]
    return [*user, *log, *together, *three, *decrees]


def _make(kind: str, directory: Path) -> System:
    if kind in ("unix", "tcp"):
        return RedpaxosCluster(directory / kind, route=direct if kind == "tcp" else None)
    return InProcessCluster(directory, kind)


def _make_pair(directory: Path) -> list[System]:
    return [
        RedpaxosCluster(directory / f"pair-{count}", route=direct, client_count=1, server_count=count, name=name)
        for count, name in enumerate(PAIR, 1)
    ]


def _floors(systems: Sequence[System], directory: Path, plan: Plan) -> dict[str, Floor]:
    """Measure the latency floor of each system that uses a real server and disk."""
    clusters = [system for system in systems if isinstance(system, RedpaxosCluster)]
    return {
        cluster.name: measure_floor(cluster.url, directory, plan.floor_seconds / len(clusters)) for cluster in clusters
    }
