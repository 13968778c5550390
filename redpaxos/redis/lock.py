"""Use `from redpaxos.redis.lock import Lock` in place of `from redis.lock import Lock`. docs/locks.md says what differs."""

from typing import Any, Literal

import redis.lock
from redis.exceptions import LockError, LockNotOwnedError

from redpaxos.client import Client
from redpaxos.redis.base import OnCluster
from redpaxos.redis.tokens import new_token, seconds_to_wait, to_bytes

__all__ = ["Lock", "LockError", "LockNotOwnedError"]


class Lock(OnCluster, redis.lock.Lock):
    """The lock of redis-py, with its arguments, methods and errors, kept by a cluster.

    `cluster` is a client or the cluster's name, by default that in REDPAXOS_CLUSTER. The lock reaches the cluster over the Redis that the
    environment names, or else over that of `redis`::

        with Lock(redis.Redis(), "invoices", timeout=60, blocking_timeout=5) as lock:
            send_invoices(lock.fencing_token)
    """

    def __init__(  # noqa: PLR0917 - those of redis-py.
        self,
        redis: Any,
        name: str | bytes | memoryview,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        cluster: Client | str | None = None,
    ) -> None:
        self._cluster = cluster
        # Older versions of redis-py lack the last argument.
        newer = () if raise_on_release_error else (False,)
        super().__init__(redis, name, timeout, sleep, blocking, blocking_timeout, thread_local, *newer)  # type: ignore[arg-type]

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Acquire the lock, and return whether that worked in time. Callers get it in the order of asking, and do not poll."""
        wait = seconds_to_wait(
            self.blocking if blocking is None else blocking,
            self.blocking_timeout if blocking_timeout is None else blocking_timeout,
            self.sleep if sleep is None else sleep,
        )
        chosen = new_token() if token is None else to_bytes(token)
        if is_acquired := self._acquire(chosen, wait, self.timeout):
            self.local.token = chosen
        return is_acquired

    def locked(self) -> bool:
        """Return whether any caller holds the lock."""
        return self._new_queue(b"").is_locked()

    def owned(self) -> bool:
        """Return whether this object's token holds the lock."""
        token = getattr(self.local, "token", None)
        return token is not None and self._queue(token).is_owned()

    def do_acquire(self, token: str | bytes) -> bool:
        """Acquire the lock for this token if it is free."""
        return self._acquire(token, 0.0, self.timeout)

    def do_release(self, expected_token: str | bytes) -> None:
        """Release the lock of this token, which another process may have acquired."""
        self._require(self._queue(expected_token).release(), "release")

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Add to the time that the lock has left, or replace it."""
        queue = self._queue(self.local.token)
        self._require(queue.renew(additional_time) if replace_ttl else queue.extend(additional_time, self.timeout or 0), "extend")
        return True

    def do_reacquire(self) -> Literal[True]:
        """Give the lock its whole `timeout` again."""
        self._require(self._queue(self.local.token).renew(self.timeout or 0), "reacquire")
        return True
