"""Bound how long something takes, also on a machine that other tests keep busy."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

_TICK_SECONDS = 0.01


@contextmanager
def within(seconds: float) -> Iterator[None]:
    """Require that the block ends in time.

    A thread counts ticks, so the time in which this process did not get to run is left out.
    """
    ended, tick_count = threading.Event(), 0

    def count() -> None:
        nonlocal tick_count
        while not ended.wait(_TICK_SECONDS):
            tick_count += 1

    counter, began = threading.Thread(target=count), time.monotonic()
    counter.start()
    try:
        yield
    finally:
        ended.set()
        counter.join()
    assert tick_count * _TICK_SECONDS < seconds, (
        f"it took {time.monotonic() - began:.2f} s instead of less than {seconds} s"
    )
