"""LOCK, RENEW and UNLOCK: the same fair lock as Python's cluster.lock().

As with the drop-in replacement for redis-py's lock, a claim's value is its owner, and the holder's claim has a TTL. The
claim therefore outlives its gateway, and the owner can continue at any other gateway. A waiting claim has a short TTL,
which its gateway renews.

An owner that resends LOCK takes over its existing claim. The earlier command might still be running at another gateway,
or might be executed late. Each command therefore writes or deletes a claim only at the revision that it read, and LOCK
never shortens a TTL that another command set.

A waiter reads only its own claim and the one before it, so its cost does not depend on the length of the queue.
"""

import asyncio
import time
from collections.abc import Callable
from typing import NamedTuple

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.owners import Owners
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import (
    Append,
    CompareAndSet,
    Condition,
    Delete,
    Expiring,
    Found,
    Item,
    Operation,
    Put,
    Range,
    Subject,
    Transaction,
    appended_key,
)
from redpaxos.rpc.kv_messages import expect

_WAITING_SECONDS = 10.0
"""The TTL of a waiting claim. It bounds how long the waiters of a dead gateway delay those behind them."""
_RENEWAL_SECONDS = _WAITING_SECONDS / 3
_PAUSE_SECONDS = 0.05


class FairLocks:
    """Executes LOCK, RENEW and UNLOCK."""

    def __init__(self, store: LoopStore) -> None:
        self._store = store
        self._owners = Owners(store)
        self.removals: set[asyncio.Task[None]] = set()  # These tasks delete abandoned claims.

    async def lock(self, caller: Caller, words: list[bytes]) -> bytes:
        """LOCK name owner ms [wait-ms]"""
        if len(words) > 5:
            raise RefusalError("syntax error: expected LOCK name owner ms [wait-ms]")
        prefix = self.checked_prefix(caller, words)
        seconds = seconds_in(words[3], least=1)
        wait_seconds = seconds_in(words[4], least=0) if words[4:] else 0.0
        waiter = _Waiter(self._store, self._owners, caller, prefix, owner=words[2])
        try:
            token = await waiter.acquire(seconds, wait_until=caller.began_at + wait_seconds)
        finally:
            if waiter.written is not None:
                removal = self.start_removal(waiter.written)
                await asyncio.wait([removal], timeout=waiter.caller.deadline - time.monotonic())
        return resp.nil(caller.protocol) if token is None else resp.integer(token)

    async def renew(self, caller: Caller, words: list[bytes]) -> bytes:
        """RENEW name owner ms"""
        seconds = seconds_in(words[3], least=1)
        return await self._if_held(caller, words, lambda claim: Expiring(Put(claim.key, claim.value), seconds))

    async def unlock(self, caller: Caller, words: list[bytes]) -> bytes:
        """UNLOCK name owner"""
        return await self._if_held(caller, words, lambda claim: Delete(claim.key))

    def checked_prefix(self, caller: Caller, words: list[bytes]) -> str:
        """Validate a command's lock name and owner, and return the key prefix of the lock's claims."""
        if not 0 < len(words[2]) <= limits.OWNER_BYTES:
            raise RefusalError(f"a lock owner must have 1 to {limits.OWNER_BYTES} bytes, found {len(words[2])}")
        return self._store.claims_prefix(caller.user.lock(words[1]))

    def start_removal(self, claim: Item) -> asyncio.Task[None]:
        """Remove a claim that was not granted, in a task that outlasts the command."""
        removal = asyncio.create_task(self._remove(claim))
        self.removals.add(removal)
        removal.add_done_callback(self.removals.discard)
        return removal

    async def _if_held(self, caller: Caller, words: list[bytes], change: Callable[[Item], Operation]) -> bytes:
        """If the first claim belongs to the owner, apply `change` to it and reply 1. Otherwise reply 0."""
        first = Range(self.checked_prefix(caller, words), limit=1)
        while claim := _claim_of(words[2], await self._store.page(caller, first)):
            branch = await self._store.transact(caller, _unless_changed(claim, change(claim)))
            if branch.succeeded:
                return resp.integer(1)
        return resp.integer(0)

    async def _remove(self, claim: Item) -> None:
        """Delete a claim, retrying through any outage. An abandoned claim left in the queue would acquire the lock."""
        while True:
            try:
                await self._store.execute(Caller.of_gateway(), CompareAndSet(claim.key, claim.revision, None))
                return
            except RejectedError:
                return  # The claim will expire instead.
            except NotDoneError, OutcomeUnknownError:
                await asyncio.sleep(_PAUSE_SECONDS)


