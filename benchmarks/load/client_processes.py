"""Runs each outstanding operation in its own process with its own connections, like a fleet of workers.

All processes share one measurement window.
"""

import multiprocessing
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from multiprocessing.connection import Connection

from benchmarks.load.base import Window
from benchmarks.measuring import Job, Sample, histogram

OpenCycle = Callable[[str], AbstractContextManager[Callable[[], None]]]
"""Connects as the named client, and yields a function that runs one operation. It must be picklable."""

_BEGIN_SECONDS = 0.5


def run_in_processes(job: Job, open_cycle: OpenCycle, *modules: str) -> Sample:
    """Start the processes, and start measuring once each has completed one operation.

    The `modules` are imported once for all of them.
    """
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(list(modules))
    with ExitStack() as stack:
        pipes = []
        for number in range(job.outstanding):
            ours, theirs = context.Pipe()
            process = context.Process(target=_work, args=(open_cycle, f"{job.prefix}-{number}", theirs), daemon=True)
            process.start()
            theirs.close()
            stack.callback(process.join)
            pipes.append(stack.enter_context(ours))
        for pipe in pipes:
            pipe.recv()
        window = Window(job, time.perf_counter() + _BEGIN_SECONDS)
        for pipe in pipes:
            pipe.send(window)
        results = [pipe.recv() for pipe in pipes]
    found = [latency for seen, _ in results for latency in seen.latencies]
    return Sample(
        len(found),
        job.seconds,
        sum(seen.total for seen, _ in results),
        histogram(found),
        sum(cpu for _, cpu in results),
    )


def _work(open_cycle: OpenCycle, name: str, pipe: Connection) -> None:
    with open_cycle(name) as cycle:
        cycle()
        pipe.send(None)
        window = pipe.recv()
        cpu_before = time.process_time()
        while (sent_at := time.perf_counter()) < window.end:
            if sent_at < window.begin:
                cpu_before = time.process_time()
            cycle()
            window.answered(sent_at, time.perf_counter())
        pipe.send((window, time.process_time() - cpu_before))
