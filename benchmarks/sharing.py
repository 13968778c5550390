"""How long jobs wait when four workers share them. Each worker runs one job at a time, and a job only sleeps."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from statistics import median, quantiles
from typing import NamedTuple

from benchmarks.report import markdown, rounded
from benchmarks.systems.processes import retry
from benchmarks.task_queues import set_up
from tests.helpers.shops import Shop

_WORKER_COUNT = 4
_JOBS_PER_SECOND = 20
_SHORT_SECONDS = 0.05
_LONG_COUNT = 4
# A long job takes between these shares of a round.
_LONG_SHARES = 0.25, 0.5
_OWN_WORKER = """
import redpaxos

def handle(entry):
    perform(*entry.value)

def send(*job):
    client.propose(job)

client = redpaxos.connect()
"""
_NO_PREFETCH = "app.conf.worker_disable_prefetch = True"
# The first job only connects. Its delay would otherwise turn the first arrivals into a burst.
_SENDER = """
send(-1, 0)
began = time.time()
for number, (at, seconds) in enumerate({jobs}):
    time.sleep(max(0, began + at - time.time()))
    note("sent", number)
    send(number, seconds)
"""


class _System(NamedTuple):
    name: str
    kind: str  # That of task_queues.py.
    is_ours: bool
    source: str = ""


# The peers prefetch as little as they can, as their manuals advise for long jobs.
_SYSTEMS = (
    _System("`consumer run --unordered`", "Dramatiq", is_ours=True, source=_OWN_WORKER),
    _System("Celery, `acks_late`", "Celery, `acks_late`", is_ours=True),
    _System("the same on Redis", "Celery, `acks_late`", is_ours=False, source=_NO_PREFETCH),
    _System("Dramatiq", "Dramatiq", is_ours=True),
    _System("the same on Redis", "Dramatiq", is_ours=False),
)


def compare_sharing(round_count: int, seconds: float) -> Iterator[str]:
    """Yield the waits from sending a job to its start. All systems get the same jobs at the same time."""
    rounds = [_measure(_jobs(random.Random(seed), seconds)) for seed in range(round_count)]
    rows = []
    for system, own in zip(_SYSTEMS, zip(*rounds, strict=True), strict=True):
        figures = [(median(waits), quantiles(waits, n=20, method="inclusive")[-1], max(waits)) for waits in own]
        rows.append([system.name, *(rounded(1e3 * median(each)) for each in zip(*figures, strict=True))])
    yield markdown(["wait, ms", "median", "95th percentile", "longest"], rows)


def _jobs(rng: random.Random, seconds: float) -> list[tuple[float, float]]:
    """Return the arrival and the duration of each job."""
    arrivals = sorted(rng.uniform(0, seconds) for _ in range(max(2 * _LONG_COUNT, round(_JOBS_PER_SECOND * seconds))))
    durations = [seconds * rng.uniform(*_LONG_SHARES) for _ in range(_LONG_COUNT)]
    durations += [_SHORT_SECONDS] * (len(arrivals) - _LONG_COUNT)
    rng.shuffle(durations)
    return list(zip(arrivals, durations, strict=True))


def _measure(jobs: list[tuple[float, float]]) -> list[list[float]]:
    """Return each job's wait in each system."""
    with ExitStack() as stack:
        shops = []
        for system in _SYSTEMS:
            shops.append(stack.enter_context(set_up(system.kind, is_ours=system.is_ours, source=system.source)).shop)
            _start_workers(shops[-1], system)
        with ThreadPoolExecutor(len(shops)) as pool:
            return list(pool.map(lambda shop: _waits(shop, jobs), shops))


def _start_workers(shop: Shop, system: _System) -> None:
    """Return once each worker has run a job. Those jobs have negative numbers."""
    for _ in range(_WORKER_COUNT):
        if system.source == _OWN_WORKER:
            shop.start("redpaxos", "consumer", "run", "jobs", "--handler=shop:handle", "--unordered", "--from=start")
        else:
            shop.worker(1, dramatiq_queue_prefetch="1")
    numbers = count(-1, -1)

    def have_all_worked() -> bool:
        number = next(numbers)
        shop.run(f"for _ in range(20): send({number}, {_SHORT_SECONDS})")
        retry(lambda: shop.counts("finished")[number] >= 20, "the first jobs")
        return len({worker for _, worker, _ in shop.events("started")}) == _WORKER_COUNT

    retry(have_all_worked, "the workers")


def _waits(shop: Shop, jobs: list[tuple[float, float]]) -> list[float]:
    shop.run(_SENDER.format(jobs=jobs))
    retry(lambda: shop.counts("started").keys() >= set(range(len(jobs))), "the jobs")
    started = {number: time for number, _, time in reversed(shop.events("started"))}
    return [started[number] - time for number, _, time in shop.events("sent")]
