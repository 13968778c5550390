"""Give a lock to one caller at a time, in the order of asking. Each holder gets a higher fencing token.

A paused holder may believe that it still has the lock, which no lock can prevent. So whatever it writes to should compare tokens, as
`guard` does. Burrows, "The Chubby lock service" (2006), section 2.4.
"""

import reprlib
import threading
import time
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Protocol, Self, TypedDict
from weakref import WeakSet

from msgspec import UNSET, UnsetType

from redpaxos.errors import LockLostError, LockTimeoutError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import CompareAndSet, Condition, Deleted, Item, KeyValueStore, Subject
from redpaxos.locks.claims import ClaimQueue
from redpaxos.locks.holding import Event, Holding, log
from redpaxos.locks.removals import remove_claim
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, checked_seconds
from redpaxos.rpc.session import Session

_FRESH_PART = 1 / 2
"""A new holder renews its session first, if the cluster has confirmed nothing for this part of the ttl."""

_reentrant_holdings: dict[Holding, None] = {}
"""Those of all reentrant locks, so that a caller may enter through another object than the first time."""
_advised: WeakSet[Session] = WeakSet()
"""The sessions for which the log has said what `timeout` means."""


class LockOptions(TypedDict, total=False):
    """The further arguments of `client.lock`.

    - `wait`: how many seconds `with` and `acquire()` wait for other callers; by default without a limit.
    - `blocking_timeout`: the same, as redis-py calls it. `blocking=False` is `wait=0`.
    - `on_lost`: called without arguments when `lost` is set, on a thread of its own. In asyncio the event loop calls it.
    - `reentrant`: the thread or task that holds the lock may acquire it again, also through another reentrant object of this client.
    - `confirm_release=False`: `release()` and the end of `with` wait for the cluster only if `lost` is set. That saves one of the two
      round trips of a free lock. Its claim stays a moment longer, and a loss that `lost` has not noticed raises no error.

    >>> lock = cluster.lock("report", wait=5, on_lost=lambda: print("stop!"), reentrant=True)
    """

    wait: float | None
    blocking: bool
    blocking_timeout: float | None
    on_lost: Callable[[], object] | None
    reentrant: bool
    confirm_release: bool


class Callers(Protocol):
    """Tells the callers of a lock apart, if they are no threads."""

    def current(self) -> Hashable:
        """Return the caller."""
        ...

    def bind(self, on_lost: Callable[[], object]) -> Callable[[], object]:
        """Return a function by which any thread calls `on_lost` for the caller."""
        ...


