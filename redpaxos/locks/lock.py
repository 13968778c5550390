"""Give a lock to one caller at a time, in the order of asking. Each holder gets a higher fencing token.

    with client.lock("invoices") as lock:
        client.kv.txn([lock.guard], [Put("invoice/42", b"paid")])  # carried out only while the lock is held

A lock is a queue of ephemeral keys in the key-value store, `lock/NAME/#` and the revision at which each was written. The first key is the
holder's claim, and its revision the token. Every other caller watches only the claim before its own. A claim is removed when its caller
releases the lock, or when the cluster has not heard from the caller's session for too long. A paused holder may then still believe that
it has the lock, which no lock can prevent. So whatever it writes to should compare tokens, as `guard` does. Hunt and others, "ZooKeeper"
(2010), section 2.4; Burrows, "The Chubby lock service" (2006), section 2.4.
"""

import os
import reprlib
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from types import TracebackType
from typing import Self, TypeVar

from msgspec import Struct

from redpaxos.errors import HistoryLostError, LockLostError, NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.kv import (
    Append,
    Branch,
    CompareAndSet,
    Condition,
    Delete,
    Deleted,
    Found,
    Item,
    KeyValueStore,
    Range,
    Subject,
    Transaction,
    Written,
    appended_key,
)
from redpaxos.paxos.machines.kv.messages import KeyValueResult
from redpaxos.rpc.futures import FOREVER_SECONDS, InterruptibleFuture, checked_seconds, result_of

T = TypeVar("T")

LOCKS = "lock/"
"""Begins the keys of all locks."""
_MARK = "/#"
"""Separates a lock's name from the revision of a claim."""
_NAME_LENGTH = 1000
"""With a longer name, the key of a claim would have too many characters."""
_CHECK_SECONDS = 10.0
"""How often a waiting caller checks that it still has its place in the queue."""


class Claim(Struct, frozen=True):
    """The claim of a lock's holder, or of a caller that waits for the lock."""

    holder: str  # The name that the caller gave as `holder`.
    token: int  # The caller's fencing token, once it holds the lock.


