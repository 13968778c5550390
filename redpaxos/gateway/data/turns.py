"""Let one transaction at a time write a key.

This is for speed alone: of the commands that write on the same guess, all but one would fail. A command that changes
nothing takes no turn, and those that have lost a race leave the queue together. So neither delays a lock's holder.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import TypeAlias

TurnQueues: TypeAlias = "dict[str, dict[Turn, None]]"
"""The turns at each key, in order."""


class Turn:
    """One transaction's turn at its keys. It queues at all of them at once, so no two wait for each other."""

    def __init__(self, queues: TurnQueues) -> None:
        self.is_taken = False  # From take() until it leaves.
        self._queues = queues
        self._keys: Sequence[str] = ()
        self._waiting: tuple[asyncio.Future[None], Callable[[], bool]] | None = None

    def take(self, keys: Sequence[str]) -> bool:
        """Queue at these keys, and return whether no turn is ahead."""
        is_first = self._queues.keys().isdisjoint(keys)
        self.is_taken = True
        self._keys = keys
        for key in keys:
            self._queues.setdefault(key, {})[self] = None
        return is_first

    async def wait(self, deadline: float, gives_way: Callable[[], bool]) -> None:
        """Wait for the turns ahead, at most until the deadline. Leave at once if `gives_way()` holds after them."""
        woken = asyncio.get_running_loop().create_future()
        self._waiting = (woken, gives_way)
        await asyncio.wait([woken], timeout=deadline - time.monotonic())
        self._waiting = None

    def leave(self) -> None:
        """Let the next transactions go on; idempotent."""
        freed = list(self._dequeue())
        while freed:
            if queue := self._queues.get(freed.pop()):
                freed += next(iter(queue)).wake()

    def wake(self) -> Sequence[str]:
        """End the wait if no turn is ahead. Return the keys that this turn has left by giving way."""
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