class Lock(ClaimQueue):
    """A lock, which `client.lock` makes. Threads may share it, as they share one of `threading`.

    >>> from redpaxos.kv import Put
    >>> with cluster.lock("invoices", wait=5) as lock:
    ...     cluster.kv.txn([lock.guard], [Put("invoice/42", b"paid")]).succeeded
    True

    Once acquired, the lock is held until it is released or the client is closed, even if nothing refers to this object any more. It is lost
    earlier if the cluster has not heard from the client for the lock's `ttl`; `lost` tells that in time.
    """

    IS_COUNTED = False  # Whether one caller may hold it several times, each time with a claim of its own.
    callers: Callers | None = None  # None if they are threads.
    _assigned_token: int | None = None  # Programs' tests patch `token`. That changes only what it reads.

    def __init__(
        self,
        store: KeyValueStore,
        name: str,
        holder: str = "",
        *,
        wait: float | None = None,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        on_lost: Callable[[], object] | None = None,
        reentrant: bool = False,
        confirm_release: bool = True,
    ) -> None:
        """Prepare to use the lock `name`. The session of `store` has to expire after the lock's `ttl`."""
        super().__init__(store, name, holder)
        if on_lost is not None and not callable(on_lost):
            raise RejectedError(f"on_lost is a function without arguments, found {reprlib.repr(on_lost)}")
        self._wait = _seconds_to_wait(UNSET if wait is None else wait, blocking_timeout, FOREVER_SECONDS)
        self._is_blocking = blocking
        self._on_lost = on_lost
        self._is_reentrant = reentrant
        self._confirms_release = confirm_release
        # Those that are not released, the oldest first. A thread whose holding was lost must not get the token of the next thread.
        self._holdings = _reentrant_holdings if reentrant else {}
        # Tells the holdings of this lock from those of other reentrant locks.
        self._scope = (store.session.client_name, type(self), self._prefix) if reentrant else None
        self._latest = Holding(store)
        # Has `_latest` until a caller acquires the lock. A list, so that only one of several threads can take it.
        self._unused = [self._latest]

    @property
    def token(self) -> int:
        """Return the fencing token, which is higher than that of every earlier holder; 0 while the lock is not held."""
        return self._holding().token if self._assigned_token is None else self._assigned_token

    @token.setter
    def token(self, token: int) -> None:
        self._assigned_token = token

    @token.deleter
    def token(self) -> None:
        self._assigned_token = None

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises RejectedError before it is acquired."""
        holding = self._holding()
        if not (token := holding.token):
            raise RejectedError(f"{self.NOUN} {self.name!r} is not held")
        return Condition(holding.key, Subject.REVISION, "=", token)

    @property
    def lost(self) -> Event:
        """Return an event that is set when the holder has to stop: a third of `ttl` before the cluster can give the lock to another.

        It is set when the cluster has confirmed nothing for two thirds of `ttl`, the client is closed, or the claim is found removed. A
        paused process finds it set as soon as it runs again. It stays set; each acquisition has an event of its own.
        """
        holding = self._holding()
        if holding.key and not holding.token and not holding.is_set():
            holding = self._latest = Holding(self._store)
            self._unused = [holding]
        holding.watch()
        return holding

    def acquire(
        self,
        wait: float | UnsetType = UNSET,
        *,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        timeout: float = CLIENT_TIMEOUT,
    ) -> bool:
        """Acquire the lock, and return True. Returns False if other callers held it for `wait` seconds.

        `wait`, `blocking` and `blocking_timeout` replace those of LockOptions. `timeout` limits the wait for each answer of the cluster,
        not the wait for other callers. Raises NotDoneError if an answer is too late, and RejectedError if the caller would wait for itself.
        """
        seconds = _seconds_to_wait(wait, blocking_timeout, self._wait)
        if not ((self._is_blocking or wait is not UNSET) if blocking is None else blocking):
            seconds = 0.0
        elif timeout is not CLIENT_TIMEOUT and wait is UNSET and seconds == FOREVER_SECONDS:
            self._advise(timeout)
        timeout = self._store.seconds(timeout)
        if self._holdings and (self._is_reentrant or not self.IS_COUNTED) and (mine := self._own()) is not None:
            if self._is_reentrant:
                return self._reenter(mine)
            if self.holds(timeout=timeout):
                if seconds <= 0 and wait is UNSET:
                    return False
                raise RejectedError(f"{self.NOUN} {self.name!r} is held already by this caller: release it first, or pass reentrant=True")
            self._drop(mine)
        return self._make_claim(seconds, timeout, partial(self._take, self._caller(), timeout))

    def holds(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether the lock is still held. If so, it stays held for its whole `ttl`, counted from the beginning of this call.

        Plan to finish a little earlier, because the clocks of two machines never run quite alike. Raises NotDoneError if there is no answer
        within `timeout` seconds. Then only the time that the last True has promised is certain.
        """
        timeout, holding = self._store.seconds(timeout), self._holding()
        deadline, token, found = time.monotonic() + timeout, holding.token, None
        if not token:
            return False
        try:
            self._result_within(holding.store.keep_alive(timeout=timeout), timeout)
            found = holding.store.get(holding.key, timeout=max(0.0, deadline - time.monotonic()))
        except OutcomeUnknownError:
            pass  # The session has ended.
        except NotDoneError:
            if not holding.store.is_closed:
                raise
        is_held = found is not None and found.revision == token
        if not is_held and holding.token:
            holding.set()
        return is_held

    def owned(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether the calling thread or task has acquired the lock, and holds() it still."""
        return self._own() is not None and self.holds(timeout=timeout)

    def release(self, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Release the lock, which is free in any case after its `ttl` at the latest.

        A caller that has not acquired it releases for the oldest that has, unless the lock is reentrant. Raises LockLostError if it was not
        held until now, OutcomeUnknownError if this is not known within `timeout` seconds, and RejectedError if it was not acquired.
        If `lost` was set and the session has ended, the lock counts as lost, though the release may have arrived before that end.
        With `confirm_release=False` it returns at once, unless `lost` is set.
        """
        timeout, holding = self._store.seconds(timeout), self._releasable()
        if holding is None:
            raise RejectedError(f"{self.NOUN} {self.name!r} is not held{' by this caller' if self._is_reentrant else ''}")
        if self._is_reentrant and _leave_inner(holding):
            return
        token, is_lost = holding.token, False
        try:
            is_lost = holding.is_set()
            if not (self._confirms_release or is_lost):
                self._drop(holding, linger_seconds=min(timeout, holding.store.session.ttl))
                return
            self._forget(holding)
            given_back = holding.store.give_back(CompareAndSet(holding.key, token, None), is_awaited=True)
            left = self._result_within(given_back, timeout)
        except (NotDoneError, OutcomeUnknownError) as error:
            self._drop(holding)
            if is_lost and isinstance(error, OutcomeUnknownError) and not holding.store.is_closed:
                # The cluster has answered that the session has ended.
                raise self._lost_error() from error
            raise OutcomeUnknownError(
                f"no answer in time whether {self.NOUN} {self.name!r} was held until now; it is free after its ttl at the latest", ""
            ) from error
        except BaseException:
            # A signal handler may raise anything at any moment, and the caller would not try again.
            self._drop(holding)
            raise
        if not isinstance(left, Deleted):
            holding.set()
            raise self._lost_error()

    def release_nowait(self) -> None:
        """Release the lock if this caller has acquired it, without waiting for an answer. This does not tell whether it was lost."""
        if (holding := self._own()) is not None and not _leave_inner(holding):
            self._drop(holding)

    def __enter__(self) -> Self:
        before = self._own() if self._holdings else None
        try:
            if not self.acquire():
                raise self._timeout_error()
        except BaseException:
            if (holding := self._own()) is not before and holding is not None:
                # A signal handler raised just after the lock was acquired, and __exit__() will not be called.
                self._drop(holding)
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        holding = self._releasable()
        if self._is_reentrant and holding is not None and _leave_inner(holding):
            return
        try:
            if error is None:
                self.release()
        finally:
            # An error inside the `with` matters more than the lock, and may be a time limit: do not wait for an answer.
            if holding is not None and holding.token:
                self._drop(holding)

    def _lost_error(self) -> LockLostError:
        return LockLostError(f"{self.NOUN} {self.name!r} was lost while it was needed: others may have held it since")

    def _timeout_error(self) -> LockTimeoutError:
        when = f" within {self._wait:g} s" if self._is_blocking and self._wait else ""
        return LockTimeoutError(f"{self.NOUN} {self.name!r} was not free{when}")

    # ---- holdings ----------------------------------------------------------------------------------------------------------------

    def _caller(self) -> Hashable:
        """Return the calling thread or task."""
        return threading.current_thread() if self.callers is None else self.callers.current()

    def _own(self) -> Holding | None:
        """Return the caller's last holding that it has not released."""
        caller = self._caller()
        # A copy, because other threads acquire and release meanwhile.
        for holding in reversed(list(self._holdings)):
            if holding.owner == caller and holding.scope == self._scope:
                return holding
        return None

    def _holding(self) -> Holding:
        """Return the caller's own holding or else the only one, since a holder may pass this object on to other threads."""
        if (mine := self._own()) is not None:
            return mine
        unreleased = [holding for holding in list(self._holdings) if holding.scope == self._scope]
        if len(unreleased) > 1:
            # A helper of a holder that has lost the lock must not get the guard of the next one.
            advice = "read token, guard and lost where it was acquired, and pass those on"
            raise RejectedError(
                f"several callers have acquired this object of {self.NOUN} {self.name!r}, and this is none of them: {advice}"
            )
        return unreleased[0] if unreleased else self._latest

    def _releasable(self) -> Holding | None:
        """Return the caller's own holding, or else take the oldest over for it to release."""
        if (mine := self._own()) is not None or self._is_reentrant:
            return mine
        for holding in list(self._holdings):
            # Several callers may come here at once, and only one gets each.
            if holding.take_over(self._caller()):
                return holding
        return None

    def _take(self, owner: Hashable, timeout: float, claim: Item) -> None:
        """Begin to hold the lock with this claim."""
        session = self._store.session
        if time.monotonic() > session.heard_at(claim.session) + _FRESH_PART * session.ttl:
            # The answer was long on its way, and the lock would count as lost from the start.
            with suppress(NotDoneError):
                self._result_within(self._store.keep_alive(timeout=timeout), timeout)
        try:
            holding = self._unused.pop()
        except IndexError:
            holding = Holding(self._store)
        holding.owner, holding.scope = owner, self._scope
        holding.key, holding.session_number, holding.token = claim.key, claim.session, claim.revision
        self._holdings[holding] = None
        self._enter(holding)

    def _reenter(self, holding: Holding) -> bool:
        self._store.session.check_process()
        if holding.is_set():
            raise LockLostError(f"{self.NOUN} {self.name!r} was lost while it was needed: release it before you acquire it again")
        self._enter(holding)
        return True

    def _enter(self, holding: Holding) -> None:
        self._latest = holding
        holding.callbacks.append(self._on_lost if self._on_lost is None or self.callers is None else self.callers.bind(self._on_lost))
        if holding.is_wanted or self._on_lost is not None:
            holding.watch()

    def _forget(self, holding: Holding) -> None:
        """Note that the lock is not held any more."""
        holding.unwatch()
        holding.token, holding.callbacks = 0, []
        self._holdings.pop(holding, None)

    def _drop(self, holding: Holding, *, linger_seconds: float = 0.0) -> None:
        """Release the lock without waiting for an answer."""
        try:
            self._forget(holding)
        finally:
            remove_claim(holding.store, holding.key, linger_seconds=linger_seconds)

    def _advise(self, timeout: float) -> None:
        """Say once what a caller that knows `threading` has probably meant. A warning would fail tests that rely on this meaning."""
        if self._store.session not in _advised:
            _advised.add(self._store.session)
            advice = "acquire(timeout=%s) limits each answer of the cluster, and waits for %s %r without a limit: to give up, pass wait=%s"
            log.warning(advice, timeout, self.NOUN, self.name, timeout)


def _leave_inner(holding: Holding) -> bool:
    """Undo one acquire() of a reentrant lock, unless it is the first. Return whether the lock stays held."""
    if len(holding.callbacks) <= 1:
        return False
    holding.callbacks.pop()
    return True


def _seconds_to_wait(wait: float | UnsetType, blocking_timeout: float | None, default: float) -> float:
    """Return how long to wait for other callers, under either of its names."""
    if wait is UNSET:
        return default if blocking_timeout is None else checked_seconds("blocking_timeout", blocking_timeout)
    if isinstance(wait, bool):
        raise RejectedError(f"wait is a number of seconds, at least 0, found {wait}: write blocking={wait}")
    if blocking_timeout is not None:
        raise RejectedError("wait and blocking_timeout mean the same: pass one of them")
    return checked_seconds("wait", wait)