class Lock:
    """A lock as one caller uses it; `client.lock` makes one. Every caller needs its own, for one thread at a time.

    Once acquired, the lock is held until it is released or the client is closed, even if nothing refers to this object any more. It is lost
    earlier if the cluster has not heard from the client for the lock's `ttl`. Only `holds()` tells that.
    """

    def __init__(self, store: KeyValueStore, name: str, holder: str = "") -> None:
        """Prepare to use the lock `name`. The session of `store` has to expire after the lock's `ttl`."""
        self._prefix = _prefix_of(name)
        if _MARK in name:
            raise RejectedError(f"the name of a lock cannot contain {_MARK}, found {name!r}")
        if not isinstance(holder, str):
            raise RejectedError(f"holder is text, found {reprlib.repr(holder)}")
        self.name = name
        self._store = store
        self._holder = (holder or f"{socket.gethostname()}:{os.getpid()}").encode(errors="replace")
        self.token = 0  # 0 while the lock is not held; otherwise higher than the token of every earlier holder.

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises RejectedError before it is acquired."""
        if not self.token:
            raise RejectedError(f"lock {self.name!r} is not held")
        return Condition(self._key, Subject.REVISION, "=", self.token)

    def acquire(self, wait: float = FOREVER_SECONDS, *, timeout: float = 10.0) -> bool:
        """Acquire the lock, and return True. Returns False if other callers held it for `wait` seconds.

        `timeout` limits the wait for each answer of the cluster, not the wait for other callers. Raises NotDoneError if an answer is too
        late, and RejectedError if this object holds the lock already.
        """
        wait, timeout = checked_seconds("wait", wait), checked_seconds("timeout", timeout)
        if self.token and self.holds(timeout=timeout):
            raise RejectedError(f"lock {self.name!r} is held already: every other caller needs a Lock of its own")
        self._release_without_waiting()
        if wait <= 0 and self._store.ls(self._prefix, limit=1, timeout=timeout).items:
            # A place in the queue would be in the way of others that do not wait either.
            return False
        deadline = time.monotonic() + wait
        while (turn := self._queue_up(deadline, timeout)) is None:
            # The session ended during the wait, and the place in the queue was lost.
            continue
        return turn

    def holds(self, *, timeout: float = 10.0) -> bool:
        """Return whether the lock is still held. If so, it stays held for its whole `ttl`, counted from the beginning of this call.

        Plan to finish a little earlier, because the clocks of two machines never run quite alike. Raises NotDoneError if there is no answer
        within `timeout` seconds. Then only the time that the last True has promised is certain.
        """
        deadline = time.monotonic() + checked_seconds("timeout", timeout)
        if not self.token:
            return False
        try:
            self._result_within(self._store.keep_alive(timeout=timeout), timeout)
            found = self._store.get(self._key, timeout=max(0.0, deadline - time.monotonic()))
        except OutcomeUnknownError:
            return False  # The session has ended.
        except NotDoneError:
            if self._store.is_closed:
                return False
            raise
        return found is not None and found.revision == self.token

    def release(self, *, timeout: float = 10.0) -> None:
        """Release the lock, which is free in any case after its `ttl` at the latest.

        Raises LockLostError if it was not held until now, OutcomeUnknownError if this is not known within `timeout` seconds, and
        RejectedError if it was not acquired.
        """
        timeout = checked_seconds("timeout", timeout)
        key, token = self._key, self.token
        if not token:
            raise RejectedError(f"lock {self.name!r} is not held")
        try:
            given_back = self._store.give_back(CompareAndSet(key, token, None), is_awaited=True)
            self.token = 0
            left = self._result_within(given_back, timeout)
        except (NotDoneError, OutcomeUnknownError) as error:
            self._remove_claim(key)
            raise OutcomeUnknownError(
                f"no answer in time whether lock {self.name!r} was held until now; it is free after its ttl at the latest",
                "",
            ) from error
        except BaseException:
            # A signal handler may raise anything at any moment, and the caller would not try again.
            self._remove_claim(key)
            raise
        finally:
            self._forget_token(token)
        if not isinstance(left, Deleted):
            raise LockLostError(f"lock {self.name!r} was lost while it was needed: others may have held it since")

    def claims(self, *, timeout: float = 10.0) -> list[Claim]:
        """Return the claims to the lock: first the holder's, then those of the callers that wait, in order."""
        return list(map(_claim, self._store.items(self._prefix, timeout=timeout)))

    def __enter__(self) -> Self:
        before = self.token
        try:
            self.acquire()
        except BaseException:
            if self.token != before:
                # A signal handler raised just after the lock was acquired, and __exit__() will not be called.
                self._release_without_waiting()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            if error is None:
                self.release()
        finally:
            # An error inside the `with` matters more than the lock, and may be a time limit: do not wait for an answer.
            self._release_without_waiting()

    @property
    def _key(self) -> str:
        """Return the key of this caller's claim, while the lock is held."""
        return appended_key(self._prefix, self.token)

    def _release_without_waiting(self) -> None:
        """Release the lock, if it is held, without waiting for an answer."""
        key, token = self._key, self.token
        if token:
            self._remove_claim(key)
            self._forget_token(token)

    def _forget_token(self, token: int) -> None:
        """Note that the lock is not held any more, unless it was acquired again."""
        if self.token == token:
            self.token = 0

    # ---- waiting -----------------------------------------------------------------------------------------------------------------

    def _queue_up(self, deadline: float, timeout: float) -> bool | None:
        """Enter the queue, and return whether this caller got its turn in time, or None if its place was lost."""
        claim = Transaction((), (Append(self._prefix, self._holder, ephemeral=True), Range(self._prefix, limit=2, descending=True)), ())
        entered: InterruptibleFuture[KeyValueResult] = InterruptibleFuture()
        turn: bool | None = False
        try:
            self._store.hand_in(claim, entered, timeout=timeout)
            turn = self._await_turn(self._result_within(entered, timeout), deadline, timeout)
        except OutcomeUnknownError:
            turn = None  # The session has ended, and its claims are gone.
        finally:
            # Leave no claim behind. A signal handler may have raised anywhere, also before the claim was made.
            if not turn:
                entered.add_done_callback(self._remove_new_claim)
        return turn

    def _await_turn(self, entered: KeyValueResult, deadline: float, timeout: float) -> bool | None:
        assert isinstance(entered, Branch)
        written, latest = entered.results
        assert isinstance(written, Written)
        assert isinstance(latest, Found)
        token = written.revision
        end = appended_key(self._prefix, token + 1)
        while latest.items and latest.items[0].revision == token:
            if len(latest.items) == 1:
                self.token = token
                return True
            if time.monotonic() >= deadline:
                return False
            try:
                self._await_removal(latest.items[1].key, latest.revision, min(deadline, time.monotonic() + _CHECK_SECONDS))
                latest = self._store.ls(self._prefix, end=end, limit=2, descending=True, timeout=timeout)
            except NotDoneError:
                # Until the deadline, wait for the cluster to come back.
                if time.monotonic() >= deadline or self._store.is_closed:
                    raise
        return None

    def _await_removal(self, ahead: str, revision: int, until: float) -> None:
        """Wait until the claim ahead, which was there at this revision, is removed or the time is over."""
        with suppress(HistoryLostError):
            changes = self._store.watch(ahead, revision + 1, timeout=max(0.0, until - time.monotonic()))
            any(change.value is None for change in changes)

    def _remove_new_claim(self, entered: "Future[KeyValueResult]") -> None:
        """Remove this claim, if it was made."""
        if entered.exception() is None and isinstance(claim := entered.result(), Branch):
            self._remove_claim(appended_key(self._prefix, claim.revision))

    def _remove_claim(self, key: str) -> None:
        """Remove a claim without waiting for an answer, and repeat that until it is done."""

        def retry(left: "Future[KeyValueResult]") -> None:
            if isinstance(left.exception(), NotDoneError) and not self._store.is_closed:
                self._remove_claim(key)

        with suppress(RedpaxosError):
            self._store.give_back(Delete(key)).add_done_callback(retry)

    def _result_within(self, result: "Future[T]", timeout: float) -> T:
        """Return the result of a request. Raises NotDoneError if there is none in time; the request itself goes on."""
        try:
            return result_of(result, min(max(0.0, timeout), threading.TIMEOUT_MAX))
        except TimeoutError as error:
            reason = self._store.why_silent("are a quorum and Redis in reach")
            raise NotDoneError(f"no answer within {timeout:.1f} s: {reason}") from error


