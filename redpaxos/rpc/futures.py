"""Hand a result from the client's thread to a caller.

Neither side takes a lock, because a signal handler may interrupt the caller anywhere, and call the client again.

Every wait of a caller goes through wait_for(). So the same code serves threads, which sleep, and asyncio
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
from typing import Any, Generic, TypeVar

from redpaxos.errors import RejectedError
from redpaxos.support.durations import to_seconds
from redpaxos.support.threads import OWN_FLAG

T = TypeVar("T")

FOREVER_SECONDS = 1e9
"""Stands for infinity, because no lock accepts such a long timeout."""

TIMEOUT_SECONDS = 10.0
"""How long a call waits for the cluster, unless the call or its client says otherwise."""

SLICE_SECONDS = 0.5
"""A thread sleeps at most this long at a time, because only a running thread gets an exception from another thread.

That is how dramatiq ends a task at its time limit.
"""

CLIENT_THREAD = "redpaxos-client"
_ANSWERING_THREADS = (CLIENT_THREAD, "transport ", "AcceptorActor-", "ProposerActor-", "LearnerActor-")
"""An answer may have to pass the threads whose names begin like this, so those threads must not wait for one."""


class _ClientTimeout(float):
    """A number that a call recognises by its identity, and that a signature shows by its name."""

    def __repr__(self) -> str:
        return "CLIENT_TIMEOUT"


CLIENT_TIMEOUT: float = _ClientTimeout(TIMEOUT_SECONDS)
"""The default of a call's `timeout`, which stands for the client's timeout. None would read as no limit."""

YIELD_TO_LOOP: ContextVar["Callable[[Reply[Any], float | None], None] | None"] = ContextVar(
    "redpaxos.yield_to_loop", default=None
)
"""Runs other tasks until the reply is done or the timeout in seconds has passed.

None if the thread may sleep instead.
"""


def log_failure(error: BaseException) -> None:
    """Log what a task or a program's callback has raised."""
    logging.getLogger("redpaxos").error("a task or callback failed; the client keeps running", exc_info=error)


def checked_seconds(argument: str, duration: object) -> float:
    """Return a duration as seconds, at most FOREVER_SECONDS. Raises RejectedError unless it is from 0 on."""
    # The exact types come first, so that a plain number costs no call.
    if (type(duration) is float or type(duration) is int) and duration >= 0:
        return min(duration, FOREVER_SECONDS)
    seconds = to_seconds(duration)
    if isinstance(seconds, bool) or not (isinstance(seconds, (int, float)) and seconds >= 0):
        raise RejectedError(f"{argument} must be a number of seconds, at least 0, found {reprlib.repr(seconds)}")
    return min(seconds, FOREVER_SECONDS)


class TimeBudget:
    """The time of a call, which all its requests share."""

    def __init__(self, timeout: float | timedelta) -> None:
        self.timeout = checked_seconds("timeout", timeout)
        self.renew()

    def renew(self) -> None:
        """Begin again, because a call that reads or changes any amount of data has made progress."""
        self._deadline = time.monotonic() + self.timeout

    @property
    def left(self) -> float:
        """The seconds that are left. They are rounded, because errors name them."""
        return max(0.0, round(self._deadline - time.monotonic(), 2))


class Bell:
    """Wakes one thread that sleeps. A ring that comes early ends the next sleep.

    The bell is a bare lock, which is locked while the bell is silent. No other primitive is safe in a signal handler
    and, under gevent, between a greenlet and a real thread.
    """

    def __init__(self) -> None:
        self._silent = threading.Lock()  # gevent may have replaced the class since this module was imported.
        self._silent.acquire()

    def ring(self) -> None:
        """End the sleep. This never blocks."""
        try:  # noqa: SIM105 - suppress() is three more calls for each answer.
            self._silent.release()
        except RuntimeError:
            pass  # It has rung already.

    def sleep(self, timeout: float | None) -> bool:
        """Sleep until the bell rings, but at most `timeout` seconds, and return whether it has rung."""
        left = FOREVER_SECONDS if timeout is None else min(timeout, FOREVER_SECONDS)
        deadline = time.monotonic() + left
        # Each acquire() has a limit. Without one, gevent would take a wait for a real thread for a deadlock.
        while left > SLICE_SECONDS:
            if self._silent.acquire(True, SLICE_SECONDS):  # True is `blocking`. Success leaves the bell silent again.
                return True
            left = deadline - time.monotonic()
        return self._silent.acquire(True, max(0.0, left))


