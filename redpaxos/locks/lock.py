"""Give a lock to one caller at a time, in the order of asking. Each holder gets a higher fencing token.

A paused holder may believe that it still has the lock, which no lock can prevent. So the system that it writes to should compare tokens, as
`guard` does. Burrows, "The Chubby lock service" (2006), section 2.4.
"""

import inspect
import reprlib
from collections.abc import Callable
from functools import partial, wraps
from types import TracebackType
from typing import ParamSpec, Self, TypedDict, TypeVar
from weakref import WeakKeyDictionary

from msgspec import UNSET, UnsetType

from redpaxos.errors import LockLostError, LockTimeoutError, RejectedError
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks.callers import Block, Caller, Callers, Flow, begin_flow, ends_block
from redpaxos.locks.claims import ClaimQueue
from redpaxos.locks.holding import Event, Holding, Losses, log
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, checked_seconds

P = ParamSpec("P")
T = TypeVar("T")


class LockOptions(TypedDict, total=False):
    """The further arguments of `client.lock`.

    - `wait`: how many seconds `with` and `acquire()` wait for other callers; by default without a limit.
    - `blocking_timeout`: the same, as redis-py calls it. `blocking=False` is `wait=0`.
    - `on_lost`: called without arguments when `lost` is set, on a thread of its own. In asyncio the event loop calls it.
      Its exceptions are logged, including SystemExit, which ends an event loop but cannot end the program from another thread.
    - `reentrant`: the caller that holds the lock may acquire it again, also through another reentrant object of this client.
    - `confirm_release=False`: `release()` and the end of `with` wait for the cluster only if `lost` is set. That saves one of the two
      round trips of a free lock. In return, other callers see the lock held a moment longer, and a loss that `lost` has not noticed raises
      no error.

    >>> lock = cluster.lock("report", wait=5, on_lost=lambda: print("stop!"), reentrant=True)
    """

    wait: float | None
    blocking: bool
    blocking_timeout: float | None
    on_lost: Callable[[], object] | None
    reentrant: bool
    confirm_release: bool


