"""Let a task await a call that would put its thread to sleep.

The call runs in a greenlet. Where it would sleep (redpaxos/rpc/futures.py), the event loop goes on.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from contextlib import suppress
from contextvars import copy_context
from functools import partial, wraps
from types import MethodType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast
from weakref import WeakKeyDictionary, ref

try:
    from greenlet import getcurrent, greenlet
except ImportError as error:
    raise ImportError("redpaxos.asyncio needs the package greenlet: pip install 'redpaxos[asyncio]'") from error

from redpaxos.locks.holding import ACQUIRING
from redpaxos.rpc.futures import FOREVER_SECONDS, YIELD_TO_LOOP, Reply
from redpaxos.transport.threads import start_thread

P = ParamSpec("P")
S = TypeVar("S")
T = TypeVar("T")


class _LoopWaker:
    """Wake an event loop, once for all futures that other threads settle in the meantime."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = ref(loop)
        # Weak references, so that a task whose loop was closed can be collected, and then releases what it holds.
        self._settled: deque[ref[asyncio.Future[None]]] = deque()
        self._is_waking = False

    def wake(self, waiting: "ref[asyncio.Future[None]]") -> None:
        """Wake the task that waits for this future. Any thread may call this."""
        self._settled.append(waiting)
        if self._is_waking or (loop := self._loop()) is None:
            return
        self._is_waking = True
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(self._settle_all)

    def rearm(self) -> None:
        """Let the next future wake the loop again. Each new wait does this too, since Ctrl-C may have ended the last waking early."""
        self._is_waking = False

    def _settle_all(self) -> None:
        self.rearm()
        while self._settled:
            if (settled := self._settled[0]()) is not None:
                _settle(settled)
            self._settled.popleft()


_wakers: WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopWaker] = WeakKeyDictionary()


async def _settled(future: Reply[Any], timeout: float | None) -> None:
    """Wait until another thread has settled the future, or the time is over."""
    loop = asyncio.get_running_loop()
    if (waker := _wakers.get(loop)) is None:
        waker = _wakers[loop] = _LoopWaker(loop)
    waker.rearm()
    settled = loop.create_future()
    future.wakers[wake := partial(waker.wake, ref(settled))] = None
    # The loop's timer also keeps a reference to the waiting task, which could otherwise be collected.
    over = loop.call_later(FOREVER_SECONDS if timeout is None else min(timeout, FOREVER_SECONDS), _settle, settled)
    try:
        if not future.done():
            await settled
    finally:
        future.wakers.pop(wake, None)
        over.cancel()


def _settle(settled: "asyncio.Future[None]") -> None:
    if not settled.done():
        settled.set_result(None)


async def run_in_greenlet(function: Callable[[], T]) -> T:
    """Call a function, and let the event loop go on while it waits in futures.wait_for()."""
    worker = greenlet(function)
    loop_side = worker.parent
    assert loop_side is not None
    context = copy_context()
    # A waiting greenlet must not refer to the loop, or a task without other references would never be collected.
    context.run(YIELD_TO_LOOP.set, lambda future, timeout: loop_side.switch((future, timeout)))
    context.run(ACQUIRING.set, None)  # A task that a call has started has a copy of its context.
    worker.gr_context = context
    try:
        found = worker.switch()
        while not worker.dead:
            try:
                await _settled(*found)
            except BaseException as error:  # The task is cancelled, or its coroutine is closed.
                if worker.parent is not getcurrent():
                    raise  # The collector runs on another thread, which cannot switch to the greenlet.
                found = worker.throw(error)
            else:
                found = worker.switch()
        return cast(T, found)
    except BaseException:
        if (holding := context.get(ACQUIRING)) is not None:
            holding.give_up()
        raise


class AsyncWrapper(Generic[S]):
    """The base of each class that wraps an object whose calls wait."""

    def __init__(self, behind: S) -> None:
        self._wrapped = behind


class AsyncMethod(Generic[S, P, T]):
    """A method of the wrapped object, to be awaited."""

    def __init__(self, method: Callable[Concatenate[S, P], T]) -> None:
        name = method.__name__

        @wraps(method)
        async def call(wrapper: AsyncWrapper[S], *args: P.args, **kwargs: P.kwargs) -> T:
            # By its name, because the wrapped object may be of a subclass.
            method: Callable[P, T] = getattr(wrapper._wrapped, name)  # noqa: SLF001 - its own descriptor.
            return await run_in_greenlet(partial(method, *args, **kwargs))

        self._call = call
        self.__doc__ = method.__doc__

    def __get__(
        self, wrapper: AsyncWrapper[S] | None, kind: type[AsyncWrapper[S]]
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        # Looked up on the class, as mocks with a spec do, this is the function.
        return (
            cast(Callable[P, Coroutine[Any, Any, T]], self._call)
            if wrapper is None
            else MethodType(self._call, wrapper)
        )


class AsyncProxy(AsyncWrapper[S]):
    """Has every public method of the wrapped object, to be awaited.

    Python cannot say "this class, but awaited", so type checkers see a method's types only in the second form::

        await account.deposit(100)
        await account[Account.deposit](100)
    """

    def __getattr__(self, name: str) -> Callable[..., Coroutine[Any, Any, Any]]:
        if name.startswith("_"):
            raise AttributeError(name)
        method = getattr(self._wrapped, name)
        return lambda *args, **kwargs: run_in_greenlet(partial(method, *args, **kwargs))

    def __getitem__(self, method: Callable[Concatenate[S, P], T]) -> Callable[P, Coroutine[Any, Any, T]]:
        return self.__getattr__(method.__name__)


class AsyncIteration(Generic[S, P, T]):
    """A generator method of the wrapped object, for `async for`."""

    def __init__(self, method: Callable[Concatenate[S, P], Iterator[T]]) -> None:
        self._method = method
        self.__doc__ = method.__doc__

    def __get__(self, wrapper: AsyncWrapper[S], kind: type[AsyncWrapper[S]]) -> Callable[P, AsyncGenerator[T, None]]:
        @wraps(self._method)
        async def iterate(*args: P.args, **kwargs: P.kwargs) -> AsyncGenerator[T, None]:
            end = object()
            method: Callable[P, Iterator[T]] = getattr(wrapper._wrapped, self._method.__name__)  # noqa: SLF001 - its own descriptor.
            found = await run_in_greenlet(partial(method, *args, **kwargs))
            while (item := await run_in_greenlet(partial(next, found, end))) is not end:
                yield cast(T, item)

        return iterate


async def in_thread(function: Callable[[], T], discard: Callable[[T], object] = lambda _: None) -> T:
    """Call a function that blocks on a thread of its own. `discard` gets the result if the task was cancelled meanwhile.

    The pool of asyncio.to_thread() will not do, because it refuses work once the main thread has returned.
    """
    reply: Reply[T] = Reply()

    def call() -> None:
        try:
            if not reply.finish(result := function()):
                discard(result)
        except BaseException as error:
            reply.finish(None, error)

    start_thread("redpaxos-blocking", call)
    try:
        await _settled(reply, None)
    except BaseException as error:
        if not reply.finish(None, error) and reply.outcomes[0][1] is None:
            start_thread("redpaxos-blocking", partial(discard, reply.take()))
        raise
    return reply.take()
