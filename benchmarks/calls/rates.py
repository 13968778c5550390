"""Measure the rate and the CPU time of single calls, for each client and each kind of concurrency."""

from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec import structs

from benchmarks.calls import ASYNCIO, BLOCKING, LOCK
from benchmarks.conditions import require_modules
from benchmarks.documents import note_compression, varied_orders
from benchmarks.measuring import Job, Measured
from benchmarks.report import markdown, ratio, rounded
from benchmarks.rounds import Case, measure_cases
from benchmarks.systems.base import System, direct
from benchmarks.systems.jetstream import JetStreamCalls
from benchmarks.systems.processes import Checkout
from benchmarks.systems.redpaxos_cluster import calling_clusters

ONE, MANY, PROCESSES = CALLERS = ("one", "many", "processes")
_PROCESS_COUNT = 8
_CONCURRENT = {BLOCKING: (16, "threads"), ASYNCIO: (100, "tasks")}


class Plan(NamedTuple):
    """What to measure. Each combination of a call, a size, a client and callers is a row."""

    calls: Sequence[str]
    sizes: Sequence[int]
    clients: Sequence[str]
    callers: Sequence[str]
    layout: str
    has_jetstream: bool
    round_count: int
    seconds: float


class _Row(NamedTuple):
    cells: list[str]
    job: Job
    process_count: int


def compare_calls(plan: Plan, checkouts: Sequence[Checkout]) -> Iterator[str]:
    """Yield a table of rates, and one of the CPU time for each call. In both, a gain above 1 favours this checkout."""
    for size in plan.sizes:
        note_compression(f"{size:,} bytes", varied_orders(size))
    rows = list(_rows(plan))
    process_count = max(row.process_count for row in rows)
    with TemporaryDirectory(prefix="redpaxos-bench-") as directory:
        root = Path(directory)
        clusters = calling_clusters(root, checkouts, plan.layout, direct, sizes=plan.sizes, client_count=process_count)
        systems: list[System] = [*clusters]
        if plan.has_jetstream:
            require_modules("nats")
            systems.append(JetStreamCalls(root / "jetstream", plan.sizes, process_count))
        cases = [[_case(row, system) for system in systems] for row in rows]
        rounds = measure_cases(systems, [case for own in cases for case in own if case], plan.round_count)
    ours, *others = (system.name for system in systems)
    headings = ["call", "bytes", "client", "callers"]
    compared = [heading for name in others for heading in (name, "gain")]
    found = [[rounds.get(case) for case in own] for own in cases]
    for unit, cells_of in (("calls/s", _rate_cells), ("CPU µs in callers + servers", _cpu_cells)):
        body = [[*row.cells, *cells_of(*own)] for row, own in zip(rows, found, strict=True)]
        yield markdown([*headings, f"{ours}, {unit}", *compared], body)


def _rows(plan: Plan) -> Iterator[_Row]:
    for call, size, client, callers in product(plan.calls, plan.sizes, plan.clients, plan.callers):
        if call == LOCK and size != plan.sizes[0]:
            continue
        count, noun = _CONCURRENT[client]
        label = {ONE: "one", MANY: f"{count} {noun}", PROCESSES: f"{_PROCESS_COUNT} processes"}[callers]
        job = Job(call, count if callers == MANY else 1, plan.seconds, size, client)
        cells = [call, "" if call == LOCK else f"{size:,}", client, label]
        yield _Row(cells, job, _PROCESS_COUNT if callers == PROCESSES else 1)


def _case(row: _Row, system: System) -> Case | None:
    """Return the system's case for a row, unless it has no such call."""
    if not isinstance(system, JetStreamCalls):
        return Case(system.name, row.job, row.process_count)
    if row.job.load == LOCK:
        return None
    # A lone caller would run the event loop itself, and needs no second thread.
    job = structs.replace(row.job, style=ASYNCIO) if row.job.outstanding == 1 else row.job
    return Case(system.name, job, row.process_count)


def _rate_cells(ours: list[Measured], *others: list[Measured] | None) -> Iterator[str]:
    def rates(rounds: list[Measured]) -> list[float]:
        return [each.per_second for each in rounds]

    yield rounded(median(rates(ours)))
    for theirs in others:
        yield from (rounded(median(rates(theirs))), ratio(rates(ours), rates(theirs))) if theirs else ("–", "–")


def _cpu_cells(ours: list[Measured], *others: list[Measured] | None) -> Iterator[str]:
    def cell(rounds: list[Measured]) -> str:
        return " + ".join(rounded(1e6 * median(part)) for part in zip(*map(_cpu_seconds, rounds), strict=True))

    def totals(rounds: list[Measured]) -> list[float]:
        return [sum(_cpu_seconds(each)) for each in rounds]

    yield cell(ours)
    for theirs in others:
        yield from (cell(theirs), ratio(totals(theirs), totals(ours))) if theirs else ("–", "–")


def _cpu_seconds(measured: Measured) -> tuple[float, float]:
    """Return the CPU time for one call in the callers, and in all servers."""
    return measured.load_seconds_each, sum(map(sum, measured.cpu_seconds.values())) / max(measured.total, 1)
