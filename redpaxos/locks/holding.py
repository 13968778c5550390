"""Hold a claim: each acquisition is one object with one token. Locks, permits, places, queue items and leaders are built on it.

A caller only posts to the client's thread, which makes, watches and removes the claim. So the caller may be interrupted at any line and
give up from anywhere, and every limit holds whether or not it runs.

The cluster ends a session no earlier than its `ttl` after it has last heard of it, and the session knows that time from its own answers.
So a holder needs only its clock: it gives the lock up when two thirds of the `ttl` have passed, and has a third left to stop its work.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from msgspec.structs import replace

from redpaxos.errors import CLOSED, LockLostError, NotDoneError, OtherClusterError, OutcomeUnknownError, RejectedError
from redpaxos.kv import (
    Append,
    Branch,
    Condition,
    Delete,
    Expiring,
    Found,
    Get,
    Item,
    Put,
    Range,
    Transaction,
    appended_key,
)
from redpaxos.locks.callers import Caller
from redpaxos.locks.claims import Line, await_change, guard_for, read
from redpaxos.paxos.machines.kv.messages import KEY_VALUE, TTL_RELEASE, Claimed, ClaimedKey, KeyValueCommand
from redpaxos.rpc.connection import PAUSE_SECONDS
from redpaxos.rpc.futures import FOREVER_SECONDS, YIELD_TO_LOOP, Reply, can_wait, wait_for
from redpaxos.rpc.handles import SessionHandle
from redpaxos.rpc.kv_messages import decode_answer, encode_query, expect
from redpaxos.rpc.loop import Timer, cancel_timer
from redpaxos.rpc.sessions import SURE_PART, ClientSession, PendingOperation
from redpaxos.transport.threads import start_thread

ROUND_TRIP_SECONDS = 2.0
"""How long an answer may take that is still needed after a deadline, or when the process ends. It outlasts an election."""
_PROMPT_SECONDS = 1.0
"""A caller has at least this long to come for its turn."""
_LAST_READ_SECONDS = 5.0
"""A held claim that is watched is read after a third of the ttl or these seconds, since an operator may have removed it."""
_FRESH_PART = 1 / 2
"""At a claim's turn its session is renewed first, if the cluster has confirmed nothing for this part of the ttl."""
_LEAVE_SECONDS = 0.25
"""How long a `with` that ends by an exception waits for its release, since the process may end without its exit handlers."""

ACQUIRING: ContextVar["Holding | None"] = ContextVar("redpaxos.acquiring")
"""What an awaited call has last begun to acquire. The bridge of asyncio gives it up if that call cannot run to its end."""

log = logging.getLogger("redpaxos.locks")


