"""Run blocking code as coroutines, in virtual time."""

from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count
from math import inf

from greenlet import GreenletExit, getcurrent, greenlet

from redpaxos.simulation.checkers.invariants import Violation

_STEP_COUNT = 300_000
_STEP_SECONDS = 1e-6  # Time passes even in a busy loop.


@dataclass(eq=False)
class Process:
    """A group of coroutines that die or lose their connection together."""

    number: int
    is_dead: bool = False
    silent_since: float = inf
    faults: list = field(default_factory=list)  # Each replaces one of its next writes.


class Loop:
    def __init__(self, rng):
        self.rng = rng
        self.now = 0.0
        self.violation = None
        self._hub = getcurrent()
        self._tasks = []
        self._alarms = []
        self._numbers = count()
        self._is_over = False

    @property
    def process(self):
        return getcurrent().process

    def require(self, holds, rule, text):
        """End the run at the first violation. This raises nothing, because a worker would catch that."""
        if not holds and self.violation is None:
            self.violation = Violation(f"violation of {rule}", f"at {self.now:.3f} s, {text}")

    def spawn(self, act, process=None, after=0.0):
        task = greenlet(act, self._hub)
        task.process, task.ticket = process or self.process, 0
        self._tasks.append(task)
        self.wake(task, after)
        return task

    def wake(self, task, seconds):
        heappush(self._alarms, (self.now + seconds + _STEP_SECONDS, next(self._numbers), task, task.ticket))

    def sleep(self, seconds):
        if self._is_over:
            raise GreenletExit
        self.wake(getcurrent(), seconds)
        self._hub.switch()

    def run(self, script):
        """Run until the script ends, or a rule is violated."""
        main = self.spawn(script, Process(-1))
        try:
            for _ in range(_STEP_COUNT):
                if main.dead or self.violation:
                    return self.violation
                time, _, task, ticket = heappop(self._alarms)
                if ticket == task.ticket and not task.process.is_dead:
                    self.now = time
                    task.ticket += 1
                    task.switch()
            return Violation("violation of progress", f"at {self.now:.3f} s, the workers are in a busy loop")
        finally:
            self._is_over = True
            for task in self._tasks:
                task.throw()


class Bell:
    """Replaces the Bell of redpaxos/rpc/futures.py."""

    def __init__(self, loop):
        self._loop = loop
        self._is_rung = False
        self._sleeper = None

    def ring(self):
        self._is_rung = True
        if self._sleeper is not None:
            self._loop.wake(self._sleeper, 0.0)

    def sleep(self, timeout):
        if not self._is_rung:
            self._sleeper = getcurrent()
            self._loop.sleep(inf if timeout is None else timeout)
        self._sleeper, self._is_rung = None, False


class Lock:
    """Sometimes lets other coroutines run first, as a thread that waits for a lock would."""

    def __init__(self, loop):
        self._loop = loop

    def __enter__(self):
        if self._loop.rng.random() < 0.05:
            self._loop.sleep(0.001)

    def __exit__(self, *_):
        pass
