"""A minimal event loop that runs coroutines and timers on one thread.

The loop's owner calls run_pass() with the current time whenever an event occurs or a timer is due. The same code
therefore runs in real and in simulated time. A *task* is a coroutine that the loop runs. It is identified by the reply
that receives its result.

A reply calls its *wakers* when it is done.
"""

import heapq
import math
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable
from functools import partial
from itertools import count
from typing import Any

from redpaxos.errors import CLOSED, NotDoneError, RedpaxosError
from redpaxos.rpc.futures import Reply, log_failure
from redpaxos.rpc.refusals import ClientClosedError

type Work[T] = Coroutine[None, None, T]
type Timer = list[Any]
"""[due time, tie-breaker, callback or None if cancelled]. It is a list because a heap compares lists quickly."""
# Indexes into a Timer.
_DUE = 0
_ACT = 2

_SPARE_TIMER_COUNT = 1024
"""Cancelled timers stay in the heap until it has grown to twice its size plus this count."""


class Loop:
    """The tasks and timers of one client."""

    def __init__(self, now: float) -> None:
        self.now = now  # When the current iteration started.
        self.on_failure: Callable[[BaseException], object] = log_failure  # Receives every unexpected exception.
        self._tasks: dict[Reply[Any], Work[Any]] = {}
        self._ready: deque[Callable[[], object]] = deque()
        self.soon = self._ready.append  # Schedules a function for this iteration, after those already queued.
        self._current: Reply[Any] = Reply()  # The task that is running, or ran last; at first a placeholder.
        self._timers: list[Timer] = []
        self._timer_limit = _SPARE_TIMER_COUNT  # With more timers than this, the cancelled ones are dropped.
        # Numbers the timers, so that timers with the same due time keep their order.
        self._numbers = count()
        self.is_closed = False

    def start[T](self, work: Work[T], task: Reply[T] | None = None) -> Reply[T]:
        """Start a coroutine in this iteration, and return the reply that receives its result or error."""
        if task is None:
            task = Reply()
        self._tasks[task] = work
        self.soon(partial(self._step, task))
        if self.is_closed:
            self.cancel(task)
        return task

    def cancel(self, task: Reply[Any]) -> None:
        """Cancel another task, unless it has finished. Its `finally` blocks run, and must not await anything."""
        if (work := self._tasks.pop(task, None)) is not None:
            work.close()
            task.finish(error=ClientClosedError(CLOSED) if self.is_closed else NotDoneError("the call was abandoned"))

    def close(self) -> None:
        """Stop all tasks. NotDoneError is thrown into each task, so that it can report the outcome of its request."""
        self.is_closed = True
        for task in list(self._tasks):
            self._step(task, ClientClosedError(CLOSED))
            self.cancel(task)  # The task may have caught the error and be waiting again.
        self._timers.clear()

    def at(self, due: float, act: Callable[[], object]) -> Timer:
        """Call `act` in the first iteration at or after `due`."""
        if len(self._timers) > self._timer_limit:
            # A sorted list is a heap.
            self._timers = sorted(timer for timer in self._timers if timer[_ACT] is not None)
            self._timer_limit = 2 * len(self._timers) + _SPARE_TIMER_COUNT
        timer = [due, next(self._numbers), act]
        heapq.heappush(self._timers, timer)
        return timer

    @types.coroutine
    def wait(self, reply: Reply[Any], until: float = math.inf) -> Generator[None, None, bool]:
        """Suspend the current task until the reply is done or `until` is reached, and return whether it is done.

        The reply must be finished on the loop's own thread.
        """
        if not reply.outcomes and until > self.now:
            resume = partial(self._step, self._current)
            wake = partial(self.soon, resume)
            reply.wakers[wake] = None
            timer = self.at(until, wake) if until < math.inf else None
            try:
                # The task may be resumed early if both the reply and the timer of its previous wait woke it.
                while not reply.outcomes and until > self.now:
                    yield
            finally:
                reply.wakers.pop(wake, None)
                if timer is not None:
                    timer[_ACT] = None
        return bool(reply.outcomes)

    async def sleep(self, until: float) -> None:
        """Suspend the current task until the given time."""
        await self.wait(Reply(), until)  # Nothing finishes this reply, so the wait always times out.

    def run_pass(self, now: float, acts: Iterable[Callable[[], object]] = ()) -> float:
        """Run one iteration: the ready tasks, then `acts`, then the due timers. Return when the next timer is due.

        Timers run last, so that a response that has already arrived takes priority over its deadline.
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
            except BaseException as error:  # Not even SystemExit may stop the thread, which all calls depend on.
                self.on_failure(error)
        return math.inf

    def _step(self, task: Reply[Any], error: Exception | None = None) -> None:
        """Run a task until it suspends or finishes. If `error` is given, throw it into the task."""
        if (work := self._tasks.get(task)) is None:
            return  # The task finished or was cancelled after it was woken.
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
            if not isinstance(failure, RedpaxosError):  # A RedpaxosError is a normal outcome; anything else is a bug.
                self.on_failure(failure)
            task.finish(error=failure)


def cancel_timer(timer: Timer | None) -> None:
    """Cancel a timer. None is ignored."""
    if timer is not None:
        timer[_ACT] = None
