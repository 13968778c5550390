"""Hold a lock as redis-py's users expect: a token names the holder, and a time limit ends the lock.

The token is the value of the claim, so any process that knows it can release the lock. A caller waits with an ephemeral claim. At its
turn, a time limit takes the place of the session: the lock then outlives its process, as a key in Redis does.
"""

import hashlib
import math
import os
import time
from collections.abc import Hashable
from functools import partial
from typing import Any
from weakref import ref

from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.errors import LockLostError
from redpaxos.kv import Delete, Expiring, Item, Put
from redpaxos.locks.callers import Flow
from redpaxos.locks.claims import NAME_LENGTH, ClaimQueue, Line, guard_for
from redpaxos.locks.holding import Holding
from redpaxos.rpc.futures import CLIENT_TIMEOUT, can_wait

_TTL_SECONDS = 10.0
"""A lock without a time limit, and a place in the queue, last this long after the cluster has last heard from their process."""


class Acquisition:
    """One time of holding a lock, or of trying to. Without a holding, it stands for a token that was acquired elsewhere."""

    queue: ClaimQueue  # From when it is bound.

    def __init__(self, token: Any, flow: Flow | None = None) -> None:
        self.token = token
        self.caller = flow and ref(flow)  # Weakly, so that the acquisition is dropped with its caller.
        self.client: Client | None = None  # This reference keeps a shared client open.
        self.login: Hashable = None  # That of the client.
        self.holding: Holding | None = None
        self.claim: Item | None = None  # While it is held through `holding`.
        self.began_at = time.monotonic()
        self.forgotten_at = math.inf  # When its caller released it or failed to acquire it.
        self.is_in_block = False
        self._ends_at: float | None = None  # None if it has no time limit that this object knows of.
        self._has_moved = False  # Whether the holding belongs to a former client.
        self._process = os.getpid()

    @property
    def is_open(self) -> bool:
        """Whether its caller has not released it yet. A forked process has none of its parent's."""
        return self.forgotten_at == math.inf and not self.is_forked

    @property
    def is_forked(self) -> bool:
        """Whether another process has made it."""
        return self._process != os.getpid()

    def bind(self, client: Client, login: Hashable, name: Any) -> None:
        """Say which lock this is about, and through which client to reach it from now on."""
        self._has_moved = self.client is not None
        self._store = client._store(_TTL_SECONDS)  # noqa: SLF001 - a part of the client.
        self.queue, self.client, self.login = ClaimQueue(self._store, _to_name(name)), client, login

    def acquire(self, wait: float, life: float | None) -> bool:
        """Wait for the lock, and hold it for `life` seconds or, without them, as long as the session lasts."""
        holding = self.holding = Holding(
            self._store.session, Line(self.queue.line.prefix, self.token), f"lock {self.queue.name!r}"
        )
        if not holding.acquire(wait, self._store.seconds(CLIENT_TIMEOUT), life=life):
            return False
        self.claim, self.began_at = holding.claim, time.monotonic()
        if life:
            self._ends_at = self.began_at + life
        else:
            # Another process may release it by its token, and this client must not keep the claim for ever then.
            holding.watch().future.wakers[partial(_give_up_if_removed, ref(holding))] = None
        return True

    def is_owned(self) -> bool:
        """Return whether this acquisition holds the lock. Where no answer can arrive, as in some finalizers, its clock decides."""
        if self.holding is not None and not can_wait():
            return (
                self.claim is not None and not self.holding.is_set() and time.monotonic() < (self._ends_at or math.inf)
            )
        return self._find() is not None

    def release(self) -> bool:
        """Release the lock. Returns False if this acquisition does not hold it."""
        if self.holding is None or self._has_moved:
            is_released = (claim := self._find()) is not None and self._store.txn(
                [guard_for(claim)], [Delete(claim.key)]
            ).succeeded
            if self.holding is not None:
                self.holding.give_up()
            return is_released
        try:
            self.holding.release(self._store.seconds(CLIENT_TIMEOUT))
        except LockLostError:
            self.holding = self.claim = None
            return False
        self.holding = self.claim = None
        return True

    def abandon(self, error: BaseException | None = None) -> None:
        """Give the lock up, unless its caller has released it or passed it on. With an error, as Holding.leave() does."""
        if self.is_open and (holding := self.holding) is not None:
            holding.give_up() if error is None else holding.leave(error)
        self.forget()

    def forget(self) -> None:
        """Note that its caller is done with it."""
        self.forgotten_at = min(self.forgotten_at, time.monotonic())

    def seconds_left(self, at_most: float) -> float:
        """Return the time that the lock has left, or `at_most` if that is unknown."""
        return at_most if self._ends_at is None else max(0.0, self._ends_at - time.monotonic())

    def renew(self, life: float) -> bool:
        """Let the lock end after `life` seconds, if that is above 0. Returns False if this acquisition does not hold it."""
        if life <= 0:
            return self.is_owned()
        claim, ends_at = self.claim or self._find(), time.monotonic() + life
        if (
            claim is None
            or not self._store.txn([guard_for(claim)], [Expiring(Put(claim.key, claim.value), float(life))]).succeeded
        ):
            return False
        self.claim, self._ends_at = self.claim and replace(claim, session=0), ends_at
        return True

    def _find(self) -> Item | None:
        """Return the holder's claim, if it is this one. Two callers may choose the same token, so a claim of its own counts first."""
        first = next(iter(self._store.ls(self.queue.line.prefix, limit=1).items), None)
        return (
            first
            if first and (first.key == self.claim.key if self.claim else first.value == to_bytes(self.token))
            else None
        )


def _give_up_if_removed(lost: "ref[Holding]") -> None:
    """Give up a holding that counts as lost, unless its client was only silent: it may then still hold the lock."""
    if (holding := lost()) is not None and time.monotonic() < holding.sure_until():
        holding.give_up()


def to_bytes(value: Any) -> bytes:
    """Return a name or a token as Redis would get it."""
    return bytes(value) if isinstance(value, bytes | bytearray | memoryview) else str(value).encode(errors="replace")


def _to_name(key: Any) -> str:
    """Return the name of the lock for any key that Redis allows."""
    name = to_bytes(key).decode(errors="backslashreplace").replace("/#", "/%23")
    return (
        name if 0 < len(name) <= NAME_LENGTH else name[: NAME_LENGTH // 2] + hashlib.sha256(name.encode()).hexdigest()
    )
