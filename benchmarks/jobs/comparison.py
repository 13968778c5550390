"""Give each system the same orders in interleaved rounds, and check that its worker handles each of them once."""

import json
import os
import select
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec import Struct

from benchmarks.conditions import gather, is_memory
from benchmarks.jobs.systems import JobSystem, dramatiq_system, jetstream_system, redpaxos_system, streams_system
from benchmarks.jobs.workers import REPORT_PREFIX, URL_VARIABLE
from benchmarks.log.base import retry
from benchmarks.log.comparison import JETSTREAM, STREAMS
from benchmarks.log.jetstream import find_nats
from benchmarks.published import compared
from benchmarks.report import markdown
from benchmarks.systems.checkout import THIS_CHECKOUT
from benchmarks.systems.processes import Child, ProcessError, cpu_seconds_of
from tests.helpers.processes import family_of

COMMAND, LEARNER, DRAMATIQ = "consumer run --handler", "an ephemeral learner", "Dramatiq"
BACKLOG, BURST = "backlog, orders/s", "burst, orders/s"
STEADY, LONE = "median delay at 100 orders/s, µs", "median delay of a lone order, µs"
IDLE, MEMORY = "idle CPU of all processes, µs/s", "memory of all processes, MiB"
DEPLOY = "from a worker's start to its first call, ms"

_STEADY_PAUSE_SECONDS = 0.01
# Within this time, all processes have finished with a lone order.
_LONE_PAUSE_SECONDS = 0.003
# Within this time, followers have caught up, and a worker has stored its position.
_SETTLE_SECONDS = 1.2
_IDLE_SECONDS = 2.0
_REPORT_SECONDS = 120.0
_PIPELINE_COUNT = 100
# Dramatiq syncs several times for each order, so its backlog and its burst are smaller by this factor.
_DRAMATIQ_DIVISOR = 10

OpenSystem = Callable[[Path], AbstractContextManager[JobSystem]]


class Plan(Struct, frozen=True):
    """How much to measure."""

    round_count: int
    order_count: int  # In a backlog or a burst.
    delay_count: int = 150


class Outcome(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    figures: dict[str, dict[str, list[float]]] = {}  # By load and system, for each round.


class Call(NamedTuple):
    """A call of the handler. Its times are those of the machine's monotonic clock."""

    number: int
    sent_at: float
    handled_at: float


def run_jobs(plan: Plan, report_progress: Callable[[str], None], data_directory: Path | None) -> Outcome:
    """Measure all loads. Each round starts every system from scratch, one at a time."""
    with TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory) as temporary:
        root = Path(temporary).resolve()
        outcome = Outcome(gather(root))
        outcome.conditions["rounds"] = f"{plan.round_count} of {plan.order_count:,} orders; Dramatiq gets a tenth"
        if is_memory(root):
            outcome.conditions["WARNING"] = "the data is in memory: name a directory on a disk with --data-dir"
        systems = list(_find_systems(outcome.conditions).items())
        for number in range(plan.round_count):
            for name, open_system in systems:
                report_progress(f"round {number + 1} of {plan.round_count}: {name}")
                order_count = plan.order_count // (_DRAMATIQ_DIVISOR if name == DRAMATIQ else 1)
                with TemporaryDirectory(dir=root) as directory, open_system(Path(directory)) as system:
                    outcome.conditions[name] = system.about
                    for load, figure in _Round(system, Path(directory)).measure(order_count, plan.delay_count):
                        outcome.figures.setdefault(load, {}).setdefault(name, []).append(figure)
            systems.reverse()
        return outcome


def _find_systems(conditions: dict[str, str]) -> dict[str, OpenSystem]:
    """Return the installed systems, and note the missing ones in `conditions`."""
    systems: dict[str, OpenSystem] = {
        COMMAND: partial(redpaxos_system, has_learner=False),
        LEARNER: partial(redpaxos_system, has_learner=True),
        STREAMS: streams_system,
    }
    if find_spec("dramatiq"):
        systems[DRAMATIQ] = dramatiq_system
    if (program := find_nats()) and find_spec("nats"):
        systems[JETSTREAM] = partial(jetstream_system, program=program)
    for name in {DRAMATIQ, JETSTREAM} - systems.keys():
        conditions[name] = "left out: see benchmarks/peers/install.sh"
    return systems


