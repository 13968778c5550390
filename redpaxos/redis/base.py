"""Hold what the locks for threads and for asyncio share: the cluster, and the claim of each token."""

import os
from typing import Any

from redis.exceptions import LockError, LockNotOwnedError

from redpaxos.client import Client
from redpaxos.kv import Condition
from redpaxos.redis.clients import shared_client
from redpaxos.redis.tokens import TTL_SECONDS, Held, TokenQueue, to_bytes


class OnCluster:
    """Goes before a lock of redis-py, and takes the place of its scripts."""

    redis: Any
    name: Any
    local: Any
    _cluster: Client | str | None

    @property
    def fencing_token(self) -> int:
        """Return a number that is higher than that of every earlier holder. Raises LockError unless this object has the lock."""
        return self._held().fencing_token

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises LockError as `fencing_token` does."""
        return self._held().guard

    def register_scripts(self) -> None:
        """Do nothing: the cluster keeps the lock, and Redis runs no script."""

    def _held(self) -> Held:
        held: Held | None = None if (queue := self._own_queue(getattr(self.local, "token", None))) is None else queue.held
        if held is None:
            raise LockError("the lock is not acquired", lock_name=self.name)
        return held

    def _own_queue(self, token: Any) -> TokenQueue | None:
        """Return the queue through which this object has acquired the lock with this token, in this process."""
        process, queue = getattr(self.local, "claim", (0, None))
        return queue if token is not None and queue is not None and process == os.getpid() and queue.token == to_bytes(token) else None

    def _queue(self, token: Any) -> TokenQueue:
        """Return the queue of a token, which may come from another object or process."""
        return self._own_queue(token) or self._new_queue(token)

    def _new_queue(self, token: Any) -> TokenQueue:
        client = self._cluster if isinstance(self._cluster, Client) else shared_client(self.redis, self._cluster)
        return TokenQueue(client._store(TTL_SECONDS), self.name, token)  # noqa: SLF001 - a part of the client.

    def _acquire(self, token: Any, wait: float, life: float | None) -> bool:
        queue = self._new_queue(token)
        if is_acquired := queue.acquire(wait, life):
            self.local.claim = os.getpid(), queue
        return is_acquired

    def _require(self, is_owned: bool, verb: str) -> None:
        if not is_owned:
            # In the words of redis-py, which programs may look for.
            raise LockNotOwnedError(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)