class Event:
    """An event that is set once, with the methods of `threading.Event` that a waiting caller needs.

    >>> with cluster.lock("report") as lock:
    ...     lock.lost.wait(0.01)
    False
    """

    def __init__(self) -> None:
        self.future: Reply[None] = Reply()  # Done when the event is set.

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return bool(self.future.outcomes)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the event is set, but at most `timeout` seconds, and return whether it is set."""
        return self.is_set() or wait_for(self.future, timeout) or self.is_set()

    def set(self) -> bool:
        """Set the event. Returns False if it was set before."""
        return self.future.finish()

    def __bool__(self) -> bool:
        return self.is_set()


class Holding(Event):
    """One time of holding a claim, as the event of its loss. Callers use its public methods, and the client's thread runs the others."""

    # Callers set these.
    claim: Item | None = None  # From when it is acquired.
    is_over = False  # Whether it was given up.
    is_in_block = False  # Whether a `with` holds it, so that it ends with the process at the latest.
    is_leaving = has_left = False  # Set before and after a transaction of the holder that removes the claim.
    owner: Caller | None = None  # The caller that has acquired it, for those who have to know.
    table: object = None  # Keeps the table of a reentrant lock alive while the lock is held.
    early_event: Event | None = None  # What `lost` returned before it was acquired.
    acquired_on: threading.Thread | None = None  # From when acquire() begins.
    _is_watched = False
    # The client's thread sets these.
    opened: Branch | None = None  # The result of the line's opening.
    found: ClaimedKey | None = None  # The result of the line's search.
    _session: ClientSession  # From the first try on.
    _turn: Reply[Item | None] | None = (
        None  # The last try. It gets the claim at its turn, and None if the caller has waited long enough.
    )
    _entry: PendingOperation | None = None  # The last command that makes the claim.
    _timers: tuple[Timer, ...] = ()
    _has_ended = False

    def __init__(self, session: SessionHandle, line: Line, what: str) -> None:
        """`what` names the thing in messages, such as "lock 'report'"."""
        super().__init__()
        self._line, self._ttl, self._thread, self._engine, self.what = (
            line,
            session.ttl,
            session.thread,
            session.thread.engine,
            what,
        )
        # What to call at the loss, for each time that the holder has entered. Only a reentrant lock is entered several times.
        self.entries: dict[object, Callable[[], object] | None] = {}
        self._removed: Reply[bool] = Reply()  # Gets whether the claim was still there when it was given up.
        self._taken: dict[object, object] = {}

    @property
    def token(self) -> int:
        """Return the fencing token; 0 before the claim is held, after it is given up, and in a forked process."""
        return 0 if self.claim is None or self.is_over or self._thread.is_forked else self.claim.created

    @property
    def guard(self) -> Condition:
        """Return a condition that is true only while the claim is held. Raises RejectedError if there is no token."""
        if not self.token or self.claim is None:
            raise RejectedError(f"{self.what} is not held")
        return guard_for(self.claim)

    def acquire(self, wait: float, timeout: float, *, life: float | None = None, patience: float = 0.0) -> bool:
        """Make a claim, and return whether its turn came within `wait` seconds. Unless this returns True, no claim is left.

        With a `life`, the claim lasts so many seconds from its turn, also beyond this process. While the caller's event loop stands
        still, its turn is kept until the wait is over, or for `patience` seconds from now if that is longer.
        """
        thread, deadline, patience = self._thread, time.monotonic() + wait, max(wait, patience)
        thread.check_waiting()
        if YIELD_TO_LOOP.get() is not None:
            ACQUIRING.set(self)
        self.acquired_on = threading.current_thread()
        try:
            while True:
                turn: Reply[Item | None] = Reply()
                thread.post(self._try, turn, wait, timeout, life, patience, reply=turn)
                if (claim := thread.result_of(turn)) is None:
                    return False
                if self.take(turn):
                    self.claim = claim
                    return not self.is_over
                # The last try keeps its turn, or a loop that is always slow would try for ever.
                wait = max(0.0, deadline - time.monotonic())
                patience = wait or FOREVER_SECONDS
        except BaseException:
            self.give_up()
            raise

    def take(self, what: object) -> bool:
        """Return True to only one of those who want this: to a caller or the client's thread a turn, or to a caller the release."""
        return self._taken.setdefault(what, mark := object()) is mark

    def sure_until(self) -> float:
        """Return until when the claim is certainly there, unless it was removed on purpose. A time limit does not count here."""
        claim = self.claim
        return (
            self._session.heard_at(claim.session) + SURE_PART * self._ttl
            if claim is not None and claim.session
            else math.inf
        )

    def is_set(self) -> bool:
        """Return whether the claim is lost. This reads the clock itself, so it is right at once after the process was paused."""
        if self.claim is not None and not self.is_over:
            if self._thread.is_forked:
                return True
            if time.monotonic() >= self.sure_until():
                self.set()
        return bool(self.future.outcomes)

    def set(self) -> bool:
        """Note that the claim is lost, and have the callbacks started."""
        callbacks = [callback for callback in self.entries.copy().values() if callback is not None]
        if is_new := self.future.finish():
            for callback in callbacks:
                self._thread.post(_start, callback)
        return is_new

    def watch(self) -> "Holding":
        """Set the event from now on, even if no caller looks at it."""
        if not self._is_watched and self.token:
            self._thread.start(Reply(), self._watch)
            self._is_watched = True
        return self

    def holds(self, timeout: float) -> bool:
        """Ask the cluster whether the claim is still held. If so, it lasts its whole `ttl` from now."""
        if not self.token:
            return False
        try:
            is_held = self._thread.run(self._is_there, timeout)
        except NotDoneError:
            if not self._thread.is_closed:
                raise
            is_held = False
        if not is_held and self.token:
            self.set()
        return is_held

    def give_up(self, linger_seconds: float = ROUND_TRIP_SECONDS) -> None:
        """Have the claim removed, and return at once; idempotent. In a forked process this removes nothing.

        The end of the client or its process waits `linger_seconds` for the removal.
        """
        if not self.is_over:
            # Before the flag, since an exception from a signal handler may come between.
            self._thread.post(self._end, linger_seconds, reply=self._removed)
            self.is_over = True

    def leave(self, error: BaseException | None) -> None:
        """Give up at the end of a `with` that has an exception, which matters more than the answer."""
        self.give_up()
        # A generator that is collected, and a task that is cancelled, do not wait at all.
        if not (isinstance(error, GeneratorExit) or YIELD_TO_LOOP.get() or self._thread.is_forked):
            wait_for(self._removed, _LEAVE_SECONDS)

    def release(self, timeout: float, *, confirms: bool = True) -> None:
        """Give up, and wait for the answer where that is possible. Unless it `confirms`, wait only if the claim may have been lost.

        Raises LockLostError if the claim was not held until now, and OutcomeUnknownError if that is not known within `timeout` seconds.
        """
        self._thread.check_process()
        is_lost, removed = self.is_set(), self._removed
        if not ((confirms or is_lost) and can_wait()):
            self.give_up(min(timeout, self._ttl))
            return
        self.give_up()
        # After a pause of the process the time may be over, while the answer has only to be read.
        is_answered = wait_for(removed, timeout) or wait_for(removed, min(timeout, _LEAVE_SECONDS))
        was_held, error = removed.outcomes[0] if is_answered else (None, None)
        if was_held:
            return
        if was_held is False or (is_lost and isinstance(error, OutcomeUnknownError) and not self._thread.is_closed):
            self.future.finish()
            raise LockLostError(f"{self.what} was lost while it was needed: others may have held it since")
        raise OutcomeUnknownError(
            f"no answer in time whether {self.what} was held until now; it is free after its ttl at the latest", ""
        )

    # ---- on the client's thread: waiting for the turn ----------------------------------------------------------------------------

    def _try(self, turn: Reply[Item | None], wait: float, timeout: float, life: float | None, patience: float) -> None:
        if self._has_ended:
            turn.finish(None)
            return
        loop = self._engine.loop
        self._turn, self._session, self._thread.kept[self] = turn, self._engine.sessions.use(self._ttl), None
        self._session.ephemerals.add(turn)
        loop.start(self._obtain(loop.now + wait, timeout, life, loop.now + patience), turn)

    async def _obtain(self, deadline: float, timeout: float, life: float | None, due: float) -> Item | None:
        """Return the claim at its turn, or None at the deadline. The caller has to come for it by `due`, or promptly."""
        loop, line, claim = self._engine.loop, self._line, None
        # A call ends after its deadline and one round trip. Without any wait, it has `timeout` for all its answers.
        end = deadline + ROUND_TRIP_SECONDS if deadline > loop.now else loop.now + timeout
        try:
            # A place in the queue would be in the way of others that do not wait either.
            if deadline <= loop.now and line.lookahead and not line.search and await line.is_blocked(self._thread, end):
                return None
            if life:
                await self._engine.leaders.require_release(TTL_RELEASE, "a time to live", min(timeout, end - loop.now))
            while True:
                try:
                    first = await (self._search(end) if line.search else self._queue_up(deadline, timeout, end))
                    claim = first and await self._begin(first, life, min(end, loop.now + timeout))
                    break
                except OutcomeUnknownError:
                    # The place was lost, with the session or by an operator's hand.
                    if line.is_placed_once:
                        raise
            # A claim that never waits is in no other caller's way.
            if claim is not None and line.lookahead and (life or due < loop.now + FOREVER_SECONDS / 2):
                due = max(min(due, loop.now + (life or math.inf)), loop.now + _PROMPT_SECONDS)
                self._timers += (loop.at(due, self._take_back),)
            return claim
        finally:
            if claim is None and not self._has_ended:
                self._has_ended = True
                self._remove_soon(self._removed, ROUND_TRIP_SECONDS)

    async def _queue_up(self, deadline: float, timeout: float, end: float) -> Item | None:
        """Enter the queue, and return the claim at its turn, or None at the deadline. Raises OutcomeUnknownError if the place is lost."""
        engine, loop, line = self._engine, self._engine.loop, self._line
        last = Range(line.prefix, limit=1 + line.lookahead, descending=True)
        self._entry = _operation(Transaction((), (Append(line.prefix, line.value, ephemeral=True), last), ()))
        entered: Branch = await self._call(self._entry, min(end, loop.now + timeout))
        page, key = expect(entered.results[1], Found), appended_key(line.prefix, entered.revision)
        while page.items and page.items[0].key == key:
            try:
                is_first = not line.lookahead or (len(page.items) == 1 and not page.more)
                if (
                    is_first
                    or (obstacle := await line.obstacle_in(engine, page, 1, min(end, loop.now + timeout))) is None
                ):
                    return page.items[0]
                if loop.now >= deadline:
                    return None
                await await_change(engine, obstacle, page.revision, deadline - loop.now, only_removal=True)
                page = await read(
                    engine,
                    replace(last, end=appended_key(line.prefix, entered.revision + 1)),
                    min(end, loop.now + timeout),
                )
            except NotDoneError as error:
                # Until the deadline, wait for the cluster to come back, unless another has taken its place.
                if loop.now >= deadline or self._thread.is_closed or isinstance(error, OtherClusterError):
                    raise
                await loop.sleep(loop.now + PAUSE_SECONDS)
        raise OutcomeUnknownError("the caller lost its place", "")

    async def _search(self, deadline: float) -> Item | None:
        """Return a claim to the first free key, or None if there is none. Raises OutcomeUnknownError if the session has ended."""
        assert self._line.search is not None
        self._entry = _operation(self._line.search)
        self.found = next(iter(expect(await self._call(self._entry, deadline), Claimed).keys), None)
        return None if self.found is None else self.found.claim

    async def _begin(self, claim: Item, life: float | None, deadline: float) -> Item | None:
        """Prepare a claim whose turn has come for its holder. Returns None if the line's opening fails."""
        loop = self._engine.loop
        if (opening := self._line.opening) is not None:
            guarded = replace(opening, conditions=(guard_for(claim), *opening.conditions))
            self.opened = expect(await self._call(_operation(guarded), deadline), Branch)
            if not self.opened.succeeded:
                return None
        if life:
            limit = Transaction((guard_for(claim),), (Expiring(Put(claim.key, claim.value), float(life)),), ())
            if not expect(await self._call(_operation(limit), deadline), Branch).succeeded:
                raise OutcomeUnknownError("the caller lost its place", "")
            self._session.ephemerals.discard(self._turn)
            self._timers += (loop.at(loop.now + life, partial(self._thread.kept.pop, self, None)),)
            return replace(claim, session=0)
        if loop.now > self._session.heard_at(claim.session) + _FRESH_PART * self._ttl:
            # The answer was long on its way, and the lock would count as lost from the start.
            with suppress(NotDoneError):
                await self._call(PendingOperation(), deadline)
        return claim

    def _take_back(self) -> None:
        """Remove a claim whose caller has not come for its turn in time, because its event loop stands still. It may try again."""
        if self.take(self._turn):
            self._remove_soon(Reply(), ROUND_TRIP_SECONDS)

    # ---- on the client's thread: holding and leaving -----------------------------------------------------------------------------

    async def _is_there(self, timeout: float) -> bool:
        """Renew the session, and return whether the claim is still there."""
        assert self.claim is not None
        deadline = self._engine.loop.now + timeout
        try:
            await self._call(PendingOperation(), deadline)
        except OutcomeUnknownError:
            return False  # The session has ended.
        return bool((await read(self._engine, Get(self.claim.key), deadline)).items)

    async def _watch(self) -> None:
        """Set the event when the claim is lost, unless it is given up first."""
        assert self.claim is not None
        loop, pause_seconds, is_there = self._engine.loop, min(self._ttl / 3, _LAST_READ_SECONDS), True
        while is_there and loop.now < self.sure_until():
            if await loop.wait(self._removed, min(self.sure_until(), loop.now + pause_seconds)) or self._has_ended:
                return
            with suppress(NotDoneError):  # Without an answer the clock decides.
                found = await read(self._engine, Get(self.claim.key), min(self.sure_until(), loop.now + pause_seconds))
                is_there = bool(found.items) or self.is_leaving
        if not self._has_ended:
            self.set()

    def leave_at_exit(self) -> None:
        """Give the claim up, unless a thread may still work under it, or its time limit is meant to outlast the process."""
        # A child of multiprocessing comes here before it waits for its threads.
        others = [thread for thread in threading.enumerate() if thread is not threading.main_thread()]
        is_working = any(thread is self.acquired_on or not thread.daemon for thread in others)
        if not is_working and (self.is_in_block or self.claim is None or self.claim.session):
            self.set()
            self._end(ROUND_TRIP_SECONDS)

    def _end(self, linger_seconds: float) -> None:
        """Remove the claim, whatever its state; idempotent."""
        if not self._has_ended:
            self._has_ended = True
            if self._turn is not None and not self._turn.outcomes:
                self._turn.finish(None)
                self._engine.loop.cancel(self._turn)
            self._remove_soon(self._removed, linger_seconds)

    def _remove_soon(self, removed: Reply[bool], linger_seconds: float) -> None:
        thread, loop = self._thread, self._engine.loop
        for timer in self._timers:
            cancel_timer(timer)
        thread.kept.pop(self, None)
        thread.removals[removed] = self._line.prefix, loop.now + linger_seconds
        loop.start(self._remove(self._entry, self._turn, removed), removed)
        self._entry, self._timers = None, ()

    async def _remove(self, entry: PendingOperation | None, turn: object, removed: Reply[bool]) -> bool:
        """Remove a try's claim if it was made, however long that takes. Raises OutcomeUnknownError if it may have been there until now."""
        loop = self._engine.loop
        try:
            if entry is None or self.has_left:
                return self.has_left
            if not entry.reply.outcomes:
                self._session.withdraw(entry)
                await loop.wait(entry.reply)
            if type(made := entry.reply.outcomes[0][0]) is Branch:
                key = appended_key(self._line.prefix, made.revision)
            elif type(made) is Claimed and made.keys:
                key = made.keys[0].claim.key
            else:
                return False  # It was never made, or has ended with its session.
            doubt: OutcomeUnknownError | None = None
            while True:
                try:
                    deleted = await self._call(_operation(Delete(key)), math.inf)
                except (
                    OutcomeUnknownError
                ) as error:  # The session has ended, but a claim with a time limit outlasts it.
                    doubt = error
                except NotDoneError:
                    if self._thread.is_closed:
                        raise
                    await loop.sleep(loop.now + PAUSE_SECONDS)
                else:
                    if doubt is not None and not deleted.count:
                        raise doubt
                    return bool(deleted.count)
        finally:
            del self._thread.removals[removed]
            if turn is not None:
                self._session.ephemerals.discard(turn)

    async def _call(self, pending: PendingOperation, deadline: float) -> Any:
        """Return an operation's result. Raises NotDoneError at the deadline, and OutcomeUnknownError if the session has ended."""
        engine = self._engine
        session, began = engine.sessions.use(self._ttl), engine.loop.now
        session.submit(pending)
        if not await engine.loop.wait(pending.reply, deadline):
            session.withdraw(pending)
            raise engine.connection.silence(f"no answer within {deadline - began:.1f} s")
        if self._thread.is_closed and isinstance(pending.reply.outcomes[0][1], OutcomeUnknownError):
            raise NotDoneError(CLOSED)
        return pending.reply.take()


