"""Hold a claim: each acquisition is one object with one token. Locks, permits, places, queue items and leaders use it.

The client's thread makes the claim, hands it over to the caller once it is first, watches it, and removes it. A caller
only posts to that thread. So an exception may interrupt the caller at any line, the caller may give up from anywhere,
and every time limit holds whether or not the caller runs.

The cluster ends a session no earlier than `ttl` after it has last heard of the session, and the client knows that time
from the session's answers. So a holder needs only its clock: it counts the claim as lost when two thirds of the `ttl`
have passed, and has a third left to stop its work.

A line's *opening* is a transaction to carry out once the claim is first, and its *search* lets the store choose a free
key to claim. A *try* is one claim that acquire() makes. The *handover* is the reply that brings the try's claim to the
caller.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial

from msgspec.structs import replace

from redpaxos.errors import LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Branch, Condition, Expiring, Get, Item, Put, Transaction
from redpaxos.locks.callers import Caller
from redpaxos.locks.claims import Line, guard_for, read
from redpaxos.locks.event import Event
from redpaxos.locks.requests import PLACE_LOST, ClaimRequests, operation
from redpaxos.paxos.machines.kv.messages import ClaimedKey
from redpaxos.paxos.releases import TTL_RELEASE
from redpaxos.rpc.futures import FOREVER_SECONDS, YIELD_TO_LOOP, Reply, can_wait, wait_for
from redpaxos.rpc.handles import SessionHandle
from redpaxos.rpc.kept import Removal
from redpaxos.rpc.kv_messages import expect
from redpaxos.rpc.loop import Timer, cancel_timer
from redpaxos.rpc.sessions import SURE_PART, ClientSession, PendingOperation
from redpaxos.support.threads import start_thread

ROUND_TRIP_SECONDS = 2.0
"""How long an answer may take that is still needed after a deadline, or as the process ends. An election is shorter."""
_PROMPT_SECONDS = 1.0
"""A caller has at least this long to pick up a claim that is first."""
_LAST_READ_SECONDS = 5.0
"""A watched claim is read after a third of the `ttl`, or at most this long, because an operator may have removed it."""
_FRESH_PART = 1 / 2
"""A session is renewed before a handover, if the cluster has confirmed nothing for this part of the `ttl`."""
_LEAVE_SECONDS = 0.25
"""How long a `with` that ends by an exception waits for its unlock, since the process may end without exit handlers."""

ACQUIRING: ContextVar["Holding | None"] = ContextVar("redpaxos.acquiring")
"""The holding that an awaited call has last begun to acquire. asyncio's bridge gives it up if the call cannot end."""

log = logging.getLogger("redpaxos.locks")


