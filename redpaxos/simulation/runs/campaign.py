"""Run many seeds on all cores and aggregate the results. A campaign can be stopped and resumed."""

import gc
import os
import signal
import sys
import threading
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import closing
from functools import partial
from itertools import islice
from multiprocessing import active_children, parent_process
from pathlib import Path

import msgspec
from msgspec import Struct, field

from redpaxos.rpc.invalid import struct_from_json
from redpaxos.simulation.checkers.invariants import Violation
from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.plan import WALK
from redpaxos.support.text import decode_text, read_file

SEEDS_PER_PART = 10
"""The number of runs that are aggregated into one reported result."""


class Totals(Struct):
    """Aggregate statistics of many runs."""

    run_count: int = 0
    step_count: int = 0
    virtual_seconds: float = 0.0
    slowest_recovery_seconds: float = 0.0
    chosen_count: int = 0
    packed_count: int = 0
    fired: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    # The violations by seed.
    violations: dict[int, Violation] = {}

    def add(self, other: Totals) -> None:
        """Merge the totals of other runs into these."""
        self.run_count += other.run_count
        self.step_count += other.step_count
        self.virtual_seconds += other.virtual_seconds
        self.slowest_recovery_seconds = max(self.slowest_recovery_seconds, other.slowest_recovery_seconds)
        self.chosen_count += other.chosen_count
        self.packed_count += other.packed_count
        self.fired.update(other.fired)
        self.outcomes.update(other.outcomes)
        self.violations |= other.violations


class Campaign(Struct):
    """A range of seeds, and the totals of those that have already run."""

    first_seed: int
    run_count: int
    scheduler: str = WALK
    summary: Totals = field(default_factory=Totals)

    @property
    def next_seed(self) -> int:
        """Return the first seed that has not run."""
        return self.first_seed + self.summary.run_count

    @property
    def seeds(self) -> range:
        """Return the seeds that have not run."""
        return range(self.next_seed, self.first_seed + self.run_count)

    def run_remaining(self, jobs: int) -> Iterator[Totals]:
        """Run the remaining seeds in small chunks in `jobs` processes. Yield each chunk's totals after merging them."""
        seeds = self.seeds
        parts = (
            partial(run_seeds, seeds[at : at + SEEDS_PER_PART], self.scheduler)
            for at in range(0, len(seeds), SEEDS_PER_PART)
        )
        # The summary must have no gaps, so chunks that finish early wait here, keyed by their first seed.
        early: dict[int, Totals] = {}
        with closing(side_by_side(parts, jobs)) as results:
            for index, result in results:
                early[seeds[index * SEEDS_PER_PART]] = result
                while (part := early.pop(self.next_seed, None)) is not None:
                    self.summary.add(part)
                    yield part

    def save(self, path: Path) -> None:
        """Write the campaign to a file, so that it can be continued."""
        write_whole(path, msgspec.json.encode(self))

    @classmethod
    def load(cls, path: Path) -> Campaign:
        """Read a campaign from a file. Raise ValueError with a one-line message if the file is invalid."""
        try:
            return struct_from_json(decode_text(read_file(path)).encode(), cls, _counter)
        except ValueError as error:
            raise ValueError(f"{path} has no results of `redpaxos sim run`: {error}") from error


def run_seeds(seeds: Iterable[int], scheduler: str = WALK) -> Totals:
    """Run the seeds one after the other, and return the summary."""
    total = Totals()
    was_collecting = gc.isenabled()
    # The objects of a run form reference cycles and are freed together, so one garbage collection for each part is
    # enough.
    gc.disable()
    try:
        for seed in seeds:
            total.add(summarize(seed, run(seed, scheduler=scheduler)))
            if total.run_count % SEEDS_PER_PART == 0:
                gc.collect()
    finally:
        if was_collecting:
            gc.enable()
    return total


def summarize(seed: int, result: Result) -> Totals:
    """Return the summary of a single run."""
    return Totals(
        run_count=1,
        step_count=result.step_count,
        virtual_seconds=result.virtual_seconds,
        slowest_recovery_seconds=result.recovery_seconds if result.violation is None else 0.0,
        chosen_count=result.chosen_count,
        packed_count=result.packed_count,
        fired=result.fired,
        outcomes=result.outcomes,
        violations={} if result.violation is None else {seed: result.violation},
    )


def side_by_side[T](parts: Iterable[Callable[[], T]], jobs: int) -> Generator[tuple[int, T]]:
    """Run the tasks in `jobs` processes, and yield the index and result of each as it finishes.

    With one job, they run in the current process.
    """
    left = enumerate(parts)
    if jobs <= 1:
        yield from ((index, part()) for index, part in left)
        return
    # The caller's own child processes must survive if the workers are terminated.
    others = active_children()
    with ProcessPoolExecutor(jobs, initializer=_start_worker) as pool:
        try:
            running = {pool.submit(part): index for index, part in islice(left, jobs)}
            while running:
                ended = next(as_completed(running))
                # The free worker gets the next part, if one is left.
                running |= {pool.submit(part): index for index, part in islice(left, 1)}
                yield running.pop(ended), ended.result()
        except BaseException:
            # After Ctrl-C, an error or the close of this generator, the pool would wait for the parts that still run.
            for worker in set(active_children()).difference(others):
                worker.terminate()
            raise


def write_whole(path: Path, content: bytes) -> None:
    """Write a file atomically."""
    fresh = path.with_name(f"{path.name}.new")
    fresh.write_bytes(content)
    fresh.replace(path)


def _counter(kind: type, found: dict[str, int]) -> Counter[str]:
    """Convert a JSON object decoded by msgspec to a Counter."""
    return Counter(found)


def core_count() -> int:
    """Return how many processes can run at the same time."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def _start_worker() -> None:
    """Set up a worker to leave Ctrl-C to its parent, and to exit on SIGTERM or when the parent dies."""
    # The handler does nothing on purpose. With SIG_IGN, the worker's own children would ignore Ctrl-C too.
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.Thread(target=_end_with_parent, daemon=True).start()
    # Later collections need not look at the objects that the worker has at its start.
    gc.freeze()


def _end_with_parent() -> None:
    """Wait for the parent process to exit, and then exit immediately."""
    if (parent := parent_process()) is not None:
        parent.join()
        os._exit(1)
