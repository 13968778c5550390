"""Give a lock to one caller at a time, in the order of asking. Each holder gets a higher fencing token.

A paused holder may believe that it still has the lock, which no lock can prevent. So the system that the holder writes
to should compare tokens, as `guard` does. Burrows, "The Chubby lock service" (2006), section 2.4.

Many callers may share one Lock, so the object has to know which acquisition is whose. It identifies callers by their
flows and blocks (callers.py). Each holding has its own token. It has an *entry* for each acquire() of its holder; only
a reentrant lock has several.

An exception from a signal handler may come between any two lines. So each step that acquires is inside a `try` that
undoes it, and each step that gives up may be repeated.
"""

import inspect
import reprlib
from collections.abc import Callable
from datetime import timedelta
from functools import partial, wraps
from types import TracebackType
from typing import Never, ParamSpec, Self, TypedDict, TypeVar
from weakref import WeakKeyDictionary

from msgspec import UNSET, UnsetType

from redpaxos.errors import LockLostError, LockTimeoutError, RejectedError
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks.callers import Block, Caller, Callers, Flow, begin_flow, ends_block
from redpaxos.locks.claims import ClaimQueue
from redpaxos.locks.event import Event
from redpaxos.locks.holding import Holding, log
from redpaxos.locks.losses import Losses
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, checked_seconds
from redpaxos.rpc.keywords import hides_unknown, unknown_keyword
from redpaxos.rpc.reprs import Described
from redpaxos.support.durations import to_seconds

P = ParamSpec("P")
T = TypeVar("T")


class LockOptions(TypedDict, total=False):
    """Additional keyword arguments of `client.lock`.

    - `wait`: how many seconds `with` and `acquire()` wait for other callers; by default without a limit.
    - `blocking_timeout`: the same, as redis-py calls it. `blocking=False` is `wait=0`.
    - `on_lost`: called without arguments when `lost` is set, on its own thread. In asyncio the event loop calls it. Its
      exceptions are logged, including SystemExit, which ends an event loop but cannot end the program from another
      thread.
    - `reentrant`: the caller that holds the lock may acquire it again, also through another reentrant object of this
      client.
    - `confirm_release=False`: `release()` and the end of `with` wait for the cluster only if `lost` is set. That saves
      one of the two round trips of a free lock. In return, other callers see the lock held a moment longer, and a loss
      that `lost` has not noticed raises no error.

    >>> lock = cluster.lock(
    ...     "report", wait=5, on_lost=lambda: print("stop!"), reentrant=True
    ... )
    """

    wait: float | timedelta | None
    blocking: bool
    blocking_timeout: float | timedelta | None
    on_lost: Callable[[], object] | None
    reentrant: bool
    confirm_release: bool


