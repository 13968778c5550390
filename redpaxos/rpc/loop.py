"""Run coroutines and timers on one thread.

The loop's owner calls run_pass() whenever something has happened or is due, and passes the time. So the same code runs
in real and in simulated time. A *task* is a coroutine that the loop runs, known by the reply that gets its result.

A reply calls its *wakers* when it gets its result.
"""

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
"""A list, which a heap compares fast: the due time, a number that breaks ties, and the function (None if cancelled)."""
# Indexes into a Timer.
_DUE = 0
_ACT = 2

_SPARE_TIMER_COUNT = 1024
"""A cancelled timer stays in the heap. The loop drops such timers when the heap has doubled, and grown by this many."""


class Loop:
    """The tasks and timers of one client."""

    def __init__(self, now: float) -> None:
        self.now = now  # When the present pass began.
        self.on_failure: Callable[[BaseException], object] = log_failure  # Gets every unexpected exception.
        self._tasks: dict[Reply[Any], Work[Any]] = {}
        self._ready: deque[Callable[[], object]] = deque()
        self.soon = self._ready.append  # Has a function called in this pass, after those that are ready now.
        self._current: Reply[Any] = Reply()  # The task that is running, or ran last; at first a placeholder.
        self._timers: list[Timer] = []
        self._timer_limit = _SPARE_TIMER_COUNT  # With more timers than this, the cancelled ones are dropped.
        # Numbers the timers, so that those of the same time keep their order.
        self._numbers = count()
        self.is_closed = False

    def start(self, work: Work[T], task: Reply[T] | None = None) -> Reply[T]:
        """Run a coroutine in this pass, and return the reply that gets its result or error."""
        if task is None:
            task = Reply()
        self._tasks[task] = work
        self.soon(partial(self._step, task))
        if self.is_closed:
            self.cancel(task)
        return task

    def cancel(self, task: Reply[Any]) -> None:
        """End another task where it waits, if it still runs. Its `finally` blocks run, and must not wait."""
        if (work := self._tasks.pop(task, None)) is not None:
            work.close()
            task.finish(error=NotDoneError(CLOSED if self.is_closed else "the call was abandoned"))

    def close(self) -> None:
        """End all tasks. Each gets NotDoneError where it waits, so that the task can say what became of its request."""
        self.is_closed = True
        for task in list(self._tasks):
            self._step(task, NotDoneError(CLOSED))
            self.cancel(task)  # The task may have caught the error, and wait again.
        self._timers.clear()

    def at(self, due: float, act: Callable[[], object]) -> Timer:
        """Call `act` in the first pass at or after `due`."""
        if len(self._timers) > self._timer_limit:
            self._timers = sorted(timer for timer in self._timers if timer[_ACT] is not None)  # Sorted is a heap too.
            self._timer_limit = 2 * len(self._timers) + _SPARE_TIMER_COUNT
        timer = [due, next(self._numbers), act]
        heapq.heappush(self._timers, timer)
        return timer

    @types.coroutine
    def wait(self, reply: Reply[Any], until: float = math.inf) -> Generator[None, None, bool]:
        """Suspend the running task until the reply is done or the time has come, and return whether the reply is done.

        The loop's own thread has to finish the reply.
        """
        if not reply.outcomes and until > self.now:
            resume = partial(self._step, self._current)
            wake = partial(self.soon, resume)
            reply.wakers[wake] = None
            timer = self.at(until, wake) if until < math.inf else None
            try:
                # The task may be resumed too early, if both the reply and the timer of its last wait have woken it.
                while not reply.outcomes and until > self.now:
                    yield
            finally:
                reply.wakers.pop(wake, None)
                if timer is not None:
                    timer[_ACT] = None
        return bool(reply.outcomes)

    async def sleep(self, until: float) -> None:
        """Let other tasks run until then."""
        await self.wait(Reply(), until)  # Nothing finishes this reply, so only the time ends the wait.

    def run_pass(self, now: float, acts: Iterable[Callable[[], object]] = ()) -> float:
        """Run the tasks that are ready, these functions, and the timers that are due.

        Return when the next timer is due.

        Timers come last, because an answer that has arrived counts more than its deadline.
        """
        self.now = now
        ready = self._ready
        ready.extend(acts)
        while ready or self._timers:
            if ready:
                act = ready.popleft()
            else:
                first = self._timers[0]
                act = first[_ACT]
                if act is not None and first[_DUE] > now:
                    return first[_DUE]  # type: ignore[no-any-return]
                heapq.heappop(self._timers)
                if act is None:
                    continue  # The timer was cancelled.
            try:
                act()
            except BaseException as error:  # Not even SystemExit may end the thread, which all calls need.
                self.on_failure(error)
        return math.inf

    def _step(self, task: Reply[Any], error: Exception | None = None) -> None:
        """Run a task until it waits or ends. With `error`, raise that where the task waits."""
        if (work := self._tasks.get(task)) is None:
            return  # The task has ended, or was cancelled, since it was woken.
        self._current = task
        try:
            if error is None:
                work.send(None)
            else:
                work.throw(error)
        except StopIteration as end:
            del self._tasks[task]
            task.finish(end.value)
        except Exception as failure:
            del self._tasks[task]
            if not isinstance(failure, RedpaxosError):  # An error of redpaxos is an outcome, and any other is a bug.
                self.on_failure(failure)
            task.finish(error=failure)


def cancel_timer(timer: Timer | None) -> None:
    """Keep a timer from running out, if there is one."""
    if timer is not None:
        timer[_ACT] = None
