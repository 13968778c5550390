"""How a client's call waits for other threads. All long waits are for a future, and go through result_of().

So the same code serves threads, which sleep, and asyncio (redpaxos/asyncio/), whose event loop runs other tasks meanwhile.
"""

import reprlib
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from concurrent.futures._base import FINISHED, RUNNING
from contextvars import ContextVar
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

from redpaxos.errors import RejectedError

T = TypeVar("T")

FOREVER_SECONDS = 1e9
"""Stands for infinity, because no queue accepts such a long timeout."""

TIMEOUT_SECONDS = 10.0
"""How long a call waits for the cluster, unless the call or its client says otherwise."""


class _ClientTimeout(float):
    def __repr__(self) -> str:
        return "CLIENT_TIMEOUT"


CLIENT_TIMEOUT: float = _ClientTimeout(TIMEOUT_SECONDS)
"""The default of a call's `timeout`, which stands for that of its client. None would read as no limit."""

YIELD_TO_LOOP: ContextVar[Callable[[Future[Any], float | None], None] | None] = ContextVar(
    "redpaxos.rpc.futures.YIELD_TO_LOOP", default=None
)
"""Runs other tasks until the future is done or the timeout in seconds has passed. None if the thread may sleep instead."""


def checked_seconds(argument: str, seconds: object) -> float:
    """Return the timeout; RejectedError, which names the argument, if it is not a number from 0 to infinity."""
    if isinstance(seconds, (int, float)) and not isinstance(seconds, bool) and seconds >= 0:
        return min(seconds, FOREVER_SECONDS)
    raise RejectedError(f"{argument} is a number of seconds, at least 0, found {reprlib.repr(seconds)}")


class InterruptibleFuture(Future[T]):
    """A future whose waiting thread a signal handler may interrupt anywhere with an exception: Ctrl-C, or a time limit.

    In an ordinary future that can leave a lock taken for ever. The thread that receives the client's answers would then wait for that
    lock. So a thread that waits here takes no lock. The future is running from the start, and cannot be cancelled.
    """

    def __init__(self) -> None:
        # The fields of Future, with a lock in place of its Condition, on which no thread would wait and which is slow to make.
        self._condition = threading.RLock()  # type: ignore[assignment]
        self._state, self._result, self._exception = RUNNING, None, None
        self._waiters = []
        self._done_callbacks: list[object] = []
        # A queue for each waiting thread, which gets an item when the future is done; None from then on.
        self._waiting_threads: list[SimpleQueue[None]] | None = []

    def result(self, timeout: float | None = None) -> T:
        if self._state != FINISHED:
            self._await(timeout)
        return self._result if self._exception is None else super().result(0)  # type: ignore[return-value]

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if self._state != FINISHED:
            self._await(timeout)
        return self._exception

    def set_result(self, result: T) -> None:
        self.finish(result, None)

    def set_exception(self, exception: BaseException | None) -> None:
        self.finish(None, exception)

    def finish(self, result: T | None, exception: BaseException | None) -> None:
        """Set the result or the exception, wake every thread that waits, and then run the callbacks."""
        with self._condition:
            if self._state == FINISHED:
                raise InvalidStateError(f"{self!r} is done already")
            self._result, self._exception, self._state = result, exception, FINISHED
            # These are calls of concurrent.futures.wait() and as_completed().
            for other in self._waiters:
                (other.add_result if exception is None else other.add_exception)(self)
        waiters, self._waiting_threads = self._waiting_threads, None
        # A copy, since a thread whose time is over removes its queue.
        for waiter in tuple(waiters or ()):
            waiter.put(None)
        self._invoke_callbacks()  # type: ignore[attr-defined]

    def _await(self, timeout: float | None) -> None:
        """Return when the future is done; TimeoutError if that takes longer than `timeout` seconds."""
        if (waiters := self._waiting_threads) is None:
            return
        waiter: SimpleQueue[None] = SimpleQueue()
        waiters.append(waiter)
        # Checked again after the queue was added, since finish() may have taken the list before that.
        if self._waiting_threads is not None:
            try:
                waiter.get(timeout=None if timeout is None else max(0.0, timeout))
            except Empty:
                waiters.remove(waiter)
                if self._state != FINISHED:
                    raise TimeoutError from None


def result_of(future: "Future[T]", timeout: float | None = None) -> T:
    """Return the result of a future, or raise its exception. Raises TimeoutError if it is not done within `timeout` seconds."""
    yield_to_loop = YIELD_TO_LOOP.get()
    if yield_to_loop is not None:
        yield_to_loop(future, timeout)
        timeout = 0.0
    return future.result(timeout)
