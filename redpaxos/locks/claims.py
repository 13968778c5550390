"""Keep the claims to a lock in a queue, and wait until it is a claim's turn.

The queue is made of ephemeral keys in the key-value store: `lock/NAME/#` and the revision at which each was written, which is its token.
A rule says whose turn it is. For a lock it is the first claim's, and every other caller watches only the claim before its own. A claim is
removed when its caller releases it, or when the cluster has not heard from the caller's session for too long. Hunt and others, "ZooKeeper"
(2010), section 2.4.
"""

import os
import reprlib
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from typing import TypeVar

from msgspec import Struct

from redpaxos.errors import HistoryLostError, LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Append, Branch, Condition, Found, Item, KeyValueStore, Range, Subject, Transaction, Written, appended_key
from redpaxos.locks.removals import await_removals, remove_claim
from redpaxos.paxos.machines.kv.messages import KeyValueResult
from redpaxos.rpc.futures import CLIENT_TIMEOUT, InterruptibleFuture, result_of

T = TypeVar("T")

LOCKS = "lock/"
"""Begins the keys of all locks."""
_MARK = "/#"
"""Separates a lock's name from the revision of a claim."""
NAME_LENGTH = 1000
"""With a longer name, the key of a claim would have too many characters."""
_CHECK_SECONDS = 10.0
"""How often a waiting caller checks that it still has its place in the queue."""


class Claim(Struct, frozen=True):
    """The claim of a lock's holder, or of a caller that waits for the lock.

    >>> with cluster.lock("report", holder="ann") as lock:
    ...     [claim.holder for claim in lock.claims()]
    ['ann']
    """

    holder: str  # The name that the caller gave as `holder`.
    token: int  # The caller's fencing token, once it holds the lock.


