"""Keep all timers of an actor in one heap, which the actor's own thread checks while it waits for messages."""

import heapq
import itertools
import time
from collections.abc import Callable
from functools import partial
from typing import Protocol

Withdraw = Callable[[], object]


class Timers(Protocol):
    """The port, because the simulator has a clock of its own."""

    def after(self, seconds: float, callback: Callable[[], None]) -> Withdraw | None:
        """Call `callback` once after this time; it only enqueues. Return how to withdraw it, if that saves a wake-up."""
        ...


class HeapTimers:
    """The timers of one actor, used by its thread alone."""

    def __init__(self) -> None:
        # When each timer is due, and its number. One that was withdrawn stays until it is the first, but has no callback.
        self._heap: list[tuple[float, int]] = []
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._numbers = itertools.count()

    def after(self, seconds: float, callback: Callable[[], None]) -> Withdraw:
        """Call `callback` once after this time, from run_due(), unless it is withdrawn."""
        number = next(self._numbers)
        self._callbacks[number] = callback
        heapq.heappush(self._heap, (time.monotonic() + seconds, number))
        return partial(self._callbacks.pop, number, None)

    def run_due(self, longest_seconds: float) -> float:
        """Call what is due, in order of time. Return the seconds until the next timer, at most `longest_seconds`."""
        while self._heap:
            due, number = self._heap[0]
            if number in self._callbacks and (seconds := due - time.monotonic()) > 0:
                return min(seconds, longest_seconds)
            heapq.heappop(self._heap)
            if (callback := self._callbacks.pop(number, None)) is not None:
                callback()
        return longest_seconds
