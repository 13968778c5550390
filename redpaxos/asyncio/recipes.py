"""Async versions of `redpaxos.recipes`. Each class has the same methods as its synchronous counterpart."""

from datetime import timedelta
from functools import partial
from typing import Any, Self, Unpack

from redpaxos import client, recipes
from redpaxos.asyncio.bridge import AsyncIteration, AsyncMethod, AsyncWrapper, run_in_greenlet
from redpaxos.asyncio.lock import Event, Lock
from redpaxos.kv import Condition
from redpaxos.locks import Claim, LockOptions
from redpaxos.locks.callers import Block, aenter_held, ends_block
from redpaxos.rpc.futures import CLIENT_TIMEOUT

__all__ = ["Barrier", "Counter", "Ids", "Party", "Queue", "QueueItem", "ReadWriteLock", "Semaphore", "SharedLock"]


class SharedLock(Lock):
    """A lock that may have several holders: a semaphore, or a side of a read-write lock.

    It can list its holders::

        claims = await cluster.read_write_lock("prices").read.holders()
        print([claim.holder for claim in claims])
    """

    _wrapped: recipes.Semaphore | recipes.ReadLock | recipes.WriteLock

    async def holders(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims that hold the lock, oldest first. Use claims() to include the waiters."""
        return await run_in_greenlet(partial(self._wrapped.holders, timeout=timeout))


class Semaphore(SharedLock):
    """A lock for up to `permits` holders.

    Tasks may share it, and each gets one permit::

        async with cluster.semaphore("exports", 3):
            await export()
    """

    _wrapped: recipes.Semaphore

    @property
    def permits(self) -> int:
        """Return the maximum number of holders, as passed to semaphore()."""
        return self._wrapped.permits


class ReadWriteLock(AsyncWrapper[recipes.ReadWriteLock]):
    """Two locks, `read` and `write`.

    Many tasks can hold `read`, or one task can hold `write`::

        async with cluster.read_write_lock("prices").read:
            await quote()
    """

    holders = AsyncMethod(recipes.ReadWriteLock.holders)

    def __init__(self, behind: recipes.ReadWriteLock) -> None:
        super().__init__(behind)
        self.name = behind.name
        self.read = SharedLock(behind.read)
        self.write = SharedLock(behind.write)


class QueueItem(AsyncWrapper[recipes.QueueItem]):
    """An item that this worker has claimed.

    An `async with` block calls done() on exit, or releases the item if the block raises an exception::

        async with await mails.get() as item:
            await send(item.value)
    """

    done = AsyncMethod(recipes.QueueItem.done)
    release = AsyncMethod(recipes.QueueItem.release)

    def __init__(self, behind: recipes.QueueItem) -> None:
        super().__init__(behind)
        # aenter_held() calls this to release the item if an exception interrupts entry into an `async with`.
        self._abandon = behind._abandon  # noqa: SLF001 - the object that this wraps.
        self.id = behind.id
        self.value = behind.value
        self.attempt = behind.attempt
        self.token = behind.token
        self.guard = behind.guard

    @property
    def lost(self) -> Event:
        """Return an event that is set before another worker can claim the item."""
        return Event(self._wrapped.lost)

    __aenter__ = aenter_held

    @ends_block
    async def __aexit__(self, *error: Any, block: Block | None = None) -> None:
        await run_in_greenlet(partial(self._wrapped.__exit__, *error))


class Queue(AsyncWrapper[recipes.Queue]):
    """A priority queue, FIFO within each priority.

    A task that is cancelled in get() leaves no claim::

        await mails.put("to ann")
        item = await asyncio.wait_for(mails.get(), 5)
    """

    put = AsyncMethod(recipes.Queue.put)
    size = AsyncMethod(recipes.Queue.size)

    def __init__(self, behind: recipes.Queue) -> None:
        super().__init__(behind)
        self.name = behind.name

    async def get(self, *, timeout: float | timedelta | None = None) -> QueueItem:
        """Claim the first free item, and return it. Raises EmptyError if none was free within `timeout` seconds."""
        return await run_in_greenlet(lambda: QueueItem(self._wrapped.get(timeout=timeout)))


class Counter(AsyncWrapper[recipes.Counter]):
    """An atomic integer counter that starts at 0.

    An addition returns the new value::

        left = await cluster.counter("seats").add(-1)
    """

    add = AsyncMethod(recipes.Counter.add)
    value = AsyncMethod(recipes.Counter.value)

    def __init__(self, behind: recipes.Counter) -> None:
        super().__init__(behind)
        self.name = behind.name


class Ids(AsyncWrapper[recipes.Ids]):
    """A generator of unique ids: 1, 2, 3 and so on.

    Each id is given to only one caller::

        number = await cluster.ids("invoices").next()
    """

    next = AsyncMethod(recipes.Ids.next)

    def __init__(self, behind: recipes.Ids) -> None:
        super().__init__(behind)
        self.name = behind.name


class Barrier(AsyncWrapper[recipes.Barrier]):
    """A reusable barrier for `parties` callers.

    A cancelled task is treated like a caller that has died::

        await cluster.barrier("start", 8).wait(timeout=60)
    """

    wait = AsyncMethod(recipes.Barrier.wait)

    def __init__(self, behind: recipes.Barrier) -> None:
        super().__init__(behind)
        self.name = behind.name
        self.parties = behind.parties


class Party(AsyncWrapper[recipes.Party]):
    """A group of live processes, which this one may join.

    A member can watch the membership::

        async with cluster.party("workers", holder="10.0.0.7:8000") as party:
            async for members in party.observe():
                print(members)
    """

    join = AsyncMethod(recipes.Party.join)
    leave = AsyncMethod(recipes.Party.leave)
    members = AsyncMethod(recipes.Party.members)
    observe = AsyncIteration(recipes.Party.observe)

    def __init__(self, behind: recipes.Party) -> None:
        super().__init__(behind)
        self.name = behind.name

    @property
    def lost(self) -> Event:
        """Return an event that is set when membership is lost, before the other members can notice.

        Call join() again after the event is set.
        """
        return Event(self._wrapped.lost)

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while this object is a member.

        Raises RejectedError before join().
        """
        return self._wrapped.guard

    async def __aenter__(self) -> Self:
        party = self._wrapped
        await run_in_greenlet(partial(party._join, CLIENT_TIMEOUT, Block.of(self)))  # noqa: SLF001 - the object that this wraps.
        return self

    @ends_block
    async def __aexit__(self, *error: Any, block: Block | None = None) -> None:
        await run_in_greenlet(partial(self._wrapped.__exit__, *error))


class RecipeFactories(AsyncWrapper[client.Client]):
    """The async client's methods for creating recipes. They take the same arguments as in the synchronous client."""

    def semaphore(
        self,
        name: str,
        permits: int,
        *,
        holder: str = "",
        ttl: float | timedelta = 10.0,
        **options: Unpack[LockOptions],
    ) -> Semaphore:
        """Return the semaphore with this name, which admits `permits` holders at a time."""
        return Semaphore(self._wrapped.semaphore(name, permits, holder=holder, ttl=ttl, **options))

    def read_write_lock(
        self, name: str, *, holder: str = "", ttl: float | timedelta = 10.0, **options: Unpack[LockOptions]
    ) -> ReadWriteLock:
        """Return the lock with this name for many readers or one writer."""
        return ReadWriteLock(self._wrapped.read_write_lock(name, holder=holder, ttl=ttl, **options))

    def queue(self, name: str, *, ttl: float | timedelta = 10.0) -> Queue:
        """Return the queue with this name."""
        return Queue(self._wrapped.queue(name, ttl=ttl))

    def counter(self, name: str) -> Counter:
        """Return the counter with this name."""
        return Counter(self._wrapped.counter(name))

    def ids(self, name: str) -> Ids:
        """Return the id generator with this name."""
        return Ids(self._wrapped.ids(name))

    def barrier(self, name: str, parties: int, *, ttl: float | timedelta = 10.0) -> Barrier:
        """Return the barrier with this name for `parties` callers."""
        return Barrier(self._wrapped.barrier(name, parties, ttl=ttl))

    def party(self, name: str, *, holder: str = "", ttl: float | timedelta = 10.0) -> Party:
        """Return the party with this name, without joining it."""
        return Party(self._wrapped.party(name, holder=holder, ttl=ttl))
