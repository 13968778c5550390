"""Measure the latency of `propose()` across hosts, when calls arrive at random and do not wait for each other."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.calls import PROPOSE
from benchmarks.links import across_hosts
from benchmarks.measuring import Job, Measured, percentile
from benchmarks.report import markdown, milliseconds, ratio
from benchmarks.rounds import Case, measure_cases
from benchmarks.systems.processes import Checkout
from benchmarks.systems.redpaxos_cluster import calling_clusters

_ORDER_BYTES = 1024
# The most threads of a blocking caller. Further arrivals wait for one, and that time counts.
_THREAD_COUNT = 200


class Plan(NamedTuple):
    """What to measure. Each combination of a rate and a client is a row."""

    rates: Sequence[int]
    clients: Sequence[str]
    layout: str
    round_count: int
    seconds: float


def compare_arrivals(plan: Plan, checkouts: Sequence[Checkout]) -> Iterator[str]:
    """Yield a table of percentiles over the calls of all rounds. A gain above 1 favours this checkout."""
    jobs = [
        Job(PROPOSE, _THREAD_COUNT, plan.seconds, _ORDER_BYTES, client, rate=rate)
        for rate, client in product(plan.rates, plan.clients)
    ]
    with TemporaryDirectory(prefix="redpaxos-bench-") as directory, across_hosts(Path(directory)) as route:
        systems = calling_clusters(Path(directory), checkouts, plan.layout, route, sizes=[_ORDER_BYTES], client_count=1)
        rounds = measure_cases(systems, [Case(each.name, job) for job in jobs for each in systems], plan.round_count)
    rows = []
    for job in jobs:
        ours, *others = (rounds[Case(each.name, job)] for each in systems)
        cells = [f"{job.rate:,}", job.style, f"{_pooled(ours).total():,}", *_percentiles(ours)]
        for theirs in others:
            cells += [*_percentiles(theirs), ratio(_medians(theirs), _medians(ours))]
        rows.append(cells)
    our_name, *names = (each.name for each in systems)
    compared = [heading for name in names for heading in (f"{name}, median", "p99", "gain of the median")]
    yield markdown(["arrivals/s", "client", "calls", f"{our_name}, median ms", "p99", *compared], rows)


def _pooled(rounds: list[Measured]) -> Counter[int]:
    return sum((Counter(each.histogram) for each in rounds), Counter())


def _percentiles(rounds: list[Measured]) -> list[str]:
    return [milliseconds(percentile(_pooled(rounds), share)) for share in (0.5, 0.99)]


def _medians(rounds: list[Measured]) -> list[float]:
    return [percentile(each.histogram, 0.5) for each in rounds]