class Reply(Generic[T]):
    """A result or an error that comes later. The first one that is set counts."""

    def __init__(self) -> None:
        # Pairs of a result and an error; empty until the reply is done. It is a list because an append is one step:
        # if two threads finish the reply together, both agree on which pair is the first.
        self.outcomes: list[tuple[Any, BaseException | None]] = []
        # Each waker is called when the reply is done, perhaps twice. A waker must not block or raise.
        self.wakers: dict[Callable[[], object], None] = {}

    def done(self) -> bool:
        """Return whether there is a result or an error."""
        return bool(self.outcomes)

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, and wake all that wait. Returns False if it was done before."""
        outcome = result, error
        if not self.outcomes:
            self.outcomes.append(outcome)
        if self.wakers:
            for wake in self.wakers.copy():
                wake()
                self.wakers.pop(wake, None)  # Only now, so that a second finish() makes up for an interrupted one.
        return self.outcomes[0] is outcome

    def take(self) -> T:
        """Return the result, or raise the error, of a reply that is done."""
        if self.outcomes[0][1] is None:
            return self.outcomes[0][0]  # type: ignore[no-any-return]
        try:
            raise self.outcomes[0][1]
        finally:
            del self  # The reply has the error, whose traceback has this frame. That would be a reference cycle.

    def sleep(self, timeout: float | None) -> None:
        """Let this thread sleep until the reply is done, or for `timeout` seconds."""
        bell = Bell()
        try:
            self.wakers[bell.ring] = None
            if not self.outcomes:  # A reply that was finished before the bell was added may never ring it.
                bell.sleep(timeout)
        finally:
            self.wakers.pop(bell.ring, None)


class InterruptibleFuture(Reply[T], Future[T]):
    """A reply that is a Future too, for callers that do not wait at once.

    It is running from the start, and cannot be cancelled.
    """

    def __init__(self) -> None:
        Reply.__init__(self)
        # These are the fields of Future. A lock replaces its Condition, which is slow to make and would have no waiter.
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

    def set_result(self, result: T) -> None:
        if not self.finish(result):
            raise InvalidStateError(f"{self!r} is already done")

    def set_exception(self, exception: BaseException | None) -> None:
        if not self.finish(error=exception):
            raise InvalidStateError(f"{self!r} is already done")

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, wake all that wait, and then run the callbacks."""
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
        except BaseException as failure:  # Future lets SystemExit pass, which would leave the client's work half done.
            log_failure(failure)
        return True


def can_wait() -> bool:
    """Return whether an answer can arrive while this thread waits.

    No answer can arrive while a thread of a client, transport or node waits; callbacks and the collector run a
    program's code there too. Nor can one arrive in the last phase of the interpreter, in which no other thread runs.
    """
    if sys.is_finalizing():
        return False
    thread = threading.current_thread()
    # A program's thread may have such a name too, but only the threads of redpaxos have OWN_FLAG.
    carries_answers = hasattr(thread, OWN_FLAG) and thread.name.startswith(_ANSWERING_THREADS)
    return not carries_answers


def wait_for(reply: Reply[Any], timeout: float | None = None) -> bool:
    """Wait until the reply is done, but at most `timeout` seconds, and return whether it is.

    If no answer can arrive, do not wait.
    """
    if not reply.outcomes and can_wait():
        if (yield_to_loop := YIELD_TO_LOOP.get()) is None:
            reply.sleep(timeout)
        else:
            yield_to_loop(reply, timeout)
    return bool(reply.outcomes)