class ClaimQueue:
    """The queue of claims to one name. A subclass may have other keys (`ROOT`) and another rule for whose turn it is (`_obstacle`)."""

    ROOT = LOCKS
    NOUN = "lock"  # For messages.

    def __init__(self, store: KeyValueStore, name: str, holder: str = "") -> None:
        self._prefix = _prefix_of(name, self.ROOT, self.NOUN)
        if _MARK in name:
            raise RejectedError(f"the name of a {self.NOUN} cannot contain {_MARK}, found {name!r}")
        if not isinstance(holder, str):
            raise RejectedError(f"holder is text, found {reprlib.repr(holder)}")
        self.name = name
        self._store = store
        self._value = (holder or f"{socket.gethostname()}:{os.getpid()}").encode(errors="replace")  # Of each claim of this object.
        self._lookahead = 1  # This many of the claims ahead are read at once; the others only if the rule goes on.

    def locked(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether a new caller would have to wait: for a lock, whether any caller holds it.

        It first waits up to `timeout` seconds for releases of this client that are under way.
        """
        await_removals(self._store, self._prefix, self._store.seconds(timeout))
        last = self._store.ls(self._prefix, limit=self._lookahead, descending=True, timeout=timeout)
        return self._obstacle(self._ahead(last, 0, timeout)) is not None

    def claims(self, *, timeout: float = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims: first the holder's, then those of the callers that wait, in order."""
        return list(map(self._to_claim, self._store.items(self._prefix, timeout=timeout)))

    def observe(self, *, timeout: float = CLIENT_TIMEOUT) -> Iterator[Claim | None]:
        """Yield the holder's claim, or None if there is none: first the present one, and then at each change.

        A holder that came and went between two looks is left out. Raises NotDoneError if the first answer takes `timeout` seconds, and when
        the client is closed. Otherwise it waits for a cluster that is away.
        """
        page = self._store.ls(self._prefix, limit=1, timeout=timeout)
        while True:
            holder = page.items[0] if page.items else None
            yield None if holder is None else self._to_claim(holder)
            while [item.key for item in page.items] == ([] if holder is None else [holder.key]):
                try:
                    with suppress(HistoryLostError):
                        next(
                            self._store.watch(self._prefix if holder is None else holder.key, page.revision + 1, timeout=_CHECK_SECONDS),
                            None,
                        )
                    page = self._store.ls(self._prefix, limit=1, timeout=timeout)
                except NotDoneError:
                    if self._store.is_closed:
                        raise

    def _obstacle(self, ahead: Iterator[Item]) -> str | None:
        """Return None if it is the turn of a claim that has these claims ahead of it, the nearest first.

        Otherwise return the key or prefix at whose removal to ask again. A turn must stay one when claims ahead are removed.
        """
        nearest = next(ahead, None)
        return None if nearest is None else nearest.key

    @staticmethod
    def _to_claim(item: Item) -> Claim:
        return _claim(item)

    # ---- waiting -----------------------------------------------------------------------------------------------------------------

    def _make_claim(self, wait: float, timeout: float, take: Callable[[Item], None]) -> bool:
        """Make a claim, and pass it to `take` at its turn. Returns False after `wait` seconds. Unless `take` returns, no claim is left."""
        if wait <= 0 and self.locked(timeout=timeout):
            # A place in the queue would be in the way of others that do not wait either.
            return False
        deadline = time.monotonic() + wait
        while (turn := self._queue_up(deadline, timeout, take)) is None:
            # The session ended during the wait, and the place in the queue was lost.
            continue
        return turn

    def _queue_up(self, deadline: float, timeout: float, take: Callable[[Item], None]) -> bool | None:
        """Enter the queue, and return whether this caller got its turn in time, or None if its place was lost."""
        read = Range(self._prefix, limit=1 + self._lookahead, descending=True)
        entered: InterruptibleFuture[KeyValueResult] = InterruptibleFuture()
        is_taken = False
        try:
            self._store.hand_in(Transaction((), (Append(self._prefix, self._value, ephemeral=True), read), ()), entered, timeout=timeout)
            turn = self._await_turn(self._result_within(entered, timeout), deadline, timeout)
            if not isinstance(turn, Item):
                return turn
            take(turn)
            is_taken = True
            return True
        except OutcomeUnknownError:
            return None  # The session has ended, and its claims are gone.
        finally:
            # Leave no claim behind. A signal handler may have raised anywhere, also before the claim was made.
            if not is_taken:
                entered.add_done_callback(self._remove_new_claim)

    def _await_turn(self, entered: KeyValueResult, deadline: float, timeout: float) -> Item | bool | None:
        """Return the claim at its turn, False at the deadline, and None if it is gone."""
        assert isinstance(entered, Branch)
        written, latest = entered.results
        assert isinstance(written, Written)
        assert isinstance(latest, Found)
        token = written.revision
        while latest.items and latest.items[0].revision == token:
            try:
                obstacle = self._obstacle(self._ahead(latest, 1, timeout))
                if obstacle is None:
                    return latest.items[0]
                if time.monotonic() >= deadline:
                    return False
                self._await_removal(obstacle, latest.revision, min(deadline, time.monotonic() + _CHECK_SECONDS))
                end = appended_key(self._prefix, token + 1)
                latest = self._store.ls(self._prefix, end=end, limit=1 + self._lookahead, descending=True, timeout=timeout)
            except NotDoneError:
                # Until the deadline, wait for the cluster to come back.
                if time.monotonic() >= deadline or self._store.is_closed:
                    raise
        return None

    def _ahead(self, page: Found, skip: int, timeout: float) -> Iterator[Item]:
        """Yield the claims of a descending page without its first `skip`, and then all claims before them."""
        yield from page.items[skip:]
        while page.more:
            page = self._store.ls(self._prefix, end=page.items[-1].key, descending=True, timeout=timeout)
            yield from page.items

    def _await_removal(self, prefix: str, revision: int, until: float) -> None:
        """Wait until a claim with this prefix is removed after this revision, or the time is over."""
        with suppress(HistoryLostError):
            changes = self._store.watch(prefix, revision + 1, timeout=max(0.0, until - time.monotonic()))
            # New claims would prolong the watch.
            any(change.value is None or time.monotonic() >= until for change in changes)

    def _remove_new_claim(self, entered: "Future[KeyValueResult]") -> None:
        """Remove this claim, if it was made."""
        if entered.exception() is None and isinstance(claim := entered.result(), Branch):
            remove_claim(self._store, appended_key(self._prefix, claim.revision))

    def _result_within(self, result: "Future[T]", timeout: float) -> T:
        """Return the result of a request. Raises NotDoneError if there is none in time; the request itself goes on."""
        try:
            return result_of(result, min(max(0.0, timeout), threading.TIMEOUT_MAX))
        except TimeoutError as error:
            reason = self._store.why_silent("are a quorum and Redis in reach")
            raise NotDoneError(f"no answer within {timeout:.1f} s: {reason}") from error


def locks_of(store: KeyValueStore, prefix: str = "", *, timeout: float = CLIENT_TIMEOUT) -> Iterator[tuple[str, list[Claim]]]:
    """Yield each held lock whose name begins with `prefix`, with its claims: first the holder's, then those that wait.

    >>> with cluster.lock("report"):
    ...     [name for name, claims in redpaxos.locks.locks_of(cluster.kv, "rep")]
    ['report']
    """
    claims: dict[str, list[Claim]] = {}
    for item in store.items(LOCKS + prefix, timeout=timeout):
        name, mark, _ = item.key.removeprefix(LOCKS).rpartition(_MARK)
        if mark:
            claims.setdefault(name, []).append(_claim(item))
    yield from claims.items()


def guard_of(store: KeyValueStore, name: str, token: int, *, timeout: float = CLIENT_TIMEOUT) -> Condition:
    """Return a condition that is true while the lock is held with this token. Raises LockLostError if it is not.

    >>> with cluster.lock("report") as lock:
    ...     redpaxos.locks.guard_of(cluster.kv, "report", lock.token) == lock.guard
    True
    """
    prefix = _prefix_of(name, LOCKS, "lock")
    key = appended_key(prefix, token)
    # The first claim is the holder's. A client that waits has a token too.
    first = store.ls(prefix, limit=1, timeout=timeout).items
    if [(claim.key, claim.revision) for claim in first] != [(key, token)]:
        raise LockLostError(f"lock {name!r} is not held with token {token}")
    return Condition(key, Subject.REVISION, "=", token)


def _prefix_of(name: str, root: str, noun: str) -> str:
    """Return the prefix of the keys of all claims to a name. Raises RejectedError if the name is invalid."""
    if not name or not isinstance(name, str):
        raise RejectedError(f"the name of a {noun} is text, found {reprlib.repr(name)}")
    if len(name) > NAME_LENGTH:
        raise RejectedError(f"the name of a {noun} has at most {NAME_LENGTH} characters, found {len(name)}")
    return f"{root}{name}{_MARK}"


def _claim(item: Item) -> Claim:
    return Claim(item.value.decode(errors="replace"), item.created)
