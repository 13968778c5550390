"""Pass a result from the client's thread to a caller.

Neither side takes a lock, because a signal handler may interrupt the caller anywhere and re-enter the client.

Callers always wait through wait_for(). The same code therefore supports threads, which sleep, and asyncio
(redpaxos/asyncio/), whose event loop runs other tasks meanwhile.
"""

import logging
import reprlib
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from concurrent.futures._base import FINISHED, RUNNING
from contextvars import ContextVar
from datetime import timedelta
from typing import Any

from redpaxos.errors import RejectedError
from redpaxos.support.durations import DefaultTimeout, to_seconds
from redpaxos.support.threads import OWN_FLAG

FOREVER_SECONDS = 1e9
"""Used instead of infinity, which locks do not accept as a timeout."""

TIMEOUT_SECONDS: float = DefaultTimeout(10.0)
"""The default timeout of a call, if neither the call nor its client sets one."""

SLICE_SECONDS = 0.5
"""The longest that a thread sleeps at a time, because a blocked thread cannot receive an asynchronous exception.

dramatiq uses such an exception to stop a task at its time limit.
"""

CLIENT_THREAD = "redpaxos-client"
_ANSWERING_THREADS = (CLIENT_THREAD, "transport ", "AcceptorActor-", "ProposerActor-", "LearnerActor-")
"""Name prefixes of the threads that may have to deliver a response, and so must never wait for one."""


class _ClientTimeout(float):
    """A sentinel float that is compared by identity, and that signatures display by name."""

    def __repr__(self) -> str:
        return "CLIENT_TIMEOUT"


CLIENT_TIMEOUT: float = _ClientTimeout(TIMEOUT_SECONDS)
"""The default `timeout` of a call, meaning the client's timeout.

None is not used, because it would suggest no limit.
"""

YIELD_TO_LOOP: ContextVar[Callable[[Reply[Any], float | None], None] | None] = ContextVar(
    "redpaxos.yield_to_loop", default=None
)
"""Runs other tasks until the reply is done or the timeout in seconds has passed.

None if the thread may sleep instead.
"""


def log_failure(error: BaseException) -> None:
    """Log an exception from a task or a user's callback."""
    logging.getLogger("redpaxos").error("a task or callback failed; the client keeps running", exc_info=error)


def checked_seconds(argument: str, duration: object) -> float:
    """Convert a duration to seconds, capped at FOREVER_SECONDS. Raises RejectedError unless it is at least 0."""
    # Check the exact types first, to save a function call for plain numbers.
    if (type(duration) is float or type(duration) is int) and duration >= 0:
        return min(duration, FOREVER_SECONDS)
    seconds = to_seconds(duration)
    if isinstance(seconds, bool) or not (isinstance(seconds, (int, float)) and seconds >= 0):
        raise RejectedError(f"{argument} must be a number of seconds, at least 0, found {reprlib.repr(seconds)}")
    return min(seconds, FOREVER_SECONDS)


class TimeBudget:
    """The timeout of a call, shared by all of its requests."""

    def __init__(self, timeout: float | timedelta) -> None:
        self.timeout = checked_seconds("timeout", timeout)
        self.renew()

    def renew(self) -> None:
        """Restart the timeout. Calls that read or write an unbounded amount of data do this after making progress."""
        self._deadline = time.monotonic() + self.timeout

    @property
    def left(self) -> float:
        """The remaining seconds, rounded because error messages include them."""
        return max(0.0, round(self._deadline - time.monotonic(), 2))


class Bell:
    """Wakes one sleeping thread. If ring() is called first, the next sleep() returns immediately.

    The bell is a plain lock, which stays locked until ring() is called. No other primitive is safe both in a signal
    handler and, under gevent, between a greenlet and a real thread.
    """

    def __init__(self) -> None:
        self._silent = threading.Lock()  # gevent may have replaced the class since this module was imported.
        self._silent.acquire()

    def ring(self) -> None:
        """Wake the sleeping thread. This never blocks."""
        try:  # noqa: SIM105 - suppress() is three more calls for each answer.
            self._silent.release()
        except RuntimeError:
            pass  # ring() was already called.

    def sleep(self, timeout: float | None) -> bool:
        """Sleep until ring() is called or `timeout` seconds have passed, and return whether ring() was called."""
        left = FOREVER_SECONDS if timeout is None else min(timeout, FOREVER_SECONDS)
        deadline = time.monotonic() + left
        # Always pass a timeout to acquire(). Otherwise gevent would mistake waiting for a real thread for a deadlock.
        while left > SLICE_SECONDS:
            if self._silent.acquire(True, SLICE_SECONDS):  # True is `blocking`. Acquiring the lock resets the bell.
                return True
            left = deadline - time.monotonic()
        return self._silent.acquire(True, max(0.0, left))


