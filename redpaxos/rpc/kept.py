"""Keep track of a client's locks, so that the end of the client or its process can give them up.

A *removal* is the task that deletes a claim after its caller has given it up.
"""

from collections.abc import Callable
from threading import Thread
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop, Work


class Kept(Protocol):
    """A claim that the client keeps in the cluster for a caller."""

    def set(self) -> object:
        """Set the event of the claim's loss, which tells the caller to stop."""
        ...

    def leave_at_exit(self) -> None:
        """Give the claim up if its caller can do so no more, because the process ends."""
        ...


class Removal(NamedTuple):
    """The removal of one claim."""

    prefix: str  # Of the claim's key.
    lingers_until: float  # Until when the end of the client or its process waits for the removal.


class ClientLocks:
    """What all locks of one client share."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        # Only the client's thread uses these two.
        self.kept: dict[Kept, None] = {}
        self.removals: dict[Reply[Any], Removal] = {}  # Those under way, by the reply that gets their outcome.
        # Callers use these two. The first has the acquisitions that the reentrant objects of each lock share.
        self.reentrant_tables: WeakValueDictionary[Any, Any] = WeakValueDictionary()
        self.has_advised = False  # Whether a warning has explained the `timeout` of acquire().
        # Each campaign for leadership puts a coroutine function here, which stops its work and waits a while for that.
        self.campaigns: dict[Callable[[Thread], Work[None]], None] = {}

    @property
    def has_only_overdue_removals(self) -> bool:
        """Whether claims are left, and all of them are being removed and have outlasted their `lingers_until`."""
        are_overdue = [removal.lingers_until <= self._loop.now for removal in self.removals.values()]
        return bool(are_overdue) and all(are_overdue) and not self.kept

    async def finish_removals(self, prefix: str = "", deadline: float | None = None) -> bool:
        """Wait for the removals with this prefix that are under way now, and return whether these have all ended.

        Without a `deadline`, wait for each removal until its `lingers_until`.
        """
        present = {reply: removal for reply, removal in self.removals.items() if removal.prefix.startswith(prefix)}
        for reply, removal in present.items():
            await self._loop.wait(reply, removal.lingers_until if deadline is None else deadline)
        return all(reply.done() for reply in present)

    async def prepare_close(self, closer: Thread) -> None:
        """Stop the leaders' work, then tell all holders that their claims are lost, and wait for the removals.

        `closer` is the thread that closes the client.
        """
        # All campaigns are stopped before the first is waited for, so that their times run together.
        stopping = [self._loop.start(stop(closer)) for stop in self.campaigns.copy()]
        for stopped in stopping:
            await self._loop.wait(stopped)
        for kept in list(self.kept):
            kept.set()
        await self.finish_removals()

    async def prepare_exit(self, *, is_last: bool) -> None:
        """Wait for the removals that are under way, because the process ends.

        `is_last` says that the program's exit handlers have run. Then first give up the claims that callers have left.
        """
        if is_last:
            for kept in list(self.kept):
                kept.leave_at_exit()
        await self.finish_removals()
