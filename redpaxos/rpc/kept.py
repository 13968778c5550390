"""Track a client's locks, so that they can be released when the client is closed or its process exits.

A *removal* is the task that deletes a claim after its caller has released or abandoned it.
"""

from collections.abc import Callable
from threading import Thread
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop, Work


class Kept(Protocol):
    """A claim that the client holds in the cluster for a caller."""

    def set(self) -> object:
        """Notify the caller that the claim is lost, so that the caller stops its work."""
        ...

    def leave_at_exit(self) -> None:
        """Release the claim at process exit, if its caller can no longer do so."""
        ...


class Removal(NamedTuple):
    """The removal of one claim."""

    prefix: str  # The prefix of the claim's key.
    lingers_until: float  # The time until which closing the client or exiting waits for the removal.


class ClientLocks:
    """The state shared by all locks of one client."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        # Only the client's thread uses these two.
        self.kept: dict[Kept, None] = {}
        self.removals: dict[Reply[Any], Removal] = {}  # Those in progress, keyed by their reply.
        # Callers use these two. The first holds the acquisitions shared by the reentrant objects of each lock.
        self.reentrant_tables: WeakValueDictionary[Any, Any] = WeakValueDictionary()
        self.has_advised = False  # Whether a warning has explained the `timeout` of acquire().
        # Each leadership campaign registers a coroutine function here that stops its work and briefly waits for it.
        self.campaigns: dict[Callable[[Thread], Work[None]], None] = {}

    @property
    def has_only_overdue_removals(self) -> bool:
        """Whether the client has claims left, and all of them are removals that are past their `lingers_until`."""
        are_overdue = [removal.lingers_until <= self._loop.now for removal in self.removals.values()]
        return bool(are_overdue) and all(are_overdue) and not self.kept

    async def finish_removals(self, prefix: str = "", deadline: float | None = None) -> bool:
        """Wait for the removals with this prefix that are now in progress, and return whether they all finished.

        Without a `deadline`, wait for each removal until its `lingers_until`.
        """
        present = {reply: removal for reply, removal in self.removals.items() if removal.prefix.startswith(prefix)}
        for reply, removal in present.items():
            await self._loop.wait(reply, removal.lingers_until if deadline is None else deadline)
        return all(reply.done() for reply in present)

    async def prepare_close(self, closer: Thread) -> None:
        """Stop all election campaigns, notify all holders that their claims are lost, and wait for the removals.

        `closer` is the thread that closes the client.
        """
        # Start stopping all campaigns before waiting for any, so that their timeouts run concurrently.
        stopping = [self._loop.start(stop(closer)) for stop in self.campaigns.copy()]
        for stopped in stopping:
            await self._loop.wait(stopped)
        for kept in list(self.kept):
            kept.set()
        await self.finish_removals()

    async def prepare_exit(self, *, is_last: bool) -> None:
        """Wait for the removals in progress before the process exits.

        `is_last` means that the program's exit handlers have run. In that case, first release the claims that callers
        left behind.
        """
        if is_last:
            for kept in list(self.kept):
                kept.leave_at_exit()
        await self.finish_removals()
