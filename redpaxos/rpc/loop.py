"""Run coroutines and timers on one thread, in turns. The clock is an argument, so the same code runs in real and in simulated time."""

import heapq
import math
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable
from functools import partial
from itertools import count
from typing import Any, TypeAlias, TypeVar

from redpaxos.errors import CLOSED, NotDoneError, RedpaxosError
from redpaxos.rpc.futures import Reply, log_failure

T = TypeVar("T")

Work: TypeAlias = Coroutine[None, None, T]
Timer: TypeAlias = list[Any]
"""When it is due, a number that breaks ties, and what to call; None in that place once it is cancelled."""

_SPARE_TIMER_COUNT = 1024


class Loop:
    """A loop whose owner calls turn() whenever something has happened or is due. A task is known by the reply that gets its result."""

    def __init__(self, now: float) -> None:
        self.now = now  # When the present turn began.
        self.on_failure: Callable[[BaseException], object] = log_failure  # Gets every unexpected exception.
        self._tasks: dict[Reply[Any], Work[Any]] = {}
        self._ready: deque[Callable[[], object]] = deque()
        self.soon = self._ready.append  # Has a function called in this turn, after those that are ready now.
        self._current: Reply[Any] = Reply()
        self._timers: list[Timer] = []
        self._timer_limit = _SPARE_TIMER_COUNT
        self._numbers = count()
        self._is_closed = False

    def start(self, work: Work[T], task: Reply[T] | None = None) -> Reply[T]:
        """Run a coroutine in this turn, and return the reply that gets its result or error."""
        if task is None:
            task = Reply()
        self._tasks[task] = work
        self.soon(partial(self._step, task))
        if self._is_closed:
            self.cancel(task)
        return task

    def cancel(self, task: Reply[Any]) -> None:
        """End another task where it waits, if it still runs. Its `finally` blocks run, and must not wait."""
        if (work := self._tasks.pop(task, None)) is not None:
            work.close()
            task.finish(None, NotDoneError(CLOSED if self._is_closed else "the call was given up"))

    def close(self) -> None:
        """End all tasks. Each gets NotDoneError where it waits, so that it can say what became of its request."""
        self._is_closed = True
        for task in list(self._tasks):
            self._step(task, NotDoneError(CLOSED))
            self.cancel(task)
        self._timers.clear()

    def at(self, due: float, act: Callable[[], object]) -> Timer:
        """Call `act` in the first turn at or after `due`."""
        if len(self._timers) > self._timer_limit:
            self._timers = sorted(timer for timer in self._timers if timer[2] is not None)
            self._timer_limit = 2 * len(self._timers) + _SPARE_TIMER_COUNT
        timer = [due, next(self._numbers), act]
        heapq.heappush(self._timers, timer)
        return timer

    @types.coroutine
    def wait(self, reply: Reply[Any], until: float = math.inf) -> Generator[None, None, bool]:
        """Wait for a reply that this thread finishes, and return whether it is done by `until`."""
        if not reply.outcomes and until > self.now:
            reply.wakers[wake := partial(self.soon, partial(self._step, self._current))] = None
            timer = self.at(until, wake) if until < math.inf else None
            try:
                while not reply.outcomes and until > self.now:  # The task's last wait may have woken it twice.
                    yield
            finally:
                reply.wakers.pop(wake, None)
                if timer is not None:
                    timer[2] = None
        return bool(reply.outcomes)

    async def sleep(self, until: float) -> None:
        """Let other tasks run until then."""
        await self.wait(Reply(), until)

    def turn(self, now: float, acts: Iterable[Callable[[], object]] = ()) -> float:
        """Call these functions, then run the tasks that are ready and the timers that are due. Returns when the next timer is.

        Tasks come first, because an answer counts more than its deadline.
        """
        self.now, ready = now, self._ready
        ready.extend(acts)
        while ready or self._timers:
            if ready:
                act = ready.popleft()
            elif (timer := self._timers[0])[2] is not None and timer[0] > now:
                return timer[0]  # type: ignore[no-any-return]
            elif (act := heapq.heappop(self._timers)[2]) is None:
                continue
            try:
                act()
            except BaseException as error:  # Not even SystemExit ends the thread.
                self.on_failure(error)
        return math.inf

    def _step(self, task: Reply[Any], error: Exception | None = None) -> None:
        if (work := self._tasks.get(task)) is None:
            return
        self._current = task
        try:
            work.send(None) if error is None else work.throw(error)
        except StopIteration as end:
            del self._tasks[task]
            task.finish(end.value)
        except Exception as failure:
            del self._tasks[task]
            if not isinstance(failure, RedpaxosError):
                self.on_failure(failure)
            task.finish(None, failure)


def cancel_timer(timer: Timer | None) -> None:
    """Keep a timer from running out, if there is one."""
    if timer is not None:
        timer[2] = None