class _Round:
    """The loads of one system."""

    def __init__(self, system: JobSystem, directory: Path) -> None:
        self._system = system
        self._directory = directory
        self._sent_count = 0
        self._handled_count = 0

    def measure(self, order_count: int, delay_count: int) -> Iterator[tuple[str, float]]:
        """Yield each load with its figure."""
        self._store(order_count)
        with closing(self._start_worker()) as worker:
            calls = self._await_calls(worker)
            yield BACKLOG, order_count / (calls[-1].handled_at - calls[0].handled_at)
            time.sleep(_SETTLE_SECONDS)
            began = time.monotonic()
            self._publish(order_count, order_count)
            yield BURST, order_count / (self._await_calls(worker)[-1].handled_at - began)
            time.sleep(_SETTLE_SECONDS)
            yield from self._delays(worker, delay_count)
            time.sleep(_SETTLE_SECONDS)
            yield from _idle_costs([*self._system.pids, *family_of(worker.pid)])
        self._store(1)
        began = time.monotonic()
        with closing(self._start_worker()) as worker:
            yield DEPLOY, 1e3 * (self._await_calls(worker)[0].handled_at - began)

    def _delays(self, worker: Child, count: int) -> Iterator[tuple[str, float]]:
        began = time.monotonic()
        for number in range(count):
            time.sleep(max(0.0, began + number * _STEADY_PAUSE_SECONDS - time.monotonic()))
            self._publish(1, count)
        calls = {STEADY: self._await_calls(worker), LONE: []}
        for _ in range(count):
            time.sleep(_LONE_PAUSE_SECONDS)
            self._publish(1, 1)
            calls[LONE] += self._await_calls(worker)
        for load, own in calls.items():
            yield load, 1e6 * median(each.handled_at - each.sent_at for each in own)

    def _start_worker(self) -> Child:
        command = [*THIS_CHECKOUT.prefix, f"{URL_VARIABLE}={self._system.url}", sys.executable, "-m"]
        return Child([*command, *self._system.worker], self._directory / "worker.log", talks=True)

    def _publish(self, count: int, load_count: int) -> None:
        numbers = range(self._sent_count, self._sent_count + count)
        self._sent_count += count
        for first in range(0, count, _PIPELINE_COUNT):
            order = {"item": "tea", "sent_at": time.monotonic(), "load_count": load_count}
            self._system.publish([order | {"number": each} for each in numbers[first : first + _PIPELINE_COUNT]])

    def _store(self, count: int) -> None:
        self._publish(count, count)
        retry(lambda: self._system.has_stored(self._sent_count), "all published orders are stored")
        time.sleep(_SETTLE_SECONDS)

    def _await_calls(self, worker: Child) -> list[Call]:
        """Return the calls for all orders that have been sent since the last report."""
        pipe = worker.process.stdout
        assert pipe is not None
        output = ""
        while "\n" not in (report := output.partition(REPORT_PREFIX)[2]):
            has_output = select.select([pipe], [], [], _REPORT_SECONDS)[0]
            if not (has_output and (chunk := os.read(pipe.fileno(), 1 << 20))):
                raise worker.fail("it has not handled all orders")
            output += chunk.decode()
        calls = [Call(*each) for each in json.loads(report.partition("\n")[0])]
        check_calls(calls, range(self._handled_count, self._sent_count))
        self._handled_count = self._sent_count
        return calls


def check_calls(calls: list[Call], numbers: range) -> None:
    """Raise ProcessError unless each of these orders has exactly one call."""
    if sorted(each.number for each in calls) != list(numbers):
        raise ProcessError(f"a worker has lost or repeated one of the orders {numbers[0]} to {numbers[-1]}")


def _idle_costs(pids: list[int]) -> Iterator[tuple[str, float]]:
    before = sum(map(cpu_seconds_of, pids))
    time.sleep(_IDLE_SECONDS)
    yield IDLE, 1e6 * (sum(map(cpu_seconds_of, pids)) - before) / _IDLE_SECONDS
    # The proportional size divides each shared page among its processes.
    fields = [Path(f"/proc/{pid}/smaps_rollup").read_text().split() for pid in pids]
    yield MEMORY, sum(int(each[each.index("Pss:") + 1]) for each in fields) / 1024


def jobs_table(outcome: Outcome) -> str:
    """Return the results as a Markdown table. A ratio is ours / theirs, so for a cost a low one is better."""
    rows = [
        [load, name, *compared(figures[COMMAND], theirs)]
        for load, figures in outcome.figures.items()
        for name, theirs in figures.items()
        if name != COMMAND
    ]
    return markdown(["load", "beside", COMMAND, "theirs", "median ratio", "lowest to highest"], rows)
