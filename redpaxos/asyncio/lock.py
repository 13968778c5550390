"""Async wrappers for locks and for the recipes that are built on them.

A lock identifies its caller by the task and by the task's flows. A *flow* represents one `contextvars` context
(locks/callers.py). A task's context is a copy of another context, so the task also inherits the flows of that context.
"""

import asyncio
import inspect
import reprlib
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial, update_wrapper, wraps
from typing import Any, Self
from weakref import ref

from redpaxos import locks
from redpaxos.asyncio.bridge import AsyncIteration, AsyncMethod, AsyncWrapper, run_in_greenlet
from redpaxos.errors import RejectedError
from redpaxos.locks.callers import Block, Caller, Callers, begin_flow, current_flows, ends_block
from redpaxos.locks.holding import log
from redpaxos.locks.lookalike import LikeFunction
from redpaxos.protocol.messages.keys import Condition

_callbacks: set[asyncio.Future[None]] = set()
"""Strong references to the callbacks that are running as tasks, because event loops keep only weak ones."""


_calling_task: ContextVar[Caller | None] = ContextVar("redpaxos.asyncio.lock.calling_task", default=None)
"""The task that called the running lock method, even if another task is running the method's coroutine."""


def _current_task() -> Caller:
    """Return the running task as the caller of a lock."""
    # In a notebook, each cell with a top-level `await` is a task of its own. So for a lock that such a cell has
    # acquired, owned() is false in later cells, and they cannot release it if it is reentrant.
    try:
        task = asyncio.current_task()
    except RuntimeError:  # This thread has no event loop.
        task = None
    # A weak reference, so that a task whose loop was closed can be collected and release its locks.
    return Caller(None if task is None else ref(task), current_flows())


async def _act_for[T](method: Callable[..., Awaitable[T]], task: Caller, /, *args: Any, **kwargs: Any) -> T:
    """Await a lock method on behalf of `task`."""
    former = _calling_task.set(task)
    try:
        return await method(*args, **kwargs)
    finally:
        with suppress(ValueError):  # A garbage-collected task finishes in a different context.
            _calling_task.reset(former)


class _CallerCapture(partial[Any]):
    """Captures the calling task for _act_for() at call time, because the coroutine may later run in another task.

    It subclasses partial so that it is still recognised as a coroutine function.
    """

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        # Only acquire() starts a flow. A release may run in the garbage collector, where that is unsafe.
        if self.__name__ == "acquire":  # type: ignore[attr-defined]
            begin_flow()  # So the lock recognises the tasks that this task starts while it holds the lock.
        return super().__call__(_current_task(), *args, **kwargs)


