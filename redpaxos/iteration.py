"""Generators that any thread can stop, and that never end silently after an exception.

An exception that passes through `next()`, such as Ctrl-C or a timeout, finishes a generator. Each later `next()` then
reports no more items, so a watch would appear to have missed nothing. The iteration cannot simply continue either,
because the exception may have interrupted the delivery of an item.

During a `next()`, a call of stop() interrupts any wait for the cluster, and unwinds the generator.
"""

import inspect
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial, wraps
from types import GeneratorType
from typing import Any, cast

from redpaxos.errors import RedpaxosError, RejectedError
from redpaxos.rpc.futures import YIELD_TO_LOOP, Reply


def never_ends_silently[**P, T](generate: Callable[P, Iterator[T]]) -> Callable[P, Iteration[T]]:
    """Decorate a generator function so that `next()` raises RejectedError after an exception has ended it."""

    @wraps(generate)
    def iterate(*args: P.args, **kwargs: P.kwargs) -> Iteration[T]:
        return Iteration(cast(Generator[T], generate(*args, **kwargs)))

    return iterate


class _Stopped(BaseException):
    """Unwinds a generator that was stopped while it waited."""


class Iteration[T](Generator[T]):
    """The generator that `watch()`, `log()`, `slots()` and `observe()` return. Any thread can stop it.

    >>> changes = cluster.kv.watch("settings/")
    >>> changes.stop()
    >>> list(changes)
    []

    After an exception has ended it, each further `next()` raises RejectedError.
    """

    def __init__(self, items: Generator[T]) -> None:
        self._items = items
        self._stopped: Reply[None] = Reply()
        self._ended_by = ""  # Only the exception's name, because its traceback would keep the caller's frames alive.

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Satisfy inspect.isgenerator(), which frameworks use to recognize a stream."""
        return GeneratorType

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the generator, such as `gi_frame`."""
        return getattr(object.__getattribute__(self, "_items"), name)

    def __next__(self) -> T:
        if not self._stopped.outcomes:
            outer_wait = YIELD_TO_LOOP.get()
            try:
                YIELD_TO_LOOP.set(partial(_wait_unless_stopped, self._stopped, outer_wait))
                return next(self._items)
            except StopIteration:
                if not self._ended_by:
                    raise
            except BaseException as error:
                # A shutdown may close the client right after the stop, or be closing the generator (ValueError).
                if not (self._stopped.outcomes and isinstance(error, (_Stopped, RedpaxosError, ValueError))):
                    self._ended_by = type(error).__name__
                    raise
            finally:
                YIELD_TO_LOOP.set(outer_wait)
        if self._stopped.outcomes:
            self.close()
            raise StopIteration
        raise RejectedError(f"{self._ended_by} interrupted this iteration: start a new one")

    def stop(self) -> None:
        """End the iteration without an error; idempotent. Any thread or signal handler may call this.

        It does not block. A blocked `next()` ends immediately. A `next()` that already has its item still returns that
        item.
        """
        self._stopped.finish()

    def close(self) -> None:
        """Stop the iteration as stop() does, and free the generator."""
        self.stop()
        with suppress(ValueError):  # A `next()` is running, and the stop will end it.
            self._items.close()

    def send(self, value: None) -> T:
        """Return the next item."""
        return next(self)

    def throw(self, *error: Any) -> T:
        """Raise an exception in the generator. This does not count as an interruption."""
        self._ended_by = ""
        return self._items.throw(*error)


def _wait_unless_stopped(
    stopped: Reply[None],
    outer_wait: Callable[[Reply[Any], float | None], None] | None,
    reply: Reply[Any],
    timeout: float | None,
) -> None:
    """Wait for the reply, or raise _Stopped if the iteration is stopped first.

    `outer_wait` is the wait function of an event loop or of an enclosing iteration, if there is one.
    """
    wait = outer_wait or Reply.sleep
    began = time.monotonic()
    either: Reply[None] = Reply()
    try:
        reply.wakers[either.finish] = None
        stopped.wakers[either.finish] = None
        if not (reply.outcomes or stopped.outcomes):
            wait(either, timeout)
    finally:
        reply.wakers.pop(either.finish, None)
        stopped.wakers.pop(either.finish, None)
    if stopped.outcomes:
        if _is_called_by_iteration():
            raise _Stopped
        wait(reply, None if timeout is None else max(0.0, began + timeout - time.monotonic()))


def _is_called_by_iteration() -> bool:
    """Return whether the call stack up to the nearest `next()` contains only redpaxos frames.

    A signal handler or finalizer runs inside the `next()` that it interrupts, and stopping the iteration must not abort
    the calls that the handler or finalizer makes.
    """
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("redpaxos."):
        if frame.f_code is Iteration.__next__.__code__:
            return True
        frame = frame.f_back
    return False
