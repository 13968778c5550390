"""Per-key FIFO locks that let one transaction at a time write a key.

This is only an optimization. Without it, several commands could write based on the same cached value, and all but one
would fail. Commands that change nothing do not queue, and the losers of a race leave the queue together. Clients that
poll for a lock therefore do not delay its holder.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

type KeyLockQueues = dict[str, dict[KeyLock, None]]
"""The FIFO queue of each key."""


class KeyLock:
    """One transaction's lock on its keys. It joins the queues of all keys atomically, so deadlock is impossible."""

    def __init__(self, queues: KeyLockQueues) -> None:
        self.is_taken = False  # True from take() until it leaves the queues.
        self._queues = queues
        self._keys: Sequence[str] = ()
        self._waiting: tuple[asyncio.Future[None], Callable[[], bool]] | None = None

    def take(self, keys: Sequence[str]) -> bool:
        """Join the queues of these keys, and return whether all of them were empty."""
        is_first = self._queues.keys().isdisjoint(keys)
        self.is_taken = True
        self._keys = keys
        for key in keys:
            self._queues.setdefault(key, {})[self] = None
        return is_first

    async def wait(self, deadline: float, gives_way: Callable[[], bool]) -> None:
        """Wait until this lock is first in every queue, or until the deadline.

        When the lock becomes first, it leaves the queues if `gives_way()` returns true.
        """
        woken = asyncio.get_running_loop().create_future()
        self._waiting = (woken, gives_way)
        await asyncio.wait([woken], timeout=deadline - time.monotonic())
        self._waiting = None

    def leave(self) -> None:
        """Leave the queues and wake the next transactions. Idempotent."""
        freed = list(self._dequeue())
        while freed:
            if queue := self._queues.get(freed.pop()):
                freed += next(iter(queue)).wake()

    def wake(self) -> Sequence[str]:
        """Wake the waiting transaction if this lock is first in every queue.

        If the lock then gives up its place, return the keys that it released.
        """
        if self._waiting is None or not self._is_first():
            return ()
        woken, gives_way = self._waiting
        self._waiting = None
        woken.set_result(None)
        return self._dequeue() if gives_way() else ()

    def _is_first(self) -> bool:
        return all(next(iter(self._queues[key])) is self for key in self._keys)

    def _dequeue(self) -> Sequence[str]:
        keys = self._keys
        self._keys = ()
        self.is_taken = False
        for key in keys:
            del self._queues[key][self]
            if not self._queues[key]:
                del self._queues[key]
        return keys