class Lock(ClaimQueue, Described):
    """A distributed lock, created by `client.lock`. Threads may share it, like a `threading.Lock`.

    >>> from redpaxos.kv import Put
    >>> with cluster.lock("invoices", wait=5) as lock:
    ...     cluster.kv.txn([lock.guard], [Put("invoice/42", b"paid")]).succeeded
    True

    As a decorator, `@cluster.lock("invoices")` runs each call of a function in such a `with`.

    Once acquired, the lock is held until it is released or the client is closed, even if nothing refers to this object
    any more. It is lost earlier if the cluster has not heard from the client for the lock's `ttl`; `lost` is set before
    that happens.

    **Sharing one object.** A *caller* is a thread or task together with its `contextvars` context. A caller that
    acquires the lock twice gets RejectedError, unless the lock is reentrant.

    Two jobs on one thread are two callers if their pool copies the context, as `asyncio.to_thread` and FastAPI do. A
    plain `ThreadPoolExecutor` does not copy it, so each of its jobs must release what it acquires. All calls that one
    Django request makes through `sync_to_async` are one caller.

    Each acquisition has its own `token`, `guard` and `lost`:

    - A caller that has used the object reads those of its own acquisition. Its `token` is 0 after the release.
    - A task or thread that a holder has started with its context reads those of that holder.
    - Any other thread reads those of the only holder. If several callers have acquired the object, the thread gets
      RejectedError, so pass it the token or the guard instead.

    A `with` releases what it has acquired, even if it ends on another thread, as a FastAPI dependency does.

    **When a program exits.** You may release a lock, a permit or a queue item anywhere: in a signal handler, in
    `__del__`, in a generator that the garbage collector closes, and in an exit handler.

    - An exception, Ctrl-C or `sys.exit()` that leaves a `with` releases the lock.
    - So does an exception from another thread, such as dramatiq's time limit. It ends a wait for the lock within half a
      second.
    - If the program exits without a release, the lock is released after the last exit handler. That also holds in a
      child of `multiprocessing`. The program waits up to two seconds for the cluster; after that, `ttl` frees the lock.
    - If a daemon thread holds the lock at exit, the lock stays for its `ttl`, because the thread may still be running.
    - If a signal kills the program, as with `Pool.terminate()`, the lock stays for its `ttl`. A handler that calls
      `sys.exit()` avoids that.
    - After a fork the lock stays with the parent. In the child, `token` is 0 and `lost` is set.
    """

    IS_COUNTED = False  # Whether one caller may hold it several times, each time with its own place in the queue.
    _IS_SHARED = False  # Whether several callers may hold it at a time.
    callers = Callers()
    _assigned_token: int | None = None  # Programs' tests patch `token`. That changes only what it reads.

    def __init__(
        self,
        store: KeyValueStore,
        name: str,
        holder: str = "",
        *,
        wait: float | timedelta | None = None,
        blocking: bool = True,
        blocking_timeout: float | timedelta | None = None,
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
        self._client_thread = store.session.thread
        self._what = f"{self.NOUN} {name!r}"
        # The holdings that are not released, the oldest first. A client's reentrant objects of one lock share them.
        self._holdings: dict[Holding, None] = {}
        if reentrant:
            tables = self._client_thread.locks.reentrant_tables
            self._holdings = tables.setdefault((type(self), self._prefix), _Holdings())
        # The last holding of each flow that has used this object, so that the flow never reads another caller's token.
        self._last: WeakKeyDictionary[Flow, Holding] = WeakKeyDictionary()
        self._latest: Holding | None = None  # The last holding that any caller has entered through this object.
        self._losses = Losses()  # Chooses the event that `lost` returns.

    def _describe(self) -> str:
        state = " and ".join(holding.state for holding in self._unreleased()) or "not held"
        return f"{self.name!r}, {state}, ttl {self._store.session.ttl:g} s, {self._client_thread.where}"

    @property
    def token(self) -> int:
        """Return the fencing token, which is higher than that of every earlier holder; 0 while the lock is not held."""
        if self._assigned_token is not None:
            return self._assigned_token
        holding = self._holding()
        return 0 if holding is None else holding.token

    @token.setter
    def token(self, token: int) -> None:
        self._assigned_token = token

    @token.deleter
    def token(self) -> None:
        self._assigned_token = None

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held.

        Raises RejectedError before it is acquired.
        """
        if (holding := self._holding()) is None:
            raise RejectedError(f"{self._what} is not held")
        return holding.guard

    @property
    def lost(self) -> Event:
        """Return an event that is set when the holder must stop.

        That is a third of `ttl` before the cluster can give the lock to another caller. The event is set when the
        cluster has confirmed nothing for two thirds of `ttl`, the client is closed, or the claim is found removed. A
        paused process finds it set as soon as it runs again. It stays set; each acquisition has its own event.

        After a suspended host wakes up, or `kv del` removes the lock, the event can take up to a third of `ttl`.
        """
        return self._losses.of(self._holding())

    @hides_unknown
    def acquire(
        self,
        wait: bool | float | timedelta | UnsetType | None = UNSET,
        *,
        blocking: bool | None = None,
        blocking_timeout: float | timedelta | None = None,
        timeout: float | timedelta = CLIENT_TIMEOUT,
        **unknown: Never,
    ) -> bool:
        """Acquire the lock, and return True. Returns False if other callers held it for `wait` seconds.

        `wait`, `blocking` and `blocking_timeout` override those of LockOptions. As in `threading`, `acquire(False)`
        means `blocking=False`. `wait=None` waits without a limit. `timeout` limits the wait for each answer from the
        cluster, not the wait for other callers. Raises NotDoneError if an answer is too late, and RejectedError if the
        caller would deadlock with itself.

        A call with a `wait` above 0 ends at most two seconds after that time, even if the cluster is unreachable.
        """
        if unknown:
            raise unknown_keyword(Lock.acquire, next(iter(unknown)))
        if isinstance(wait, bool):  # The first argument of `threading` is `blocking`.
            blocking = wait if blocking is None else blocking
            wait = UNSET
        seconds = _seconds_to_wait(FOREVER_SECONDS if wait is None else wait, blocking_timeout, self._wait)
        has_wait = wait is not UNSET
        # A `wait` overrides the lock's `blocking=False`. A `blocking_timeout` alone does not, as in redis-py.
        if blocking is None:
            blocking = self._is_blocking or has_wait
        waits_for_ever_by_default = not has_wait and seconds == FOREVER_SECONDS
        if not blocking:
            seconds = 0.0
        elif waits_for_ever_by_default and timeout is not CLIENT_TIMEOUT:
            self._advise(to_seconds(timeout))
        begin_flow()  # Gives the caller's context a flow, by which later calls recognise the caller.
        timeout = self._store.seconds(timeout)
        caller = self.callers.current()
        # A semaphore gives its holder a further permit. Any other lock has to know whether the caller holds it already.
        takes_another = self.IS_COUNTED and not self._is_reentrant
        mine = self._own(caller) if self._holdings and not takes_another else None
        if mine is not None:
            self._client_thread.check_process()
            if self._is_reentrant:
                self._enter_again(mine, caller)
                return True
            # The caller would wait for itself, unless the cluster says that it has lost the lock.
            if mine.holds(timeout):
                # `threading` answers False to a holder that does not block, and programs rely on that. It has no
                # argument `wait`, so a caller that passes one, even 0, is told of its mistake.
                if seconds <= 0 and not has_wait:
                    return False
                advice = "release it first, or pass reentrant=True"
                raise RejectedError(f"{self._what} is already held by this caller: {advice}")
            self._drop(mine)  # The caller has lost the lock, and queues again.
        return self._acquire_anew(caller, seconds, timeout)

    def holds(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> bool:
        """Return whether the lock is still held.

        If so, it stays held for its whole `ttl`, counted from the beginning of this call.

        Plan to finish a little earlier, to allow for clock drift. Raises NotDoneError if there is no answer within
        `timeout` seconds. Then count on the lock only for `ttl` from the start of the last call that returned True.
        """
        timeout = self._store.seconds(timeout)
        holding = self._holding()
        return holding is not None and holding.holds(timeout)

    def owned(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> bool:
        """Return whether this caller has acquired the lock and still holds it, as holds() checks."""
        return self._own(self.callers.current()) is not None and self.holds(timeout=timeout)

    def release(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> None:
        """Release the lock. Even if this fails, the lock is free after its `ttl` at the latest.

        - Any caller may release a lock that is not reentrant. If it has not acquired the lock, it releases the oldest
          acquisition. For a semaphore or a read lock, it prefers acquisitions made without a `with`, and among those
          its own thread's.
        - With `confirm_release=False` this returns immediately, unless `lost` is set.
        - It also returns immediately, and reports no loss, in a finalizer that runs on the client's own thread, because
          no answer can arrive there.
        - A release after the caller's own failed acquire() is likely a mistake. It logs a warning, or raises as below.

        Raises

        - LockLostError if the lock was not held until now. If `lost` was set and the session has ended, the lock counts
          as lost, though the unlock may have arrived before that end.
        - OutcomeUnknownError if the cluster does not confirm within `timeout` seconds whether the lock was held until
          now.
        - RejectedError if the lock was not acquired, or if a caller whose acquire() has failed would end the `with` of
          another.
        """
        self._release(self._releasable(self.callers.current()), self._store.seconds(timeout))

    def release_nowait(self) -> None:
        """Release the lock if this caller has acquired it, without waiting for an answer.

        This does not tell whether it was lost.
        """
        if (holding := self._own(self.callers.current())) is not None:
            self._leave(holding, _last_entry(holding))

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Return a function that holds the lock during each call of this one."""
        is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
        if is_async or inspect.isgeneratorfunction(function):
            advice = "use a `with` inside it, or a redpaxos.asyncio lock for a coroutine function"
            raise RejectedError(f"a call of {function.__qualname__} returns before its work begins: {advice}")

        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                return function(*args, **kwargs)

        return locked

    def __enter__(self) -> Self:
        """Acquire the lock, and tie the acquisition to this `with`. Raises LockTimeoutError if the wait is over."""
        block = self._begin_block(self)
        try:
            if not self.acquire():
                raise self._timeout_error()
            self._fill_block(block)
        except BaseException:  # Also Ctrl-C, which may come just after the lock was acquired.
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
        """Release what this `with` has acquired, on whichever thread the statement ends."""
        if self._client_thread.is_forked:
            return  # The lock belongs to the parent process.
        block = block or Block()
        # `block.held` is the holding that `__enter__` has acquired. It is None if the lock was entered by hand, or by
        # an acquire() that a program has replaced.
        if block.held is None and error is None:
            self.release()
            return
        # The collector may close a generator while any other caller runs. `mine` is then the holding of the caller
        # that began the `with`, and not of the caller that happens to run.
        is_collected = isinstance(error, GeneratorExit)
        caller = block.caller if is_collected and block.caller else self.callers.current()
        mine = self._own(caller)
        if block.held is None:
            holding = self._releasable(caller)
        elif block.held.is_over:
            holding = mine  # The body has released, and may have acquired again. Another caller's holding must stay.
        else:
            holding = block.held
        if error is not None:
            self._leave_after(error, holding)
        elif mine is not None and holding is mine:
            self.release()  # Through the public method, which a subclass or a mock may have replaced.
        else:
            self._release(holding, self._store.seconds(CLIENT_TIMEOUT))
        # Only now, so that the block still gives the lock up if an exception interrupts the lines above.
        block.end = None
        block.watch = None

    def _timeout_error(self) -> LockTimeoutError:
        when = f" within {self._wait:g} s" if self._is_blocking and self._wait else ""
        return LockTimeoutError(f"{self._what} was not free{when} ({self._client_thread.where})")

    # ---- which holding is the caller's -------------------------------------------------------------------------------

    def _unreleased(self) -> list[Holding]:
        """Return the holdings that are not released, the oldest first."""
        # A copy, because other threads acquire and release meanwhile.
        return [holding for holding in self._holdings.copy() if not holding.is_over]

    def _owners(self) -> dict[Holding, Caller]:
        """Return the holdings that are not released, the oldest first, each with the caller that has acquired it."""
        # Each owner is read once, because another thread may release the holding and clear that field.
        return {holding: owner for holding in self._unreleased() if (owner := holding.owner)}

    def _own(self, caller: Caller) -> Holding | None:
        """Return the last holding that this caller has acquired and not released.

        The thread or task has to be the same, and so has the flow, or one that the caller comes from. So two requests
        on one thread of a pool are two callers.
        """
        for held in reversed(self._holdings.copy()):
            owner = held.owner  # Read once, because another thread may release the holding and clear the field.
            if held.is_over or owner is None:
                continue
            if owner.runner == caller.runner and owner.flows[0] in caller.flows:
                return held
        return None

    def _holding(self) -> Holding | None:
        """Return the holding of which `token`, `guard`, `lost` and holds() tell this caller.

        That is the caller's own holding, or that of the holder for which the caller works. Any other caller gets the
        only holding, or the latest if all are released. Raises RejectedError if such a caller finds several.
        """
        if (mine := self._own(self.callers.current())) is not None:
            return mine
        begin_flow()
        caller = self.callers.current()
        owners = self._owners()
        for flow in caller.flows:
            # A task or thread that a holder has started with its context works for that holder, and for no later one.
            for held, owner in reversed(owners.items()):
                if owner.flows[0] is flow:
                    return held
            # A flow that has released keeps its last holding, so that it never reads the token of a successor.
            # A caller that comes from such a flow gets that holding too, unless a present holder comes from the same
            # flow: the caller may then be working for that holder.
            is_own_flow = flow is caller.flows[0]
            leads_to_holder = any(flow in owner.flows for owner in owners.values())
            keeps_last = is_own_flow or not leads_to_holder
            if flow in self._last and keeps_last:
                return self._last[flow]
        if len(owners) > 1:
            problem = (
                f"several callers have acquired {self._what} through this object, and this caller is not one of them"
            )
            raise RejectedError(f"{problem}: read token, guard and lost where it was acquired, and pass those on")
        return next(iter(owners), self._latest)

    def _releasable(self, caller: Caller) -> Holding | None:
        """Return the holding that release() ends for this caller, or None if the caller may end none.

        That is the caller's own holding. A caller without one may release for another, as with `threading.Lock`: first
        for a holder that the caller works for, and else for any holder. A reentrant lock stays with its thread.
        """
        if (mine := self._own(caller)) is not None:
            return mine
        if self._is_reentrant:
            return next((held for held, owner in self._owners().items() if owner.runner == caller.runner), None)
        owners = self._owners()
        inherited = [held for flow in caller.flows for held, owner in owners.items() if owner.flows[0] is flow]
        others = list(owners)  # The oldest first: of a lock with one holder, those are the lost ones.
        if self._IS_SHARED:
            # The caller may have acquired in a copy of its context that is gone, as after a cancelled `sync_to_async`.
            # That was not in a `with`, which releases for itself, and it was most likely on this thread.
            others.sort(key=lambda held: (held.is_in_block, owners[held].runner != caller.runner))
        candidates = [*inherited, *others]
        if candidates and self._has_failed_to_acquire(caller):
            # This may be a `finally` after the failed acquire(), which must not end another caller's `with`. But a
            # thread of a pool may also release on purpose, for a holder without a `with`.
            candidates = [held for held in candidates if not held.is_in_block]
            if not candidates:
                reason = "its acquire() failed, and another caller holds it in a `with` block"
                raise RejectedError(f"{self._what} is not held by this caller: {reason}")
            warning = (
                "a caller whose acquire() failed is releasing %s, which another caller holds: release only what was "
                "acquired"
            )
            log.warning(warning, self._what)
        # Several callers may come here at once, and take() gives each holding to only one of them.
        return next((held for held in candidates if held.take("unlock")), None)

    def _has_failed_to_acquire(self, caller: Caller) -> bool:
        """Return whether the caller's last acquire() of this object has not got the lock."""
        last = next((self._last[flow] for flow in caller.flows if flow in self._last), None)
        # A holding has a `claim` from the moment at which it gets the lock, and keeps it after the release.
        return last is not None and last.claim is None

    # ---- acquiring and releasing -------------------------------------------------------------------------------------

    def _acquire_anew(self, caller: Caller, wait: float, timeout: float) -> bool:
        """Queue for the lock with a new holding, and return whether the caller has got the lock."""
        holding = Holding(self._store.session, self.line, self._what)
        flow = caller.flows[0]
        self._last[flow] = holding
        # `caller` lives as the holding's owner until the release. No other flow has it, so none takes this one's place.
        flow.keep_for(self._last, caller)
        try:
            if not holding.acquire(wait, timeout):
                return False
            if self._losses.early:  # An event that `lost` has returned before now follows this holding.
                self._losses.settle(holding)
            holding.owner = caller
            holding.table = self._holdings  # The client refers to a reentrant table only weakly.
            self._holdings[holding] = None  # After the owner is set, because other threads see the holding from now on.
            self._enter(holding)
        except BaseException:  # Also Ctrl-C: the caller will not release a lock whose acquire() has raised.
            self._drop(holding)
            raise
        return True

    def _enter_again(self, holding: Holding, caller: Caller) -> None:
        """Let the holder of a reentrant lock acquire it once more. Raises LockLostError if the lock is lost."""
        if holding.is_set():
            raise LockLostError(f"{self._what} was lost while in use: release it before you acquire it again")
        flow = caller.flows[0]
        self._last[flow] = holding
        flow.keep_for(self._last)
        self._enter(holding)

    def _enter(self, holding: Holding) -> None:
        """Add an entry for one acquire() to the holding. With `on_lost`, have the client's thread watch for a loss."""
        self._latest = holding
        entry = object()  # Only its identity matters.
        holding.entries[entry] = None if self._on_lost is None else self.callers.bind(self._on_lost)
        if self._on_lost is not None:
            holding.watch()

    def _release(self, holding: Holding | None, timeout: float) -> None:
        """Undo the last acquire() of this holding. If that was the only one, unlock as release() describes."""
        if holding is None:
            by_whom = " by this caller" if self._is_reentrant else ""
            raise RejectedError(f"{self._what} is not held{by_whom}")
        if len(holding.entries) > 1:
            holding.entries.popitem()
            return
        try:
            holding.release(timeout, confirms=self._confirms_release)
        finally:
            self._drop(holding)

    def _leave(self, holding: Holding, entry: object) -> bool:
        """Undo the acquire() of this entry without waiting; idempotent. Returns whether a reentrant lock stays held."""
        holding.entries.pop(entry, None)
        if holding.is_over or not holding.entries:
            self._drop(holding)
        return not holding.is_over

    def _leave_after(self, error: BaseException, holding: Holding | None) -> None:
        """Undo the last acquire() at the end of a `with` that has an exception. This never raises LockLostError."""
        if holding is None:
            return
        stays_held = self._leave(holding, _last_entry(holding))
        if not stays_held:
            holding.leave(error)  # May wait a moment for the unlock, since the exception may end the process.

    def _drop(self, holding: Holding) -> None:
        """Give the holding up without waiting, and forget it; idempotent."""
        holding.give_up()  # This comes first. If an exception skips the other lines, the holding is over all the same.
        self._holdings.pop(holding, None)
        holding.owner = None
        holding.table = None
        holding.entries = {}

    def _begin_block(self, subject: object) -> Block:
        """Return the `with` that begins. It notes the present entries, so that _fill_block() can tell a new one."""
        # `subject` is the object in the statement: this lock, or its wrapper for asyncio.
        block = Block.of(subject)
        begin_flow()
        block.caller = self.callers.current()
        if self._holdings:
            block.before = {entry for held in self._unreleased() for entry in held.entries.copy()}
        return block

    def _fill_block(self, block: Block) -> None:
        """Tie the entry that acquire() has just added, if there is one, to its `with`.

        If an exception interrupts this method, _cancel_block() calls it again from the start.
        """
        assert block.caller is not None
        holding = self._own(block.caller)
        if holding is None:
            return  # acquire() has failed, or a program has replaced it.
        entry = next(reversed(holding.entries), None)  # _last_entry(), inline to save a call in each `with`.
        if entry not in block.before:  # An older entry belongs to an outer acquire() of this caller.
            block.held = holding
            block.end = partial(self._leave, holding, entry)
            holding.is_in_block = True

    def _cancel_block(self, block: Block) -> None:
        """Undo what acquire() may have added, because `__enter__` raises and Python will not call `__exit__`.

        A signal handler may have raised just after acquire() has succeeded.
        """
        self._fill_block(block)
        block.note_end(None)  # Gives up what the block holds.

    def _advise(self, timeout: float) -> None:
        """Log once for each client that `timeout` does not limit the wait for the lock, as it does in `threading`.

        A Python warning would fail the tests of programs that use `timeout` as it is meant.
        """
        locks = self._client_thread.locks
        if not locks.has_advised:
            locks.has_advised = True
            advice = (
                "acquire(timeout=%s) limits each request to the cluster, not the wait for %s %r: to give up, pass"
                " wait=%s"
            )
            log.warning(advice, timeout, self.NOUN, self.name, timeout)


class _Holdings(dict[Holding, None]):
    """The holdings of a reentrant lock. The client refers to this table weakly, which a plain dict does not allow."""


def _last_entry(holding: Holding) -> object:
    """Return the entry of the holder's last acquire(), or None if the holding has none."""
    return next(reversed(holding.entries), None)


def _seconds_to_wait(
    wait: float | timedelta | UnsetType, blocking_timeout: float | timedelta | None, default: float
) -> float:
    """Return how long to wait for other callers, under either of its names."""
    if wait is UNSET:
        return default if blocking_timeout is None else checked_seconds("blocking_timeout", blocking_timeout)
    if isinstance(wait, bool):
        raise RejectedError(f"wait must be a number of seconds, at least 0, found {wait}: write blocking={wait}")
    if blocking_timeout is not None:
        raise RejectedError("wait and blocking_timeout mean the same: pass one of them")
    return checked_seconds("wait", wait)
