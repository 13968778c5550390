"""Measures the CPU time of a load generator, which shows whether it was the bottleneck."""

import time

from benchmarks.load.base import Window


class CpuClock:
    """This process's CPU time within a window."""

    def __init__(self, window: Window) -> None:
        self._window = window
        self._begin: float | None = None
        self.seconds = 0.0

    def sample(self, now: float) -> None:
        """Sample the CPU time. Call this periodically."""
        if self._begin is None and now >= self._window.begin:
            self._begin = time.process_time()
        if self._begin is not None and now <= self._window.end:
            self.seconds = time.process_time() - self._begin


def watch(cpu: CpuClock, window: Window) -> None:
    """Sample the clock at the start and end of the window, while other threads generate the load."""
    for moment in (window.begin, window.end):
        time.sleep(max(0.0, moment - time.perf_counter()))
        cpu.sample(moment)