def locks_of(store: KeyValueStore, prefix: str = "", *, timeout: float = 10.0) -> Iterator[tuple[str, list[Claim]]]:
    """Yield each held lock whose name begins with `prefix`, with its claims: first the holder's, then those that wait."""
    claims: dict[str, list[Claim]] = {}
    for item in store.items(LOCKS + prefix, timeout=timeout):
        name, mark, _ = item.key.removeprefix(LOCKS).rpartition(_MARK)
        if mark:
            claims.setdefault(name, []).append(_claim(item))
    yield from claims.items()


def guard_of(store: KeyValueStore, name: str, token: int, *, timeout: float = 10.0) -> Condition:
    """Return a condition that is true while the lock is held with this token. Raises LockLostError if it is not."""
    prefix = _prefix_of(name)
    key = appended_key(prefix, token)
    # The first claim is the holder's. A client that waits has a token too.
    first = store.ls(prefix, limit=1, timeout=timeout).items
    if [(claim.key, claim.revision) for claim in first] != [(key, token)]:
        raise LockLostError(f"lock {name!r} is not held with token {token}")
    return Condition(key, Subject.REVISION, "=", token)


def _prefix_of(name: str) -> str:
    """Return the prefix of the keys of all claims to a lock. Raises RejectedError if the name is invalid."""
    if not name or not isinstance(name, str):
        raise RejectedError(f"the name of a lock is text, found {reprlib.repr(name)}")
    if len(name) > _NAME_LENGTH:
        raise RejectedError(f"the name of a lock has at most {_NAME_LENGTH} characters, found {len(name)}")
    return f"{LOCKS}{name}{_MARK}"


def _claim(item: Item) -> Claim:
    return Claim(item.value.decode(errors="replace"), item.revision)