class _EarlyEvent(Event):
    """The event of a loss, which a program has asked for before it acquires."""

    holding: Holding | None = None

    def is_set(self) -> bool:
        return (self.holding is not None and self.holding.is_set()) or super().is_set()


class Losses:
    """The events that one object's `lost` returns."""

    def __init__(self) -> None:
        self._next: list[_EarlyEvent] = []  # A list, so that only one of several threads can take it.

    def of(self, holding: Holding | None) -> Event:
        """Return the event of this holding. If that has ended without a loss, return the event of the next one."""
        if holding is not None and holding.claim is not None and (not holding.is_over or holding.is_set()):
            return holding.watch() if holding.early_event is None else holding.early_event
        if not (waiting := self._next[:1]):
            self._next = (waiting := [_EarlyEvent()]).copy()
        return waiting[0]

    def settle(self, acquired: Holding) -> None:
        """Let the event that a caller has already, if there is one, tell of this new holding."""
        if self._next:
            try:
                event = self._next.pop()
            except IndexError:
                return
            event.holding, acquired.early_event, acquired.future.wakers[event.set] = acquired, event, None
            if acquired.watch().is_set():
                event.set()


def _operation(command: KeyValueCommand) -> PendingOperation:
    return PendingOperation(KEY_VALUE, encode_query(command), decode_answer)


def _start(on_lost: Callable[[], object]) -> None:
    """Call `on_lost` on a thread of its own, because it may block."""

    def call() -> None:
        try:
            on_lost()
        except BaseException:
            log.exception("on_lost has failed")

    try:
        start_thread("redpaxos-lost", call)
    except RuntimeError:  # No thread can be started: the interpreter ends, or there are too many.
        call()
