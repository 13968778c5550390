"""Make calls from threads or asyncio tasks, either in a closed loop or at random arrivals."""

import asyncio
import os
import selectors
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count, cycle
from random import Random

from benchmarks.documents import Document, varied_orders
from benchmarks.load.base import Window
from benchmarks.load.cpu import CpuClock, watch
from benchmarks.measuring import Job, Sample, histogram

TIMEOUT_SECONDS = 60.0
DELAY_SECONDS = 3600
"""No delayed value becomes due during a run."""
_CUSTOMER_COUNT = 1000


class Caller:
    """The state of one thread or task."""

    def __init__(self, name: str, orders: Iterator[Document]) -> None:
        self.name = name
        self.orders = orders
        # The condition of its next append to its own stream.
        self.version = 0
        self._numbers = count()

    def new_id(self) -> str:
        """Return an id that no other call has."""
        return f"{self.name}-{next(self._numbers)}"


class Callers:
    """Runs jobs. `Job.rate` chooses random arrivals, which are timed from when they were due."""

    def __init__(self, sizes: str) -> None:
        self._orders = {size: cycle(varied_orders(size, os.getpid())) for size in map(int, sizes.split(","))}
        self.customers = cycle(range(_CUSTOMER_COUNT))
        # Every system gets the same arrivals.
        self._random = Random(0)
        # Unlike epoll, select supports timeouts below a millisecond.
        self.runner = asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selectors.SelectSelector()))

    def in_threads(self, job: Job, call: Callable[[Caller], object]) -> Sample:
        """Run a job with `outstanding` threads."""
        window = Window(job, time.perf_counter())

        def repeat(caller: Caller) -> None:
            while (sent_at := time.perf_counter()) < window.end:
                call(caller)
                window.answered(sent_at, time.perf_counter())

        def arrive(caller: Caller, due_at: float) -> None:
            call(caller)
            window.served(due_at, time.perf_counter())

        def run() -> None:
            with ThreadPoolExecutor(job.outstanding) as pool:
                if job.rate:
                    calls = []
                    for due_at, caller in self._arrivals(job, window):
                        time.sleep(max(0.0, due_at - time.perf_counter()))
                        calls.append(pool.submit(arrive, caller, due_at))
                else:
                    calls = [pool.submit(repeat, self._caller(job, number)) for number in range(job.outstanding)]
            for each in calls:
                each.result()

        return _sample(job, window, run)

    def in_tasks(self, job: Job, call: Callable[[Caller], Awaitable[object]]) -> Sample:
        """Run a job with `outstanding` tasks, or with a task for each arrival."""
        window = Window(job, time.perf_counter())

        async def repeat(caller: Caller) -> None:
            while (sent_at := time.perf_counter()) < window.end:
                await call(caller)
                window.answered(sent_at, time.perf_counter())

        async def arrive(caller: Caller, due_at: float) -> None:
            await call(caller)
            window.served(due_at, time.perf_counter())

        async def run() -> None:
            async with asyncio.TaskGroup() as tasks:
                if job.rate:
                    for due_at, caller in self._arrivals(job, window):
                        if (early_seconds := due_at - time.perf_counter()) > 0:
                            await asyncio.sleep(early_seconds)
                        tasks.create_task(arrive(caller, due_at))
                else:
                    for number in range(job.outstanding):
                        tasks.create_task(repeat(self._caller(job, number)))

        return _sample(job, window, lambda: self.runner.run(run()))

    def _caller(self, job: Job, number: int) -> Caller:
        return Caller(f"{job.prefix}-{os.getpid()}-{number}", self._orders[job.value_bytes])

    def _arrivals(self, job: Job, window: Window) -> list[tuple[float, Caller]]:
        """Return the times of a Poisson process, including those of the warm-up, each with a caller."""
        arrivals = []
        offset_seconds = 0.0
        while (offset_seconds := offset_seconds + self._random.expovariate(job.rate)) < window.end - window.opened_at:
            arrivals.append((window.opened_at + offset_seconds, self._caller(job, len(arrivals))))
        return arrivals


def _sample(job: Job, window: Window, run: Callable[[], None]) -> Sample:
    cpu = CpuClock(window)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(watch, cpu, window)
        run()
    return Sample(len(window.latencies), job.seconds, window.total, histogram(window.latencies), cpu.seconds)