class Lock(ClaimQueue):
    """A lock, which `client.lock` makes. Threads may share it, as they share one of `threading`.

    >>> from redpaxos.kv import Put
    >>> with cluster.lock("invoices", wait=5) as lock:
    ...     cluster.kv.txn([lock.guard], [Put("invoice/42", b"paid")]).succeeded
    True

    As a decorator, `@cluster.lock("invoices")` runs each call of a function in such a `with`.

    Once acquired, the lock is held until it is released or the client is closed, even if nothing refers to this object any more. It is lost
    earlier if the cluster has not heard from the client for the lock's `ttl`; `lost` is set before that happens.
    """

    IS_COUNTED = False  # Whether one caller may hold it several times, each time with a claim of its own.
    callers = Callers()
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
            raise RejectedError(f"on_lost must be a function without arguments, found {reprlib.repr(on_lost)}")
        self._wait = _seconds_to_wait(UNSET if wait is None else wait, blocking_timeout, FOREVER_SECONDS)
        self._is_blocking = blocking
        self._on_lost = on_lost
        self._is_reentrant = reentrant
        self._confirms_release = confirm_release
        self._client_thread, self._what = store.session.thread, f"{self.NOUN} {name!r}"
        # Those that are not released, the oldest first. All reentrant objects of one lock and client have them in one table.
        self._holdings: dict[Holding, None] = {}
        if reentrant:
            self._holdings = self._client_thread.shared.setdefault((type(self), self._prefix), _Holdings())
        # The last holding of each flow that has used this object. Such a flow never gets the token of another caller.
        self._last: WeakKeyDictionary[Flow, Holding] = WeakKeyDictionary()
        self._latest: Holding | None = None
        self._losses = Losses()

    @property
    def token(self) -> int:
        """Return the fencing token, which is higher than that of every earlier holder; 0 while the lock is not held."""
        if self._assigned_token is not None:
            return self._assigned_token
        return 0 if (holding := self._holding()) is None else holding.token

    @token.setter
    def token(self, token: int) -> None:
        self._assigned_token = token

    @token.deleter
    def token(self) -> None:
        self._assigned_token = None

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises RejectedError before it is acquired."""
        if (holding := self._holding()) is None:
            raise RejectedError(f"{self._what} is not held")
        return holding.guard

    @property
    def lost(self) -> Event:
        """Return an event that is set when the holder has to stop: a third of `ttl` before the cluster can give the lock to another.

        It is set when the cluster has confirmed nothing for two thirds of `ttl`, the client is closed, or the claim is found removed. A
        paused process finds it set as soon as it runs again. It stays set; each acquisition has an event of its own.
        """
        return self._losses.of(self._holding())

    def acquire(
        self,
        wait: bool | float | UnsetType | None = UNSET,
        *,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        timeout: float = CLIENT_TIMEOUT,
    ) -> bool:
        """Acquire the lock, and return True. Returns False if other callers held it for `wait` seconds.

        `wait`, `blocking` and `blocking_timeout` replace those of LockOptions. As in `threading`, `acquire(False)` means
        `blocking=False`. `wait=None` waits without a limit. `timeout` limits the wait for each answer of the cluster, not the wait for
        other callers. Raises NotDoneError if an answer is too late, and RejectedError if the caller would wait for itself.
        """
        if isinstance(wait, bool):
            blocking = wait if blocking is None else blocking
            wait = UNSET
        seconds = _seconds_to_wait(FOREVER_SECONDS if wait is None else wait, blocking_timeout, self._wait)
        if not ((self._is_blocking or wait is not UNSET) if blocking is None else blocking):
            seconds = 0.0
        elif timeout is not CLIENT_TIMEOUT and wait is UNSET and seconds == FOREVER_SECONDS:
            self._advise(timeout)
        begin_flow()
        timeout, caller = self._store.seconds(timeout), self.callers.current()
        if self._holdings and (self._is_reentrant or not self.IS_COUNTED) and (mine := self._own(caller)) is not None:
            self._client_thread.check_process()
            if self._is_reentrant:
                if mine.is_set():
                    raise LockLostError(
                        f"{self._what} was lost while it was needed: release it before you acquire it again"
                    )
                self._last[caller.flows[0]] = mine
                self._enter(mine)
                return True
            if mine.holds(timeout):
                if seconds <= 0 and wait is UNSET:
                    return False
                raise RejectedError(
                    f"{self._what} is held already by this caller: release it first, or pass reentrant=True"
                )
            self._drop(mine)
        return self._acquire_anew(caller, seconds, timeout)

    def holds(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether the lock is still held. If so, it stays held for its whole `ttl`, counted from the beginning of this call.

        Plan to finish a little earlier, because the clocks of two machines never run quite alike. Raises NotDoneError if there is no answer
        within `timeout` seconds. Then count on the lock only for `ttl` from the start of the last call that returned True.
        """
        timeout, holding = self._store.seconds(timeout), self._holding()
        return holding is not None and holding.holds(timeout)

    def owned(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether this caller has acquired the lock and still holds it, as holds() checks."""
        return self._own(self.callers.current()) is not None and self.holds(timeout=timeout)

    def release(self, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Release the lock. Even if this fails, the lock is free after its `ttl` at the latest.

        - Any caller may release a lock that is not reentrant. If it has not acquired the lock, it releases the oldest acquisition.
        - With `confirm_release=False` this returns at once, unless `lost` is set.
        - It also returns at once where no answer can arrive, as in some finalizers.

        Raises

        - LockLostError if the lock was not held until now. If `lost` was set and the session has ended, the lock counts as lost, though the
          release may have arrived before that end.
        - OutcomeUnknownError if the cluster does not tell within `timeout` seconds whether the lock was held until now.
        - RejectedError if the lock was not acquired, or if a caller whose acquire() has failed would end the `with` of another.
        """
        self._release(self._releasable(), self._store.seconds(timeout))

    def release_nowait(self) -> None:
        """Release the lock if this caller has acquired it, without waiting for an answer. This does not tell whether it was lost."""
        if (holding := self._own(self.callers.current())) is not None:
            self._leave(holding, next(reversed(holding.entries), None))

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Return a function that holds the lock during each call of this one."""
        if (
            inspect.iscoroutinefunction(function)
            or inspect.isgeneratorfunction(function)
            or inspect.isasyncgenfunction(function)
        ):
            advice = "use a `with` inside it, or for a coroutine function a lock of redpaxos.asyncio"
            raise RejectedError(f"a call of {function.__qualname__} returns before its work begins: {advice}")

        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                return function(*args, **kwargs)

        return locked

    def __enter__(self) -> Self:
        block = self._begin_block(self)
        try:
            if not self.acquire():
                raise self._timeout_error()
            self._fill_block(block)
        except BaseException:
            self._cancel_block(block)
            raise
        return self

    @ends_block
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        *,
        block: Block | None = None,
    ) -> None:
        if self._client_thread.is_forked:
            return
        block = block or Block()
        if (
            block.held is None and error is None
        ):  # It was entered by hand, or by an acquire() that a program has replaced.
            self.release()
            return
        # If the block has released its holding itself, it may have acquired another. It never releases that of another caller.
        mine = self._own(block.caller if block.caller and isinstance(error, GeneratorExit) else self.callers.current())
        holding = mine or self._releasable() if block.held is None else mine if block.held.is_over else block.held
        if error is not None:
            if holding is not None and not self._leave(holding, next(reversed(holding.entries), None)):
                holding.leave(error)
        elif holding is mine and mine is not None:
            self.release()
        else:
            self._release(holding, self._store.seconds(CLIENT_TIMEOUT))
        block.end = block.watch = None

    def _timeout_error(self) -> LockTimeoutError:
        when = f" within {self._wait:g} s" if self._is_blocking and self._wait else ""
        return LockTimeoutError(f"{self._what} was not free{when}")

    # ---- which holding is the caller's -------------------------------------------------------------------------------------------

    def _unreleased(self) -> list[Holding]:
        # A copy, because other threads acquire and release meanwhile.
        return [holding for holding in self._holdings.copy() if not holding.is_over]

    def _own(self, caller: Caller) -> Holding | None:
        """Return the caller's last holding that it has not released.

        Two requests on one thread of a pool are two callers, because the flow of neither comes from that of the other.
        """
        for held in reversed(self._holdings.copy()):
            if (
                not held.is_over
                and (owner := held.owner)
                and owner.runner == caller.runner
                and owner.flows[0] in caller.flows
            ):
                return held
        return None

    def _holding(self) -> Holding | None:
        """Return the caller's own holding, or that of the holder for which it works. Raises RejectedError if that is in doubt."""
        if (mine := self._own(self.callers.current())) is not None:
            return mine
        begin_flow()
        caller = self.callers.current()
        unreleased = [(held, owner.flows) for held in self._unreleased() if (owner := held.owner)]
        for flow in caller.flows:
            # A task or thread that a holder has started with its context works for that holder, and for no later one.
            if (found := next((held for held, flows in reversed(unreleased) if flows[0] is flow), None)) is not None:
                return found
            if flow in self._last and (flow is caller.flows[0] or not any(flow in flows for _, flows in unreleased)):
                return self._last[flow]
        if len(unreleased) > 1:
            advice = "read token, guard and lost where it was acquired, and pass those on"
            raise RejectedError(
                f"several callers have acquired this object of {self._what}, and this is none of them: {advice}"
            )
        return unreleased[0][0] if unreleased else self._latest

    def _releasable(self) -> Holding | None:
        """Return the caller's own holding, or else take the oldest over for it to release."""
        if (mine := self._own(caller := self.callers.current())) is not None:
            return mine
        if self._is_reentrant:
            return next(
                (held for held in self._unreleased() if (owner := held.owner) and owner.runner == caller.runner), None
            )
        inherited = [held for held in self._unreleased() if (owner := held.owner) and owner.flows[0] in caller.flows]
        candidates = (*inherited, *self._unreleased())
        if candidates and caller.flows and (last := self._last.get(caller.flows[0])) is not None and last.claim is None:
            # This may be a `finally` after an acquire() that failed. But a pool's thread may also release for a holder without a `with`.
            if not (candidates := tuple(held for held in candidates if not held.is_in_block)):
                raise RejectedError(
                    f"{self._what} is not held by this caller: its acquire() has failed, and another caller's `with` runs"
                )
            log.warning(
                "a caller whose acquire() has failed releases %s for its holder: release only what was acquired",
                self._what,
            )
        # Several callers may come here at once, and only one gets each.
        return next((held for held in candidates if held.take("release")), None)

    # ---- acquiring and releasing -------------------------------------------------------------------------------------------------

    def _acquire_anew(self, caller: Caller, wait: float, timeout: float) -> bool:
        holding = self._last[caller.flows[0]] = Holding(self._store.session, self.line, self._what)
        try:
            if not holding.acquire(wait, timeout):
                return False
            self._losses.settle(holding)
            holding.owner, holding.table, self._holdings[holding] = caller, self._holdings, None
            self._enter(holding)
        except BaseException:
            self._drop(holding)
            raise
        return True

    def _enter(self, holding: Holding) -> None:
        self._latest = holding
        holding.entries[object()] = None if self._on_lost is None else self.callers.bind(self._on_lost)
        if self._on_lost is not None:
            holding.watch()

    def _release(self, holding: Holding | None, timeout: float) -> None:
        if holding is None:
            raise RejectedError(f"{self._what} is not held{' by this caller' if self._is_reentrant else ''}")
        if len(holding.entries) > 1:
            holding.entries.popitem()
            return
        try:
            holding.release(timeout, confirms=self._confirms_release)
        finally:
            self._drop(holding)

    def _leave(self, holding: Holding, entry: object) -> bool:
        """Undo one acquire() without waiting, unless that was done before. Returns whether a reentrant lock stays held."""
        holding.entries.pop(entry, None)
        if holding.is_over or not holding.entries:
            self._drop(holding)
        return not holding.is_over

    def _drop(self, holding: Holding) -> None:
        holding.give_up()
        self._holdings.pop(holding, None)
        holding.owner, holding.table, holding.entries = None, None, {}

    def _begin_block(self, subject: object) -> Block:
        """Return the `with` that begins, which knows what was entered before it."""
        block = Block.of(subject)
        begin_flow()
        block.caller = self.callers.current()
        if self._holdings:
            block.before = {entry for held in self._unreleased() for entry in held.entries.copy()}
        return block

    def _fill_block(self, block: Block) -> None:
        """Tie what acquire() has just added, if anything, to its `with`."""
        assert block.caller is not None
        if (holding := self._own(block.caller)) is not None and (
            entry := next(reversed(holding.entries), None)
        ) not in block.before:
            block.held, block.end, holding.is_in_block = holding, partial(self._leave, holding, entry), True

    def _cancel_block(self, block: Block) -> None:
        """Undo what acquire() may have added. A signal handler may have raised just after it, and `__exit__` will not be called."""
        self._fill_block(block)
        block.note_end(None)

    def _advise(self, timeout: float) -> None:
        """Say once what a caller that knows `threading` has probably meant. A warning would fail tests that rely on this meaning."""
        if not self._client_thread.has_advised:
            self._client_thread.has_advised = True
            advice = "acquire(timeout=%s) limits each answer of the cluster, and waits for %s %r without a limit: to give up, pass wait=%s"
            log.warning(advice, timeout, self.NOUN, self.name, timeout)


class _Holdings(dict[Holding, None]):
    """The holdings of a reentrant lock. Its client refers to them weakly, so they last as long as any object of that lock."""


def _seconds_to_wait(wait: float | UnsetType, blocking_timeout: float | None, default: float) -> float:
    """Return how long to wait for other callers, under either of its names."""
    if wait is UNSET:
        return default if blocking_timeout is None else checked_seconds("blocking_timeout", blocking_timeout)
    if isinstance(wait, bool):
        raise RejectedError(f"wait must be a number of seconds, at least 0, found {wait}: write blocking={wait}")
    if blocking_timeout is not None:
        raise RejectedError("wait and blocking_timeout mean the same: pass one of them")
    return checked_seconds("wait", wait)