class Reply[T]:
    """A lightweight future. The first result or error that is set wins."""

    def __init__(self) -> None:
        # Pairs of a result and an error; empty until the reply is done. It is a list because append() is atomic: if two
        # threads finish the reply concurrently, both agree on which pair is first.
        self.outcomes: list[tuple[Any, BaseException | None]] = []
        # Each waker is called when the reply is done, perhaps twice. A waker must not block or raise.
        self.wakers: dict[Callable[[], object], None] = {}

    def done(self) -> bool:
        """Return whether there is a result or an error."""
        return bool(self.outcomes)

    def _is_awaited(self) -> bool:
        return bool(self.wakers)

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, and wake all waiters. Returns False if the reply was already done."""
        outcome = result, error
        if not self.outcomes:
            self.outcomes.append(outcome)
        if self.wakers:
            for wake in self.wakers.copy():
                wake()
                self.wakers.pop(wake, None)  # Removed last, so a second finish() completes an interrupted one.
        return self.outcomes[0] is outcome

    def take(self) -> T:
        """Return the result, or raise the error, of a reply that is done."""
        if self.outcomes[0][1] is None:
            return self.outcomes[0][0]  # type: ignore[no-any-return]
        try:
            raise self.outcomes[0][1]
        finally:
            del self  # Break the reference cycle from the reply to the error, its traceback and this frame.

    def sleep(self, timeout: float | None) -> None:
        """Block this thread until the reply is done, for at most `timeout` seconds."""
        bell = Bell()
        try:
            self.wakers[bell.ring] = None
            if not self.outcomes:  # A reply that was finished before the bell was added may never ring it.
                bell.sleep(timeout)
        finally:
            self.wakers.pop(bell.ring, None)


class InterruptibleFuture[T](Reply[T], Future[T]):
    """A Reply that is also a Future, for callers that collect the result later.

    It starts in the running state, and cannot be cancelled.
    """

    def __init__(self) -> None:
        Reply.__init__(self)
        # The fields of Future. A lock replaces its Condition, which is slow to create and would have no waiters.
        self._condition = threading.RLock()  # type: ignore[assignment]
        self._state = RUNNING
        self._result = None
        self._exception = None
        self._waiters = []
        self._done_callbacks: list[object] = []

    def result(self, timeout: float | timedelta | None = None) -> T:
        if not self.outcomes:
            self.exception(timeout)  # Only to wait, or to raise TimeoutError.
        return self.take()

    def exception(self, timeout: float | timedelta | None = None) -> BaseException | None:
        """Wait until the reply is done, and return its error or None. Raises TimeoutError after `timeout` seconds."""
        if not self.outcomes:
            self.sleep(to_seconds(timeout))
        if not self.outcomes:
            raise TimeoutError
        return self.outcomes[0][1]

    def _is_awaited(self) -> bool:
        return bool(self.wakers or self._waiters or self._done_callbacks)

    def set_result(self, result: T) -> None:
        if not self.finish(result):
            raise InvalidStateError(f"{self!r} is already done")

    def set_exception(self, exception: BaseException | None) -> None:
        if not self.finish(error=exception):
            raise InvalidStateError(f"{self!r} is already done")

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, wake all waiters, and then run the callbacks."""
        with self._condition:
            if not Reply.finish(self, result, error):
                return False
            self._result = result
            self._exception = error
            self._state = FINISHED
            # Each waiter is a call of concurrent.futures.wait() or as_completed().
            for waiter in self._waiters:
                if error is None:
                    waiter.add_result(self)
                else:
                    waiter.add_exception(self)
        try:
            if self._done_callbacks:
                self._invoke_callbacks()  # type: ignore[attr-defined]
        except BaseException as failure:  # Future propagates SystemExit, which would leave the client's work half done.
            log_failure(failure)
        return True


def is_awaited(reply: Reply[Any]) -> bool:
    """Return whether a thread, a task or a callback waits for this unfinished reply."""
    return reply._is_awaited()  # noqa: SLF001 - private, because programs receive these futures.


def can_wait() -> bool:
    """Return whether a response can arrive while this thread blocks.

    No response can arrive if this thread belongs to a client, transport or node. User code can run on those threads, in
    callbacks and finalizers. Nor can a response arrive during interpreter shutdown, when no other thread runs.
    """
    if sys.is_finalizing():
        return False
    thread = threading.current_thread()
    # A user's thread may have the same name, but only redpaxos threads have OWN_FLAG.
    carries_answers = hasattr(thread, OWN_FLAG) and thread.name.startswith(_ANSWERING_THREADS)
    return not carries_answers


def wait_for(reply: Reply[Any], timeout: float | None = None) -> bool:
    """Wait up to `timeout` seconds for the reply, and return whether it is done.

    Returns immediately if no response can arrive while this thread waits.
    """
    if not reply.outcomes and can_wait():
        if (yield_to_loop := YIELD_TO_LOOP.get()) is None:
            reply.sleep(timeout)
        else:
            yield_to_loop(reply, timeout)
    return bool(reply.outcomes)
