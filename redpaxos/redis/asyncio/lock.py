"""Use `from redpaxos.redis.asyncio.lock import Lock` in place of `from redis.asyncio.lock import Lock`.

The mixin `OnCluster` makes blocking calls, which run in a greenlet here so that they do not block the event loop.
"""

from collections.abc import Callable, Coroutine
from datetime import timedelta
from functools import partial, update_wrapper
from types import TracebackType
from typing import Any, Literal, Self, cast

import redis.asyncio.lock
from redis.exceptions import LockError, LockNotOwnedError

from redpaxos.asyncio.bridge import run_in_greenlet
from redpaxos.locks.callers import Block, begin_flow, ends_block
from redpaxos.locks.lookalike import LikeFunction
from redpaxos.redis.base import OnCluster

__all__ = ["Lock", "LockError", "LockNotOwnedError"]


class _ForItsCaller(LikeFunction, partial[Any]):
    """A coroutine method that acts on behalf of the calling task, even if `wait_for` runs it in another task.

    It starts a flow in the caller's context at call time, before the coroutine runs. The other task inherits that flow,
    which lets the caller find its acquisition later. It subclasses partial so that it is still recognised as a
    coroutine function.
    """

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        begin_flow()
        return super().__call__(*args, **kwargs)

    def __get__(self, lock: object, kind: type | None = None) -> _ForItsCaller:
        """Bind the method to a lock, as Python does for a plain function but not for a partial."""
        return self if lock is None else _caller_bound(self.func.__get__(lock))


def _caller_bound[F: Callable[..., Any]](method: F) -> F:
    """Decorate a coroutine method so that it acts on behalf of the calling task."""
    return cast(F, update_wrapper(_ForItsCaller(method), method))


class Lock(OnCluster, redis.asyncio.lock.Lock):  # type: ignore[misc] # Its `local` is of another class.
    """A drop-in replacement for redis.asyncio's lock. It behaves like `redpaxos.redis.lock.Lock`.

    A cancelled task leaves the queue::

        client = redis.asyncio.Redis()
        async with Lock(client, "invoices", timeout=60, blocking_timeout=5) as lock:
            await send_invoices(lock.fencing_token)
    """

    @_caller_bound
    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | timedelta | None = None,
        token: str | bytes | None = None,
        *,
        sleep: float | timedelta | None = None,
    ) -> bool:
        """Acquire the lock, and return whether it was acquired in time.

        Callers get it in FIFO order, and do not poll. So `sleep`, redis-py's pause between attempts, has only one
        effect: if it is longer than `blocking_timeout`, the caller does not wait, as in redis-py.
        """
        return await run_in_greenlet(partial(self._acquire, token, blocking, blocking_timeout, sleep))

    async def locked(self) -> bool:
        """Return whether any caller holds the lock."""
        return await run_in_greenlet(self._is_locked)

    async def owned(self) -> bool:
        """Return whether this caller's token holds the lock."""
        return await run_in_greenlet(self._is_owned)

    async def release(self) -> None:
        """Release this caller's acquisition, or the one that was handed over to it."""
        acquisition = self._acquired("release")
        # Forget the acquisition only once it holds nothing, so that the caller can retry after an outage.
        with self._releasing(acquisition):
            await self.do_release(acquisition.token)

    def extend(
        self, additional_time: float | timedelta, replace_ttl: bool = False
    ) -> Coroutine[Any, Any, Literal[True]]:
        """Add to the lock's remaining TTL, or replace it."""
        self._acquired("extend")  # As in redis-py, this raises before it is awaited.
        return self.do_extend(additional_time, replace_ttl)

    def reacquire(self) -> Coroutine[Any, Any, Literal[True]]:
        """Reset the lock's TTL to `timeout`."""
        self._acquired("reacquire")
        return self.do_reacquire()

    @_caller_bound
    async def do_acquire(self, token: str | bytes) -> bool:
        """Acquire the lock for this token if it is free."""
        return await run_in_greenlet(partial(self._acquire, token, blocking=False, blocking_timeout=None, sleep=None))

    async def do_release(self, expected_token: str | bytes) -> None:
        """Release the lock of this token, which another process may have acquired."""
        await run_in_greenlet(partial(self._release, self.local.with_token(expected_token)))

    async def do_extend(self, additional_time: float | timedelta, replace_ttl: bool) -> Literal[True]:
        """Implement extend()."""
        return await run_in_greenlet(partial(self._renew, "extend", additional_time, adds=not replace_ttl))

    async def do_reacquire(self) -> Literal[True]:
        """Implement reacquire()."""
        return await run_in_greenlet(partial(self._renew, "reacquire", self.timeout or 0))

    async def __aenter__(self) -> Self:
        """Acquire the lock, and tie the acquisition to this `with`. Raises LockError if the wait times out."""
        block = Block.of(self)
        before = self.local.own()  # Used to detect the acquisition that this block adds.
        try:
            if not await self.acquire():
                raise self._refusal()
            self._fill_block(block, before)
        except BaseException:
            # `__aexit__` will not be called, although the lock may have been acquired just before the exception.
            self._cancel_block(block, before)
            raise
        return self

    @ends_block
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        *,
        block: Block | None = None,
    ) -> None:
        """Release what this `with` holds. A task that is cancelled or collected releases without waiting."""
        held = self._held_by(block)
        is_interrupted = error is not None and not isinstance(error, Exception)
        if held is not None and (held.is_forked or is_interrupted):
            held.abandon()  # In a forked child this leaves the parent's lock alone.
            return
        # Without `raise_on_release_error`, this turns a LockError into a warning.
        with self._ending_block():
            if held is self.local.to_act_on():
                await self.release()  # A subclass may have overridden it.
                self._empty_block(block, held)  # So the lock stays held if that subclass has kept it on purpose.
            else:
                # release() would not find this acquisition, as when the block was entered in a different task.
                await run_in_greenlet(partial(self._release_for_block, held))