class Holding(Event):
    """One acquisition of a claim. The object is also the event of the claim's loss, so it is true once it is lost.

    Callers use the public methods, and the client's thread runs the others.
    """

    # Callers set these.
    claim: Item | None = None  # From when the claim is acquired.
    is_over = False  # Whether the claim was given up.
    is_in_block = False  # Whether a `with` holds the claim, so that it ends with the process at the latest.
    # A holder may remove the claim in a transaction of its own. These two are set before and after that transaction.
    is_leaving = False
    has_left = False
    owner: Caller | None = None  # The caller that has acquired the claim, if a Lock has made the holding.
    table: object = None  # Keeps the table of a reentrant lock alive while the lock is held.
    early_event: Event | None = None  # What `lost` returned before the claim was acquired.
    acquired_on: threading.Thread | None = None  # From when acquire() begins.
    was_late = False  # Whether a claim was taken back, because the caller did not pick it up in time.
    _is_watched = False
    # The client's thread sets these.
    opened: Branch | None = None  # The result of the line's opening.
    found: ClaimedKey | None = None  # The result of the line's search.
    _session: ClientSession  # From the first try on.
    # Of the last try. It gets the claim when that is first, or None when the caller has waited long enough.
    _handover: Reply[Item | None] | None = None
    _timers: tuple[Timer, ...] = ()  # Of the last try; its removal cancels them.
    _has_ended = False  # Whether the last removal has begun. No try follows it.

    def __init__(self, session: SessionHandle, line: Line, what: str) -> None:
        """`what` names the thing in messages, such as "lock 'report'"."""
        super().__init__()
        self.what = what
        # An entry for each acquire() of the holder, with what to call at the loss. Only a reentrant lock has several.
        self.entries: dict[object, Callable[[], object] | None] = {}
        self._line = line
        self._ttl = session.ttl
        self._thread = session.thread
        self._engine = session.thread.engine
        self._requests = ClaimRequests(session, line)
        self._removed: Reply[bool] = Reply()  # Gets whether the claim was still there when it was given up.
        self._taken: dict[object, object] = {}  # See take().

    @property
    def token(self) -> int:
        """Return the fencing token; 0 before the claim is held, after it is given up, and in a forked process."""
        if self.claim is None or self.is_over:
            return 0
        return 0 if self._thread.is_forked else self.claim.created

    @property
    def state(self) -> str:
        """Return the state in words, for a repr. Unlike is_set(), this starts no callback."""
        if not (token := self.token):
            return "not held"
        is_lost = self.future.done() or time.monotonic() >= self.sure_until()
        return f"{'lost' if is_lost else 'held'} with token {token}"

    @property
    def guard(self) -> Condition:
        """Return a condition that is true only while the claim is held. Raises RejectedError if there is no token."""
        if not self.token or self.claim is None:
            raise RejectedError(f"{self.what} is not held")
        return guard_for(self.claim)

    def acquire(self, wait: float, timeout: float, *, life: float | None = None, patience: float = 0.0) -> bool:
        """Make a claim, and return whether it became first within `wait` seconds. Only True leaves a claim behind.

        `timeout` limits each answer of the cluster. With a `life`, the claim lasts that many seconds from when it is
        first, also beyond this process.

        A caller whose event loop stands still cannot pick up its claim, and would block all other callers. So the
        client's thread takes the claim back after `wait` or `patience` seconds, whichever is longer. When the caller
        runs again, it makes a new try.
        """
        thread = self._thread
        deadline = time.monotonic() + wait
        patience = max(wait, patience)
        thread.check_waiting()
        # Only a call that a task of asyncio awaits has that variable set.
        if YIELD_TO_LOOP.get() is not None:
            ACQUIRING.set(self)
        self.acquired_on = threading.current_thread()
        try:
            while True:
                handover: Reply[Item | None] = Reply()
                thread.post(self._try, handover, wait, timeout, life, patience, reply=handover)
                claim = thread.result_of(handover)
                if claim is None:
                    return False
                if self.take(handover):
                    self.claim = claim
                    return not self.is_over  # Another thread may have given up meanwhile.
                # The client's thread has taken the claim back.
                self.was_late = True
                wait = max(0.0, deadline - time.monotonic())
                # The last try is never taken back, or an event loop that is always slow would try for ever.
                patience = wait or FOREVER_SECONDS
        except BaseException:  # Also Ctrl-C and a cancellation: a claim without a caller would block all others.
            self.give_up()
            raise

    def take(self, prize: object) -> bool:
        """Return True to the first call with this `prize`, and False to all later ones, on whatever thread.

        This settles two races. The caller picks up a handover while the client's thread takes it back; and several
        callers release one holding. setdefault() is one step, so no lock is needed that an exception could leave taken.
        """
        ticket = object()
        return self._taken.setdefault(prize, ticket) is ticket

    def sure_until(self) -> float:
        """Return until when the claim's session certainly lasts; infinity if no claim depends on a session.

        A claim may go earlier by an operator's hand, or by a time limit of its own.
        """
        claim = self.claim
        # A claim with a time limit of its own has the session 0.
        if claim is None or not claim.session:
            return math.inf
        return self._session.heard_at(claim.session) + SURE_PART * self._ttl

    def is_set(self) -> bool:
        """Return whether the claim is lost. This reads the clock, so it is right at once after the process paused."""
        if self.claim is not None and not self.is_over:
            if self._thread.is_forked:
                return True  # The claim belongs to the parent process.
            if time.monotonic() >= self.sure_until():
                self.set()
        return bool(self.future.outcomes)

    def set(self) -> bool:
        """Note that the claim is lost, and have the callbacks started. Returns False if the loss was noted before."""
        # The callbacks are read first, because a caller that the event wakes may release and drop the entries.
        callbacks = [callback for callback in self.entries.copy().values() if callback is not None]
        is_new = self.future.finish()
        if is_new:
            for callback in callbacks:
                self._thread.post(_start, callback)
        return is_new

    def watch(self) -> "Holding":
        """Have the client's thread set the event at a loss, even if no caller looks at the event. Returns the event."""
        if not self._is_watched and self.token:
            self._thread.start(Reply(), self._watch)  # Nothing waits for this reply.
            self._is_watched = True
        return self

    def holds(self, timeout: float) -> bool:
        """Ask the cluster whether the claim is still held. If so, the claim lasts its whole `ttl` from now."""
        if not self.token:
            return False
        try:
            is_held = self._thread.run(self._is_there, timeout)
        except NotDoneError:
            if not self._thread.is_closed:
                raise
            is_held = False  # A client that is closed has lost its claims.
        if not is_held and self.token:  # A claim that another thread has released meanwhile is not lost.
            self.set()
        return is_held

    def give_up(self, linger_seconds: float = ROUND_TRIP_SECONDS) -> None:
        """Have the claim removed, and return at once; idempotent. In a forked process this removes nothing.

        The end of the client or its process waits `linger_seconds` for the removal.
        """
        if not self.is_over:
            # The post comes before the flag. If an exception comes between them, a second call only posts again.
            self._thread.post(self._end, linger_seconds, reply=self._removed)
            self.is_over = True

    def leave(self, error: BaseException | None) -> None:
        """Give up at the end of a `with` that has an exception. This raises no error that would hide the exception."""
        self.give_up()
        # Neither the collector, which ends a generator, nor a task, which may be cancelled, can afford to wait.
        must_not_wait = isinstance(error, GeneratorExit) or YIELD_TO_LOOP.get() is not None
        if not must_not_wait and not self._thread.is_forked:
            wait_for(self._removed, _LEAVE_SECONDS)

    def release(self, timeout: float, *, confirms: bool = True) -> None:
        """Give up, and wait for the removal where that is possible. Unless it `confirms`, wait only after a loss.

        Raises LockLostError if the claim was not held until now, and OutcomeUnknownError if that is not known within
        `timeout` seconds.
        """
        self._thread.check_process()
        is_lost = self.is_set()
        wants_answer = confirms or is_lost
        if not wants_answer or not can_wait():
            # The end of the client waits for the removal instead. After the `ttl` the claim ends by itself.
            self.give_up(min(timeout, self._ttl))
            return
        self.give_up()
        removed = self._removed
        # The second wait is for a process that was paused: its time is over, but the answer has only to be read.
        if wait_for(removed, timeout) or wait_for(removed, min(timeout, _LEAVE_SECONDS)):
            # `was_there` is None if the removal has ended with an error.
            was_there, error = removed.outcomes[0]
            if was_there:
                return
            # If the session has ended, it is unknown what removed the claim. After a noted loss that counts as lost.
            has_session_ended = isinstance(error, OutcomeUnknownError) and not self._thread.is_closed
            is_loss_likely = is_lost and has_session_ended
            if was_there is False or is_loss_likely:
                self.future.finish()  # Sets the event without calling `on_lost`, since the error tells the caller.
                raise LockLostError(f"{self.what} was lost while in use: others may have held it since")
        problem = (
            f"timed out confirming that {self.what} was still held; it is released when its TTL expires, at the latest"
        )
        raise OutcomeUnknownError(f"{problem} ({self._thread.where})", request_id="")

    # ---- on the client's thread: waiting until the claim is first ----------------------------------------------------

    def _try(
        self, handover: Reply[Item | None], wait: float, timeout: float, life: float | None, patience: float
    ) -> None:
        """Begin one try of acquire(), whose outcome `handover` gets."""
        if self._has_ended:  # The holding was given up before this try.
            handover.finish(None)
            return
        loop = self._engine.loop
        self._handover = handover
        self._session = self._engine.sessions.use(self._ttl)
        self._session.ephemerals.add(handover)  # So that the session is kept alive until this try's claim is removed.
        self._thread.locks.kept[self] = None  # So that the end of the client, or of its process, finds this claim.
        loop.start(self._obtain(loop.now + wait, timeout, life, loop.now + patience), handover)

    async def _obtain(self, deadline: float, timeout: float, life: float | None, pick_up_by: float) -> Item | None:
        """Make a claim, and return it once it is first. Return None at the deadline, and have the claim removed."""
        loop = self._engine.loop
        line = self._line
        may_wait = deadline > loop.now
        # The last answer has to come a round trip after the deadline. A try that may not wait has `timeout` in all.
        end = deadline + ROUND_TRIP_SECONDS if may_wait else loop.now + timeout
        # A claim never waits if it reads none of the claims ahead, or if the store chooses a free key for it.
        has_queue = line.lookahead > 0 and line.search is None
        claim = None
        try:
            # A caller that may not wait reads the queue before it makes a claim. Otherwise its hopeless claim could,
            # for a moment, make another caller that may not wait fail.
            looks_first = has_queue and not may_wait
            if looks_first and await line.is_blocked(self._thread, end):
                return None
            # Raises RejectedError, before any claim is made, if the cluster is too old to give a key a time to live.
            if life:
                await self._engine.leaders.require_release(TTL_RELEASE, "a TTL", min(timeout, end - loop.now))
            while True:
                try:
                    if line.search is None:
                        first = await self._requests.queue_up(deadline, timeout, end)
                    else:
                        self.found = await self._requests.search(line.search, end)
                        first = None if self.found is None else self.found.claim
                    if first is not None:
                        claim = await self._prepare(first, life, min(end, loop.now + timeout))
                    break
                except OutcomeUnknownError:
                    # The claim has lost its place, with its session or by an operator's hand. So it queues again.
                    if line.is_placed_once:  # As at a barrier, which could count a caller with a second place twice.
                        raise
            if claim is not None and line.lookahead:  # Without a lookahead, no other caller waits for this claim.
                self._limit_pick_up(pick_up_by, life)
            return claim
        finally:
            if claim is None and not self._has_ended:  # The try has failed, and may have left a waiting claim.
                self._has_ended = True
                self._remove_soon(self._removed, ROUND_TRIP_SECONDS)

    async def _prepare(self, claim: Item, life: float | None, deadline: float) -> Item | None:
        """Prepare a claim that is first for its holder, and return it. Returns None if the line's opening fails."""
        loop = self._engine.loop
        execute = self._requests.execute
        opening = self._line.opening
        if opening is not None:
            guarded = replace(opening, conditions=(guard_for(claim), *opening.conditions))
            outcome = await execute(operation(guarded), deadline)
            self.opened = expect(outcome, Branch)
            if not self.opened.succeeded:
                return None
        if life:
            # Written again with a time to live, the claim belongs to the session no more, and outlasts this process.
            expiring = Expiring(Put(claim.key, claim.value), float(life))
            limit = Transaction((guard_for(claim),), then=(expiring,), otherwise=())
            written = expect(await execute(operation(limit), deadline), Branch)
            if not written.succeeded:
                raise OutcomeUnknownError(PLACE_LOST, request_id="")
            self._session.ephemerals.discard(self._handover)
            # If the caller never gives the claim up, the client stops keeping track of it when its life is over.
            forget = partial(self._thread.locks.kept.pop, self, None)
            self._timers += (loop.at(loop.now + life, forget),)
            return replace(claim, revision=written.revision, session=0)  # 0 stands for no session.
        if loop.now > self._session.heard_at(claim.session) + _FRESH_PART * self._ttl:
            # The answer was long on its way. Without a keep-alive, the claim might count as lost from the start.
            with suppress(NotDoneError):
                await execute(PendingOperation(), deadline)
        return claim

    def _limit_pick_up(self, pick_up_by: float, life: float | None) -> None:
        """Have the claim taken back unless the caller picks it up by this time, and within the claim's `life`."""
        loop = self._engine.loop
        if life:
            pick_up_by = min(pick_up_by, loop.now + life)
        # "For ever" was counted from an earlier moment, so it is recognised by its half.
        elif pick_up_by >= loop.now + FOREVER_SECONDS / 2:
            return  # The caller has no limit.
        due = max(pick_up_by, loop.now + _PROMPT_SECONDS)
        self._timers += (loop.at(due, self._take_back),)

    def _take_back(self) -> None:
        """Remove a claim that its caller has not picked up in time. The caller then makes a new try."""
        if self.take(self._handover):
            # The removal gets a reply of its own, because `_removed` is for the end of the whole holding.
            self._remove_soon(Reply(), ROUND_TRIP_SECONDS)

    # ---- on the client's thread: holding and leaving -----------------------------------------------------------------

    async def _is_there(self, timeout: float) -> bool:
        """Renew the session with a keep-alive, and return whether the claim is still there."""
        assert self.claim is not None
        deadline = self._engine.loop.now + timeout
        try:
            await self._requests.execute(PendingOperation(), deadline)  # An empty operation is a keep-alive.
        except OutcomeUnknownError:
            return False  # The session has ended.
        found = await read(self._engine, Get(self.claim.key), deadline)
        return bool(found.items)

    async def _watch(self) -> None:
        """Set the event when the claim is found removed or its session is in doubt, unless it is given up first."""
        assert self.claim is not None
        loop = self._engine.loop
        pause_seconds = min(self._ttl / 3, _LAST_READ_SECONDS)
        is_there = True
        while is_there and loop.now < self.sure_until():
            is_removed = await loop.wait(self._removed, min(self.sure_until(), loop.now + pause_seconds))
            if is_removed or self._has_ended:
                return
            with suppress(NotDoneError):  # Without an answer the clock decides.
                found = await read(self._engine, Get(self.claim.key), min(self.sure_until(), loop.now + pause_seconds))
                is_there = bool(found.items) or self.is_leaving  # A removal by the holder itself is no loss.
        if not self._has_ended:
            self.set()

    def leave_at_exit(self) -> None:
        """Give the claim up as the process ends, unless a thread may still work under it or it is meant to stay."""
        # A child of multiprocessing comes here before it waits for its threads, so even those may still run.
        others = [thread for thread in threading.enumerate() if thread is not threading.main_thread()]
        # The thread that has acquired may still work under the claim, and so may any thread that Python waits for.
        if any(thread is self.acquired_on or not thread.daemon for thread in others):
            return
        has_time_limit = self.claim is not None and not self.claim.session
        if has_time_limit and not self.is_in_block:  # Such a claim is meant to outlast its process.
            return
        self.set()
        self._end(ROUND_TRIP_SECONDS)

    def _end(self, linger_seconds: float) -> None:
        """End a try that still waits, and remove the claim, whatever its state; idempotent."""
        if self._has_ended:
            return
        self._has_ended = True
        if self._handover is not None and not self._handover.outcomes:
            self._handover.finish(None)  # Before the cancellation, so that acquire() returns False and does not raise.
            self._engine.loop.cancel(self._handover)
        self._remove_soon(self._removed, linger_seconds)

    def _remove_soon(self, removed: Reply[bool], linger_seconds: float) -> None:
        """Start to remove the last try's claim. The end of the client or its process waits `linger_seconds` for it."""
        locks = self._thread.locks
        loop = self._engine.loop
        for timer in self._timers:
            cancel_timer(timer)
        self._timers = ()
        locks.kept.pop(self, None)
        locks.removals[removed] = Removal(self._line.prefix, loop.now + linger_seconds)
        # The task gets the try's parts as arguments, because a new try may begin while the task runs.
        loop.start(self._remove(self._requests.making, self._handover, removed), removed)
        self._requests.making = None

    async def _remove(self, making: PendingOperation | None, handover: object, removed: Reply[bool]) -> bool:
        """Remove the claim of one try, and return whether the claim was held until now.

        `making` is the operation that was sent to make the claim, or None if the try has sent none.
        """
        try:
            if self.has_left:
                return True  # The holder's own transaction has removed the claim.
            if making is None:
                return False
            return await self._requests.remove(making, self._session)
        finally:
            del self._thread.locks.removals[removed]
            if handover is not None:
                self._session.ephemerals.discard(handover)


def _start(on_lost: Callable[[], object]) -> None:
    """Call `on_lost` on a thread of its own, because it may block."""

    def call() -> None:
        try:
            on_lost()
        except BaseException:  # Even SystemExit could end only this thread, so it is logged too.
            log.exception("the on_lost callback failed")

    try:
        start_thread("redpaxos-lost", call)
    except RuntimeError:  # No thread can be started: the interpreter ends, or there are too many.
        call()