class _CallersMethod[**P, T](LikeFunction, AsyncMethod[locks.Lock, P, T]):
    """A method that acts on behalf of the calling task, even if `wait_for` or `shield` runs it in another task."""

    def __set_name__(self, owner: type, name: str) -> None:
        """Keep this descriptor in the class, because a plain `async def` runs no code at call time."""
        update_wrapper(self, self._call)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, T]:
        return self._call(*args, **kwargs)

    def __get__(
        self, wrapper: AsyncWrapper[locks.Lock] | None, kind: type[AsyncWrapper[locks.Lock]]
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        method = super().__get__(wrapper, kind)
        return method if wrapper is None else update_wrapper(_CallerCapture(_act_for, method), method)


class _Tasks(Callers):
    """Identifies the callers of a lock by their tasks."""

    def current(self) -> Caller:
        """Return the task for which a method of the lock is running, or else the current task."""
        calling_task = _calling_task.get()
        return _current_task() if calling_task is None else calling_task

    def bind(self, on_lost: Callable[[], object]) -> Callable[[], object]:
        """Return a thread-safe function that schedules `on_lost` on the caller's event loop."""
        loop = asyncio.get_running_loop()

        def call_soon() -> None:
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(_call, on_lost)

        return call_soon


def _call(on_lost: Callable[[], object]) -> None:
    """Call the user's `on_lost`, and log its failure. If it is a coroutine function, run it in a task."""
    with _logging_failure():
        result = on_lost()
        if inspect.isawaitable(result):
            task = asyncio.ensure_future(_await_callback(result))
            _callbacks.add(task)
            task.add_done_callback(_callbacks.discard)


async def _await_callback(result: Awaitable[object]) -> None:
    with _logging_failure():
        await result


@contextmanager
def _logging_failure() -> Iterator[None]:
    """Log exceptions from `on_lost`. Only SystemExit propagates, and stops the event loop as in any other callback."""
    try:
        yield
    except Exception:
        log.exception("the on_lost callback failed")
    except SystemExit:
        log.exception("the on_lost callback raised SystemExit, which stops the event loop")
        raise


class Event(AsyncWrapper[locks.Event]):
    """An event that is set once, with the methods of `asyncio.Event` that a waiting task needs.

    Its `wait` also takes a timeout::

        while not await lock.lost.wait(5):
            await refresh()
    """

    wait = AsyncMethod(locks.Event.wait)

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return self._wrapped.is_set()

    def __bool__(self) -> bool:
        return self.is_set()


class Lock(AsyncWrapper[locks.Lock]):
    """A lock that tasks may share, like an `asyncio.Lock`. It behaves like `redpaxos.locks.Lock`.

    `on_lost` may be a coroutine function::

        cancel = asyncio.current_task().cancel
        async with cluster.lock("invoices", wait=5, on_lost=cancel) as lock:
            await cluster.kv.txn([lock.guard], [Put("invoice/7", b"paid")])
    """

    acquire = _CallersMethod(locks.Lock.acquire)
    holds = _CallersMethod(locks.Lock.holds)
    owned = _CallersMethod(locks.Lock.owned)
    locked = AsyncMethod(locks.Lock.locked)
    release = _CallersMethod(locks.Lock.release)
    claims = AsyncMethod(locks.Lock.claims)
    observe = AsyncIteration(locks.Lock.observe)

    def __init__(self, behind: locks.Lock) -> None:
        super().__init__(behind)
        behind.callers = _Tasks()

    @property
    def name(self) -> str:
        """Return the name of the lock."""
        return self._wrapped.name

    @property
    def token(self) -> int:
        """Return the fencing token, or 0 while the lock is not held.

        The token is higher than that of every earlier holder.
        """
        return self._wrapped.token

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held.

        Raises RejectedError if the lock has not been acquired yet.
        """
        return self._wrapped.guard

    @property
    def lost(self) -> Event:
        """Return an event that is set when the holder must stop, before anyone else can acquire the lock."""
        return Event(self._wrapped.lost)

    def release_nowait(self) -> None:
        """Release the lock if this task has acquired it, without waiting for a response.

        This does not report whether the lock was lost.
        """
        self._wrapped.release_nowait()

    def __call__[**P, T](self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Decorate a coroutine function so that each call holds the lock."""
        if not inspect.iscoroutinefunction(function):
            raise RejectedError(
                f"a redpaxos.asyncio lock can only decorate an `async def`, found {reprlib.repr(function)}"
            )

        @wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self:
                return await function(*args, **kwargs)

        return locked

    async def __aenter__(self) -> Self:
        """Acquire the lock for this `async with`.

        The lock is released when the block exits, even if it exits in another task.
        """
        lock = self._wrapped
        block = lock._begin_block(self)  # noqa: SLF001 - the lock that this wraps, as below.
        try:
            if not await self.acquire():
                raise lock._timeout_error()  # noqa: SLF001
            lock._fill_block(block)  # noqa: SLF001
        except BaseException:
            # `__aexit__` will not be called, although the lock may have been acquired just before the exception.
            lock._cancel_block(block)  # noqa: SLF001
            raise
        return self

    @ends_block
    async def __aexit__(self, *error: Any, block: Block | None = None) -> None:
        # The synchronous lock releases the block's acquisition, and waits in a greenlet.
        end: Callable[..., None] = self._wrapped.__exit__
        await run_in_greenlet(partial(end, *error, block=block))
