"""The virtual clock, the queue of events and the trace of a simulated run.

A run never waits for real time. An event is a function and the virtual time to call it. Events of the same time run in
the order in which they were scheduled. All random numbers come from streams that derive from one seed, so the same plan
and seed give the same run.
"""

import heapq
import math
from collections import Counter
from collections.abc import Callable
from random import Random

from redpaxos.simulation.world.trace import Trace

Act = Callable[[], None]


class World:
    """Holds the virtual time, the random streams and the trace of one run."""

    def __init__(self, seed: int) -> None:
        self.now = 0.0
        self.step_count = 0
        self.trace = Trace()
        # How often each kind of fault took effect.
        self.fired: Counter[str] = Counter()
        self._seed = seed
        self._heap: list[tuple[float, int, Act]] = []
        # Numbers the events, so that those of the same time keep their order.
        self._planned_count = 0
        self._moment_count = 0

    def stream(self, name: str) -> Random:
        """Return the random stream of this name.

        Streams are independent, so removing a part of a run does not change the others.
        """
        return Random(f"{self._seed}/{name}")

    def at(self, time: float, act: Act) -> None:
        """Call `act` at this virtual time."""
        self._planned_count += 1
        heapq.heappush(self._heap, (time, self._planned_count, act))

    def after(self, seconds: float, act: Act) -> None:
        """Call `act` after this much virtual time."""
        self.at(self.now + seconds, act)

    def next_time(self) -> float:
        """Return the time of the next event, or infinity if there is none."""
        return self._heap[0][0] if self._heap else math.inf

    def step(self) -> None:
        """Run the next event."""
        self.now, _, act = heapq.heappop(self._heap)
        self.step_count += 1
        act()

    def moment(self) -> int:
        """Return the next logical timestamp, which is greater than all earlier ones."""
        self._moment_count += 1
        return self._moment_count

    def note(self, who: str, what: object) -> None:
        """Add a line to the trace. `what` is rendered only when the trace is read."""
        self.trace.notes.append((self.now, who, what))
