"""Hand a result from the client's thread to a caller. Neither takes a lock, because a signal handler may interrupt the caller anywhere.

Every wait of a caller goes through wait_for(). So the same code serves threads, which sleep, and asyncio (redpaxos/asyncio/), whose event
loop runs other tasks meanwhile.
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
from typing import Any, Generic, TypeVar

from redpaxos.errors import RejectedError
from redpaxos.transport.threads import OWN_FLAG

T = TypeVar("T")

FOREVER_SECONDS = 1e9
"""Stands for infinity, because no lock accepts such a long timeout."""

TIMEOUT_SECONDS = 10.0
"""How long a call waits for the cluster, unless the call or its client says otherwise."""

CLIENT_THREAD = "redpaxos-client"
_ANSWERING_THREADS = (CLIENT_THREAD, "transport ", "AcceptorActor-", "ProposerActor-", "LearnerActor-")
"""How the names of the threads begin that an answer may have to pass."""


class _ClientTimeout(float):
    def __repr__(self) -> str:
        return "CLIENT_TIMEOUT"


CLIENT_TIMEOUT: float = _ClientTimeout(TIMEOUT_SECONDS)
"""The default of a call's `timeout`, which stands for that of its client. None would read as no limit."""

YIELD_TO_LOOP: ContextVar["Callable[[Reply[Any], float | None], None] | None"] = ContextVar("redpaxos.yield_to_loop", default=None)
"""Runs other tasks until the reply is done or the timeout in seconds has passed. None if the thread may sleep instead."""


def log_failure(error: BaseException) -> None:
    """Log what a task or a program's callback has raised."""
    logging.getLogger("redpaxos").error("a task or callback has failed, and the client goes on", exc_info=error)


def checked_seconds(argument: str, seconds: object) -> float:
    """Return the timeout; RejectedError, which names the argument, if it is not a number from 0 to infinity."""
    if isinstance(seconds, (int, float)) and not isinstance(seconds, bool) and seconds >= 0:
        return min(seconds, FOREVER_SECONDS)
    raise RejectedError(f"{argument} must be a number of seconds, at least 0, found {reprlib.repr(seconds)}")


class TimeBudget:
    """The time of a call, which all its requests share."""

    def __init__(self, timeout: float) -> None:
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

    It is a bare lock, because no other primitive is safe in a signal handler and, under gevent, between a greenlet and a real thread.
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
        """Sleep until it rings, and return True; or False after `timeout` seconds."""
        # Without a limit, gevent would take a wait for a real thread for a deadlock.
        return self._silent.acquire(True, FOREVER_SECONDS if timeout is None else min(max(0.0, timeout), FOREVER_SECONDS))


class Reply(Generic[T]):
    """A result or an error that comes later. The first one that is set counts."""

    def __init__(self) -> None:
        self.outcomes: list[tuple[Any, BaseException | None]] = []  # Empty until it is done.
        self.wakers: dict[Callable[[], object], None] = {}  # Each is called when it is done, perhaps twice. None blocks or raises.

    def done(self) -> bool:
        """Return whether there is a result or an error."""
        return bool(self.outcomes)

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, and wake all that wait. Returns False if it was done before."""
        outcome = result, error
        if not self.outcomes:
            self.outcomes.append(outcome)
        for wake in self.wakers.copy() if self.wakers else ():
            wake()
            self.wakers.pop(wake, None)  # Only now, so that a call that was interrupted can be repeated.
        return self.outcomes[0] is outcome

    def take(self) -> T:
        """Return the result, or raise the error, of a reply that is done."""
        if self.outcomes[0][1] is None:
            return self.outcomes[0][0]  # type: ignore[no-any-return]
        try:
            raise self.outcomes[0][1]
        finally:
            del self  # The error's traceback has this frame, and would close a cycle.

    def sleep(self, timeout: float | None) -> None:
        """Let this thread sleep until the reply is done, or for `timeout` seconds."""
        bell = Bell()
        self.wakers[bell.ring] = None
        if not self.outcomes and not bell.sleep(timeout):
            self.wakers.pop(bell.ring, None)


class InterruptibleFuture(Reply[T], Future[T]):
    """A reply that is a Future too, for callers that do not wait at once. It is running from the start, and cannot be cancelled."""

    def __init__(self) -> None:
        Reply.__init__(self)
        # The fields of Future, with a lock in place of its Condition, on which no thread would wait and which is slow to make.
        self._condition = threading.RLock()  # type: ignore[assignment]
        self._state, self._result, self._exception = RUNNING, None, None
        self._waiters = []
        self._done_callbacks: list[object] = []

    def result(self, timeout: float | None = None) -> T:
        if not self.outcomes:
            self.exception(timeout)
        return self.take()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.outcomes:
            self.sleep(timeout)
        if not self.outcomes:
            raise TimeoutError
        return self.outcomes[0][1]

    def set_result(self, result: T) -> None:
        if not self.finish(result):
            raise InvalidStateError(f"{self!r} is done already")

    def set_exception(self, exception: BaseException | None) -> None:
        if not self.finish(None, exception):
            raise InvalidStateError(f"{self!r} is done already")

    def finish(self, result: T | None = None, error: BaseException | None = None) -> bool:
        """Set the result or the error, wake all that wait, and then run the callbacks."""
        with self._condition:
            if not Reply.finish(self, result, error):
                return False
            self._result, self._exception, self._state = result, error, FINISHED
            # These are calls of concurrent.futures.wait() and as_completed().
            for other in self._waiters:
                (other.add_result if error is None else other.add_exception)(self)
        try:
            if self._done_callbacks:
                self._invoke_callbacks()  # type: ignore[attr-defined]
        except BaseException as failure:  # Future lets SystemExit pass, which would leave the client's work half done.
            log_failure(failure)
        return True


def can_wait() -> bool:
    """Return whether an answer can arrive while this thread waits.

    It cannot on the threads of clients, transports and nodes, where callbacks and the collector run a program's code too. Nor in the last
    phase of the interpreter, in which no other thread runs.
    """
    return not (
        sys.is_finalizing() or (hasattr(thread := threading.current_thread(), OWN_FLAG) and thread.name.startswith(_ANSWERING_THREADS))
    )


def wait_for(reply: Reply[Any], timeout: float | None = None) -> bool:
    """Wait until the reply is done, but at most `timeout` seconds, and return whether it is. If no answer can arrive, do not wait."""
    if not reply.outcomes and can_wait():
        if (yield_to_loop := YIELD_TO_LOOP.get()) is None:
            reply.sleep(timeout)
        else:
            yield_to_loop(reply, timeout)
    return bool(reply.outcomes)
