"""Hold a lock as redis-py's users expect: a token names the holder, and a time limit ends the lock.

The token is the value of the lock's claim, so any process that knows the token can release the lock. A caller waits
with a claim that ends with its session. Once that claim is first, a time limit takes the place of the session: the lock
then outlives its process, as a key in Redis does.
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
from redpaxos.kv import Branch, Condition, Delete, Expiring, GetTtl, Item, Put, Subject, TimeLeft
from redpaxos.locks.callers import Flow
from redpaxos.locks.claims import NAME_LENGTH, ClaimQueue, Line, guard_for
from redpaxos.locks.holding import Holding
from redpaxos.paxos.releases import KEEP_RELEASE
from redpaxos.rpc.futures import CLIENT_TIMEOUT, can_wait
from redpaxos.rpc.kv_messages import expect

_TTL_SECONDS = 10.0
"""A waiting claim, or a lock without a time limit, lasts this long after the cluster last heard from its process."""
_NO_REVISION = -1
"""No key has this revision, not even a missing one."""


class Acquisition:
    """One time of holding a lock, or of trying to.

    Its `holding` keeps the claim in this process. An acquisition without a holding stands for a token that another
    object or process has acquired.
    """

    queue: ClaimQueue  # The claims to the lock. bind() sets it.

    def __init__(self, token: Any, flow: Flow | None = None) -> None:
        self.token = token
        # The reference is weak, so that the acquisition is dropped with its caller.
        self.caller = None if flow is None else ref(flow)
        self.runner: ref[object] | None = None  # The task or thread that has acquired the lock.
        self.client: Client | None = None  # This reference keeps a shared client open.
        self.login: Hashable = None  # The address and login with which `client` was made.
        self.holding: Holding | None = None
        self.claim: Item | None = None  # While it is held through `holding`.
        self.began_at = time.monotonic()
        self.forgotten_at = math.inf  # When its caller released it or failed to acquire it.
        self.is_in_block = False  # Whether a `with` will release the lock.
        self._ends_at: float | None = None  # None if it has no time limit that this object knows of.
        self._timed_revision = _NO_REVISION  # Of the write that `_ends_at` stands for.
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
        self._has_moved = self.client is not None  # A second call comes after the login has changed.
        self._store = client._store(_TTL_SECONDS)  # noqa: SLF001 - a part of the client.
        self.queue = ClaimQueue(self._store, _to_name(name))
        self.client = client
        self.login = login

    def acquire(self, wait: float, life: float | None) -> bool:
        """Wait for the lock, and hold it for `life` seconds or, without them, as long as the session lasts."""
        line = Line(self.queue.line.prefix, self.token)
        holding = Holding(self._store.session, line, f"lock {self.queue.name!r}")
        self.holding = holding
        if not holding.acquire(wait, self._store.seconds(CLIENT_TIMEOUT), life=life):
            return False
        self.began_at = time.monotonic()
        self.claim = holding.claim
        if life:
            self._ends_at = self.began_at + life
            self._timed_revision = self.claim.revision if self.claim else _NO_REVISION
        else:
            # Another process may release the lock by its token. This client must then stop keeping the claim alive.
            lost = holding.watch()
            lost.future.wakers[partial(_give_up_if_removed, ref(holding))] = None  # Is called at the loss.
        return True

    def is_owned(self) -> bool:
        """Return whether this acquisition holds the lock.

        Where no answer of the cluster can arrive, as in some finalizers, this process's own clock decides.
        """
        if self.holding is None or can_wait():  # Without a holding, only the cluster can tell.
            return self._find() is not None
        if self.claim is None or self.holding.is_set():  # A holding is set once it counts as lost.
            return False
        return self._ends_at is None or time.monotonic() < self._ends_at

    def release(self) -> bool:
        """Release the lock. Returns False if this acquisition does not hold it."""
        # The claim is found and deleted directly if there is no holding, or if the holding belongs to a former
        # client, whose login Redis may refuse by now.
        if self.holding is None or self._has_moved:
            is_released = self._delete_claim()
            if self.holding is not None:
                self.holding.give_up()
            return is_released
        try:
            self.holding.release(self._store.seconds(CLIENT_TIMEOUT))
            is_released = True
        except LockLostError:
            is_released = False
        self.holding = None
        self.claim = None
        return is_released

    def abandon(self, error: BaseException | None = None) -> None:
        """Give the lock up, unless its caller has released it or passed it on.

        Without an error this does not wait. With the error that ends a `with`, it may wait briefly for the cluster.
        """
        holding = self.holding
        if self.is_open and holding is not None:
            if error is None:
                holding.give_up()
            else:
                holding.leave(error)
        self.forget()

    def forget(self) -> None:
        """Note that the caller is done with this acquisition, which is then no longer open."""
        self.forgotten_at = min(self.forgotten_at, time.monotonic())

    def extend(self, seconds: float, timeout: float) -> bool:
        """Let the lock end `seconds` later. Returns False if this acquisition does not hold the lock.

        `timeout` stands for the time left if the lock has no time limit, or if an older cluster cannot tell it.
        """
        claim = self.claim or self._find()
        if claim is None:
            return False
        # This object's own count comes first. The cluster starts each time a little late, and that would add up.
        seconds_left = timeout if self._ends_at is None else max(0.0, self._ends_at - time.monotonic())
        if self._store.release < KEEP_RELEASE:
            return self.renew(seconds_left + seconds)
        revision = self._timed_revision
        while seconds_left + seconds > 0:
            is_unchanged = Condition(claim.key, Subject.REVISION, "=", revision)
            branch = self._write_life(claim, seconds_left + seconds, is_unchanged, GetTtl(claim.key))
            if branch.succeeded:
                return True
            # The lock has ended, or another object has given it its time.
            found = expect(branch.results[0], TimeLeft)
            if found.ttl is None:
                return False
            seconds_left = timeout if found.ttl == math.inf else found.ttl
            revision = found.items[0].revision
        return self.is_owned()

    def renew(self, life: float) -> bool:
        """Let the lock end after `life` seconds. Returns False if this acquisition does not hold the lock.

        With a `life` of 0 or less, the lock keeps its time limit.
        """
        if life <= 0:
            return self.is_owned()
        claim = self.claim or self._find()
        return claim is not None and self._write_life(claim, life, guard_for(claim)).succeeded

    def _write_life(self, claim: Item, life: float, condition: Condition, *otherwise: GetTtl) -> Branch:
        """Let the claim end after `life` seconds if the condition holds, and note when that is."""
        # Counted from before the request, so that this process never expects more time than the cluster gives.
        ends_at = time.monotonic() + life
        branch = self._store.txn([condition], [Expiring(Put(claim.key, claim.value), float(life))], otherwise)
        if branch.succeeded:
            if self.claim is not None:
                self.claim = replace(claim, session=0)  # The time limit has taken the place of the session.
            self._ends_at = ends_at
            self._timed_revision = branch.revision
        return branch

    def _delete_claim(self) -> bool:
        """Delete this acquisition's claim without the help of a holding. Returns False if the claim is not first."""
        claim = self._find()
        if claim is None:
            return False
        return self._store.txn([guard_for(claim)], [Delete(claim.key)]).succeeded

    def _find(self) -> Item | None:
        """Read the claim that holds the lock, and return it if it belongs to this acquisition."""
        claims = self._store.ls(self.queue.line.prefix, limit=1).items
        if not claims:
            return None
        first = claims[0]
        own = self.claim
        # Two callers may choose the same token, so the token decides only if the claim's key is not known.
        is_own = first.key == own.key if own else first.value == to_bytes(self.token)
        return first if is_own else None


def _give_up_if_removed(lost: "ref[Holding]") -> None:
    """Give up a holding that counts as lost, if the reason is that another process has removed its claim.

    After `sure_until()` the reason may be only that the cluster was silent, and the holding may then still have the
    lock.
    """
    holding = lost()
    if holding is not None and time.monotonic() < holding.sure_until():
        holding.give_up()


def to_bytes(value: Any) -> bytes:
    """Return a name or a token as Redis would get it."""
    return bytes(value) if isinstance(value, bytes | bytearray | memoryview) else str(value).encode(errors="replace")


def _to_name(key: Any) -> str:
    """Return the name of the lock for any key that Redis allows. An empty or very long key gets a digest."""
    name = to_bytes(key).decode(errors="backslashreplace").replace("/#", "/%23")  # No lock's name has "/#".
    if 0 < len(name) <= NAME_LENGTH:
        return name
    return name[: NAME_LENGTH // 2] + hashlib.sha256(name.encode()).hexdigest()