class _Place(NamedTuple):
    """An owner's position in a lock's queue at one revision."""

    claim: Item | None
    ahead: Item | None  # The blocking claim: the one before the owner's, or else the holder's.
    revision: int


class _Waiter:
    """The state of one LOCK command, until it acquires the lock or gives up."""

    def __init__(self, store: LoopStore, owners: Owners, caller: Caller, prefix: str, *, owner: bytes) -> None:
        self.caller = caller  # Gets a fresh deadline after each wait.
        self.written: Item | None = None  # The claim as this command last wrote it; None once it is granted.
        self._store = store
        self._prefix = prefix
        self._owners = owners
        self._owner = owner
        self._key = ""  # The key of the owner's first claim, once known.
        self._renew_at = 0.0

    async def acquire(self, seconds: float, wait_until: float) -> int | None:
        """Acquire the lock with a TTL of `seconds`, and return the fencing token, or None on timeout."""
        while True:
            try:
                claim, ahead, revision = await self._find_place(wait_until)
                await self._drop_duplicate(claim)
                if ahead is None:
                    if token := await self._take(claim, seconds):
                        return token
                elif time.monotonic() >= wait_until:
                    return None
                else:
                    await self._wait_in_queue(claim, ahead, revision, wait_until)
            except NotDoneError:
                # Until its wait time is over, the caller also waits out a cluster outage.
                if time.monotonic() >= wait_until or self.caller.ending.done():
                    raise
                await asyncio.sleep(_PAUSE_SECONDS)
                self.caller = self.caller.with_new_deadline()

    async def _find_place(self, wait_until: float) -> _Place:
        """Find the owner's first claim.

        Once `wait_until` has passed, this checks only the command's known claim and the holder's claim, and does not
        search the rest of the queue.
        """
        place = await self._place_of(self._key) if self._key else None
        if place is not None:
            return place
        self._key = ""
        head = await self._store.page(self.caller, Range(self._prefix, limit=1))
        claim = _claim_of(self._owner, head)
        if claim is not None or not head.items:
            return _Place(claim, None, head.revision)
        if time.monotonic() < wait_until:
            for key in await self._owners.keys_of(self.caller, self._prefix, self._owner, head.revision):
                if place := await self._place_of(key):
                    self._key = key
                    return place
        return _Place(None, head.items[0], head.revision)

    async def _place_of(self, key: str) -> _Place | None:
        """Read a claim and its predecessor. Return None if the claim is gone or belongs to another owner."""
        found = await self._store.page(self.caller, Range(self._prefix, end=key + "\0", limit=2, descending=True))
        claim = _claim_of(self._owner, found)
        if claim is None or claim.key != key:
            self._owners.forget(self._prefix, self._owner, key)
            return None
        return _Place(claim, found.items[1] if found.items[1:] else None, found.revision)

    async def _take(self, claim: Item | None, seconds: float) -> int:
        """Acquire a lock that is free, or whose first claim is the owner's. Return the token, or 0 on a lost race."""
        if claim is None:
            is_held = await self._append(seconds)
        else:
            is_held = await self._write_again(claim, max(seconds, await self._seconds_given(claim)))
        if not is_held:
            return 0
        assert self.written is not None
        token = self.written.created
        self.written = None
        return token

    async def _seconds_given(self, claim: Item) -> float:
        """Return the claim's remaining TTL if another command set that TTL, and 0 otherwise.

        The owner might be relying on that TTL.
        """
        if self.written is not None and self.written.revision == claim.revision:
            return 0.0
        (found,) = await self._store.read(self.caller, [claim.key])
        return min(found.ttl or 0.0, limits.TIME_SECONDS)

    async def _wait_in_queue(self, claim: Item | None, ahead: Item, revision: int, wait_until: float) -> None:
        """Run one iteration of the wait for the lock.

        If the owner has no claim, append one. Otherwise renew the claim if a renewal is due, and wait until the
        preceding claim is removed.
        """
        if claim is None:
            await self._append(_WAITING_SECONDS)
            self._renew_at = time.monotonic() + _RENEWAL_SECONDS
            return
        if time.monotonic() >= self._renew_at:
            if not await self._write_again(claim, _WAITING_SECONDS):
                return
            self._renew_at = time.monotonic() + _RENEWAL_SECONDS
        await self._await_removal(ahead, revision, min(wait_until, self._renew_at))

    async def _append(self, seconds: float) -> bool:
        """Append a claim, and return whether it is first in the queue."""
        append = Expiring(Append(self._prefix, self._owner), seconds)
        branch = await self._store.transact(self.caller, Transaction((), (append, Range(self._prefix, limit=1)), ()))
        key = appended_key(self._prefix, branch.revision)
        self.written = Item(key, self._owner, branch.revision, created=branch.revision, version=1)
        self._renew_at = 0.0
        return expect(branch.results[1], Found).items[0].key == key

    async def _write_again(self, claim: Item, seconds: float) -> bool:
        """Set a claim's TTL. Return False if the claim has been written or deleted since it was read."""
        renewal = Expiring(Put(claim.key, claim.value), seconds)
        branch = await self._store.transact(self.caller, _unless_changed(claim, renewal))
        if branch.succeeded:
            self.written = Item(claim.key, claim.value, branch.revision, claim.created, claim.version + 1)
        return branch.succeeded

    async def _drop_duplicate(self, claim: Item | None) -> None:
        """Delete this command's claim if the owner has an earlier one from a concurrent LOCK."""
        if claim is not None and self.written is not None and claim.key != self.written.key:
            await self._store.execute(self.caller, CompareAndSet(self.written.key, self.written.revision, None))
            self.written = None
            self._renew_at = 0.0

    async def _await_removal(self, ahead: Item, revision: int, until: float) -> None:
        watching = asyncio.create_task(self._store.await_removal(ahead.key, revision, until - time.monotonic()))
        await asyncio.wait([watching, self.caller.ending], return_when=asyncio.FIRST_COMPLETED)
        self.caller = self.caller.with_new_deadline()
        if watching.done():
            watching.result()  # Re-raises the watch's exception.
        watching.cancel()
        if self.caller.ending.done():
            raise NotDoneError("stopped waiting for the lock: the gateway is closing this connection")


def _unless_changed(claim: Item, operation: Operation) -> Transaction:
    return Transaction((Condition(claim.key, Subject.REVISION, "=", claim.revision),), (operation,), ())


def _claim_of(owner: bytes, queue: Found) -> Item | None:
    """Return the owner's first claim. Claims with a session are skipped, because they belong to Python clients."""
    return next((claim for claim in queue.items if claim.value == owner and not claim.session), None)


def seconds_in(word: bytes, *, least: int) -> float:
    """Convert an argument in milliseconds to seconds. Raises RefusalError if it is out of range."""
    milliseconds = resp.integer_in(word)
    if not least <= milliseconds <= limits.TIME_SECONDS * 1000:
        raise RefusalError(f"a lock duration must be at least {least} ms and at most 100 years, found {milliseconds}")
    return milliseconds / 1000
