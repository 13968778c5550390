"""Use `from redpaxos.redis.lock import Lock` in place of `from redis.lock import Lock`; see docs/migration.md."""

from datetime import timedelta
from types import TracebackType
from typing import Literal, Self

import redis.lock
from redis.exceptions import LockError, LockNotOwnedError

from redpaxos.locks.callers import Block, begin_flow, ends_block
from redpaxos.redis.base import OnCluster

__all__ = ["Lock", "LockError", "LockNotOwnedError"]


class Lock(OnCluster, redis.lock.Lock):  # type: ignore[misc] # Its `local` is of another class.
    """A drop-in replacement for redis-py's lock, backed by a cluster, with the same arguments, methods and errors.

    `cluster` is a client or the cluster's name. The default is the name in REDPAXOS_CLUSTER. The lock reaches the
    cluster over the Redis that the environment names, or else over the server that `redis` connects to::

        with Lock(redis.Redis(), "invoices", timeout=60, blocking_timeout=5) as lock:
            send_invoices(lock.fencing_token)

    With `thread_local=False`, a thread that has not acquired the lock may release or extend the latest acquisition, as
    in redis-py. That raises LockError if two acquisitions are unreleased and one of them is in a `with`::

        with lock:
            # The lock expires here, and a second caller acquires the same object.
            # This is refused, because it could release the second caller's lock.
            pool.submit(lock.release)

    extend() adds to the lock's remaining TTL, even if another object set that TTL.

    A forked child has no token. Pass it `lock.local.token`, and call `do_release(token)` there.
    """

    def acquire(
        self,
        sleep: float | timedelta | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | timedelta | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Acquire the lock, and return whether it was acquired in time.

        Callers get it in FIFO order, and do not poll. So `sleep`, redis-py's pause between attempts, has only one
        effect: if it is longer than `blocking_timeout`, the caller does not wait, as in redis-py.
        """
        begin_flow()  # Lets later calls identify this caller, and the tasks and threads that inherit its context.
        return self._acquire(token, blocking, blocking_timeout, sleep)

    def locked(self) -> bool:
        """Return whether any caller holds the lock."""
        return self._is_locked()

    def owned(self) -> bool:
        """Return whether this caller's token holds the lock."""
        return self._is_owned()

    def release(self) -> None:
        """Release this caller's acquisition, or the one that was handed over to it."""
        acquisition = self._acquired("release")
        # Forget the acquisition only once it holds nothing, so that the caller can retry after an outage.
        with self._releasing(acquisition):
            self.do_release(acquisition.token)

    def extend(self, additional_time: float | timedelta, replace_ttl: bool = False) -> Literal[True]:
        """Add to the lock's remaining TTL, or replace it."""
        return self.do_extend(additional_time, replace_ttl)

    def reacquire(self) -> Literal[True]:
        """Reset the lock's TTL to `timeout`."""
        return self.do_reacquire()

    def do_acquire(self, token: str | bytes) -> bool:
        """Acquire the lock for this token if it is free."""
        # Not self.acquire(), which a subclass may have overridden.
        return Lock.acquire(self, blocking=False, token=token)

    def do_release(self, expected_token: str | bytes) -> None:
        """Release the lock of this token, which another process may have acquired."""
        self._release(self.local.with_token(expected_token))

    def do_extend(self, additional_time: float | timedelta, replace_ttl: bool) -> Literal[True]:
        """Implement extend()."""
        return self._renew("extend", additional_time, adds=not replace_ttl)

    def do_reacquire(self) -> Literal[True]:
        """Implement reacquire()."""
        return self._renew("reacquire", self.timeout or 0)

    def __enter__(self) -> Self:
        """Acquire the lock, and tie the acquisition to this `with`. Raises LockError if the wait times out."""
        block = Block.of(self)
        before = self.local.own()  # Used to detect the acquisition that this block adds.
        try:
            if not self.acquire():
                raise self._refusal()
            self._fill_block(block, before)
        except BaseException:
            # `__exit__` will not be called, although the lock may have been acquired just before the exception.
            self._cancel_block(block, before)
            raise
        return self

    @ends_block
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        *,
        block: Block | None = None,
    ) -> None:
        """Release what this `with` holds. After an interruption such as Ctrl-C, wait only briefly."""
        held = self._held_by(block)
        is_interrupted = error is not None and not isinstance(error, Exception)
        if held is not None and (held.is_forked or is_interrupted):
            held.abandon(error)  # In a forked child this leaves the parent's lock alone.
            return
        # Without `raise_on_release_error`, this turns a LockError into a warning.
        with self._ending_block():
            if held is self.local.to_act_on():
                self.release()  # A subclass may have overridden it.
                self._empty_block(block, held)  # So the lock stays held if that subclass has kept it on purpose.
            else:
                # release() would not find this acquisition, as when the block was entered on a different thread.
                self._release_for_block(held)
