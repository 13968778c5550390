"""Have operations executed, each once, and report how they ended. A client has one session for each time to live.

The client opens a session at the leader, numbers its operations, and keeps each until it ends. Operations of one turn travel together in
one Call. Without an answer the client sends them again, to the node that leads by then.

An operation ends as done, as not done (no attempt of it can be executed any more), or as unknown. Operations that are under way together
may be executed in any order. Ongaro, "Consensus: Bridging Theory and Practice", section 6.3.
"""

from collections.abc import Callable, Hashable, Iterable
from math import inf
from operator import attrgetter
from typing import Any

from msgspec import Struct, field

from redpaxos.errors import CLOSED, CommandRaisedError, NotDoneError, RejectedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.messages.wire import Call, CallDeclined, Result, ResultKind, Results, WireMessage
from redpaxos.paxos.settings import CallSettings
from redpaxos.paxos.values import MAX_OPERATION_COUNT, CloseSession, OpenSession, Operations
from redpaxos.rpc.connection import RESULTS, Connection
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.leaders import SEARCH_SECONDS, LeaderFinder, ProposerId, leads
from redpaxos.rpc.loop import Timer, cancel_timer

SURE_PART = 2 / 3
"""A client doubts its session when the cluster has confirmed nothing for this part of the session's time."""
_IDLE_COUNT, _IDLE_CHECK_SECONDS = 8, 1.0
"""A client keeps this many sessions that nothing uses, so a program may compute a new `ttl` for each lock."""
_LAST_SEARCH_SECONDS = 1.0
"""Searches need not be frequent, because a new leader tells the clients that have asked."""
_TICK_SECONDS = 0.001
"""Keep-alives are no closer, however small a `ttl` is. A timer that is due at once, and starts itself again, would never end the turn."""
_LOOK_SECONDS = 2e-6
"""The least pause between two looks for overdue operations, for each operation. So looking takes little of the time if there are many."""
_UNKNOWN = "no answer came in time: the operation may have been executed, or may be later"
_OPENED, _DONE, _ALIVE, _EXPIRED = ResultKind.OPENED, ResultKind.DONE, ResultKind.ALIVE, ResultKind.EXPIRED
"""Python 3.11 is slow to find the members of an enum."""
_session_of = attrgetter("session")


class PendingOperation(Struct, eq=False):
    """An operation that has not ended. Without a machine it is a keep-alive."""

    machine: str = ""
    body: bytes = b""
    decode: Callable[[bytes], Any] = bytes  # Reads the result.
    reply: Reply[Any] = field(default_factory=Reply)  # Gets the result or the error.
    timeout: float = inf
    is_ephemeral: bool = (
        False  # Whether it may leave something that ends with the session, which is kept alive from then on.
    )
    deadline: float = inf
    is_internal: bool = False  # Whether the session has made it for itself.
    number: int = 0  # In the session; 0 until it is sent.
    attempts: tuple[int, ...] = ()  # Those that may have been executed, or may be later.
    resend_round: int = 0  # The round of the resend timer in which it was last sent.
    numbered_at: float = 0.0  # It was not sent in the present session before this time.


class ClientSessions:
    """The sessions of one client."""

    def __init__(self, connection: Connection, leaders: LeaderFinder, settings: CallSettings) -> None:
        self.connection, self.leaders, self.settings = connection, leaders, settings
        self.open_count = self.open_bytes = 0  # Of the operations that have not ended.
        self.is_closed = False
        self._by_ttl: dict[float, ClientSession] = {}  # The one that was used last comes last.
        self._idle_timer: Timer | None = None
        connection.listen(RESULTS, self._hear)
        leaders.on_leader = self._follow

    def use(self, ttl: float) -> "ClientSession":
        """Return the session that ends after `ttl` seconds of silence. It is opened for its first operation."""
        known = self._by_ttl.pop(ttl, None)
        session = self._by_ttl[ttl] = known or ClientSession(self, ttl)
        if known is None:
            self._close_idle()
        return session

    def submit(self, ttl: float, pending: PendingOperation) -> None:
        """Start an operation. Its `reply` gets its result, or after its `timeout` what is known of it."""
        self.use(ttl).submit(pending)

    def close(self) -> None:
        """End all operations as not done or unknown, and close the sessions."""
        self.is_closed = True
        cancel_timer(self._idle_timer)
        while self._by_ttl:
            self._by_ttl.popitem()[1].close()

    def _close_idle(self) -> None:
        cancel_timer(self._idle_timer)
        for ttl in [ttl for ttl, session in self._by_ttl.items() if session.is_idle][:-_IDLE_COUNT]:
            if self._by_ttl[ttl].can_close:
                self._by_ttl.pop(ttl).close()
        if len(self._by_ttl) > _IDLE_COUNT:
            self._idle_timer = self.connection.loop.at(self.connection.loop.now + _IDLE_CHECK_SECONDS, self._close_idle)

    def _hear(self, source: str, message: WireMessage) -> None:
        if isinstance(message, Results):
            self.connection.seen_slot = max(self.connection.seen_slot, message.end_slot)
            numbers = {0, *map(_session_of, message.results)}  # A session that is being opened has no number yet.
            for session in self._by_ttl.values():
                if session.number in numbers:
                    session.take_results(message)
            for result in message.results:
                if result.kind is _OPENED:
                    self._close_surplus(result.session)
        elif isinstance(message, CallDeclined):
            for session in self._by_ttl.values():
                session.take_refusal(source, message)

    def _close_surplus(self, number: int) -> None:
        """Close a session that was just opened, unless it is in use. Each repetition of a request opens another one."""
        if (leader := self.leaders.leader) is not None and all(
            session.number != number for session in self._by_ttl.values()
        ):
            self.connection.send(
                leader.node, LOG, Call((CloseSession(number),), next(self.connection.numbers), leader.incarnation)
            )

    def _follow(self, leader: ProposerId) -> None:
        for session in self._by_ttl.values():
            session.follow(leader)


class ClientSession:
    """A session of one client, with the operations that are waiting or under way. The cluster ends it after `ttl` seconds of silence."""

    def __init__(self, sessions: ClientSessions, ttl: float) -> None:
        # What the cluster keeps while the session lasts, such as claims. An idle session without any expires.
        self.ephemerals: set[Hashable] = set()
        self.number = 0  # 0 while no session is open.
        self._sessions, self._settings, self._ttl = sessions, sessions.settings, ttl
        self._connection, self._loop = sessions.connection, sessions.connection.loop
        self._leader = sessions.leaders.leader
        self._heard_at = -inf  # The cluster has heard of the present session at this time or later.
        self._confirmed_at = -inf  # When the session was opened, or a keep-alive was last answered.
        self._nonce = 0  # Of the request for a session; 0 when none is under way.

        self._waiting: dict[PendingOperation, None] = {}
        self._unanswered: dict[
            int, PendingOperation
        ] = {}  # Those that were sent in the present session, by number and in that order.
        self._unanswered_bytes = 0
        self._next_number = 1
        self._last_answered = 0  # The highest number that has an answer.
        self._refusal_count = 0
        self._refusal = ""  # Why the leader declined the last attempt; empty after any answer.
        self._pause_seconds = 0.0  # How long to wait before looking for another leader. It grows while nodes decline.
        self._is_flushing = self._is_searching = False

        self._resend_timer: Timer | None = None
        self._resend_round = 0
        self._patience_seconds = self._settings.first_patience_seconds
        self._has_progressed = False  # Whether there were answers since the resend timer was started.
        self._keep_alive_timer: Timer | None = None
        self._deadline_timer: Timer | None = (
            None  # One for all operations, so that an operation which ends in time costs none.
        )
        self._first_deadline = inf

    @property
    def is_idle(self) -> bool:
        """Whether no operation is waiting or under way, and the cluster keeps nothing for the session."""
        return not (self._waiting or self._unanswered or self.ephemerals)

    @property
    def can_close(self) -> bool:
        """Whether close() would leave no session in the cluster, unless its message is lost."""
        return not self.number or self._leader is not None

    def heard_at(self, session: int) -> float:
        """Return the time from which this session lasts its whole `ttl`; minus infinity if it has ended. Any thread may call this."""
        heard_at = self._heard_at
        return heard_at if session == self.number else -inf

    def submit(self, pending: PendingOperation) -> None:
        """Add an operation, which is sent together with the others of this turn."""
        sessions, loop = self._sessions, self._loop
        sessions.open_count += 1
        sessions.open_bytes += len(pending.body)
        self._waiting[pending], pending.deadline = None, loop.now + pending.timeout
        if pending.is_ephemeral:
            self.ephemerals.add(pending.machine)
        if not self._is_flushing:
            self._is_flushing = True
            loop.soon(self._flush)
        if sessions.is_closed or pending.deadline <= loop.now:
            self._give_up(pending)
        elif pending.deadline < self._first_deadline:
            self._look_at(pending.deadline)

    def withdraw(self, pending: PendingOperation) -> None:
        """End this operation as not done if that is certain. Otherwise it goes on until its outcome is known."""
        if not pending.attempts and (pending in self._waiting or self._unanswered.get(pending.number) is pending):
            self._give_up(pending)

    def follow(self, leader: ProposerId) -> None:
        """Send everything that is under way to this leader, unless it has all that."""
        if leader == self._leader:
            return
        self._leader = leader
        if self._nonce:
            self._open(leader)
        else:
            self._call(leader, list(self._unanswered.values()))
            self._flush()

    def close(self) -> None:
        """End all operations, and ask the leader to close the session. If that message is lost, the session expires."""
        for pending in (*self._unanswered.values(), *self._waiting):
            self._give_up(pending)
        for timer in (self._resend_timer, self._keep_alive_timer, self._deadline_timer):
            cancel_timer(timer)
        number, self.number, self._nonce = self.number, 0, 0
        if number and self._leader is not None:
            self._send(self._leader, (CloseSession(number),), next(self._connection.numbers))

    # ---- sending -----------------------------------------------------------------------------------------------------------------

    def _flush(self) -> None:
        """Send the waiting operations, as far as the window allows. Before that, find the leader and open a session."""
        self._is_flushing = False
        if not self._waiting:
            return
        if self._leader is None:
            self._start_search()
        elif not self.number:
            if not self._nonce:
                self._open(self._leader)
        elif self._loop.now > max(self._heard_at, self._confirmed_at) + SURE_PART * self._ttl:
            self._confirm(self._leader)
        else:
            self._call_first(self._leader, self._waiting)

    def _call_first(self, leader: ProposerId, waiting: Iterable[PendingOperation]) -> None:
        """Number these waiting operations and send them, as far as they fit the window. A keep-alive always does."""
        limits, unanswered, batch = self._settings, self._unanswered, []
        first_number = next(iter(unanswered)) if unanswered else self._next_number
        for pending in waiting:
            number, size = self._next_number, self._unanswered_bytes + len(pending.body)
            is_beyond = (
                len(unanswered) >= limits.window_count
                or number - first_number >= limits.span_count
                or size > limits.window_bytes
            )
            if is_beyond and unanswered and not pending.is_internal:
                break
            pending.number, pending.numbered_at, unanswered[number] = number, self._loop.now, pending
            self._next_number, self._unanswered_bytes = number + 1, size
            batch.append(pending)
        for pending in batch:
            del self._waiting[pending]
        self._call(leader, batch)

    def _confirm(self, leader: ProposerId) -> None:
        """Ask whether the session has outlasted a silence, such as a pause of this process. The operations wait for the answer.

        If one of them were sent twice to a session that has ended, its outcome would be unknown although it was never executed.
        """
        if not any(pending.is_internal for pending in reversed(self._unanswered.values())):
            self._waiting[keep_alive := PendingOperation(is_internal=True)] = None
            self._call_first(leader, [keep_alive])

    def _open(self, leader: ProposerId) -> None:
        self._nonce = self._nonce or next(self._connection.numbers)
        self._keep_resending()
        self._send(
            leader,
            (OpenSession(self._connection.name, self._nonce, int(self._ttl * 1000)),),
            next(self._connection.numbers),
        )

    def _call(self, leader: ProposerId, batch: list[PendingOperation]) -> None:
        """Send these operations, in as few Calls as their size allows."""
        sent_count = 0
        while sent_count < len(batch):
            attempt, size, run = next(self._connection.numbers), 0, None
            runs: list[Operations] = []  # Consecutive operations for one machine are one action.
            for pending in batch[sent_count : sent_count + MAX_OPERATION_COUNT]:
                size += len(pending.body)
                if run is not None and size > self._settings.call_bytes:
                    break
                if run is None or run.machine != pending.machine or run.number + len(run.bodies) != pending.number:
                    bodies: Any = []  # A list is encoded as a tuple is.
                    runs.append(
                        run := Operations(
                            self.number, pending.number, next(iter(self._unanswered)), pending.machine, bodies
                        )
                    )
                bodies.append(pending.body)
                pending.attempts += (attempt,)
                pending.resend_round = self._resend_round
                sent_count += 1
            self._send(leader, tuple(runs), attempt)
        if self._resend_timer is None and batch and self._leader is not None:
            self._keep_resending()

    def _send(
        self, leader: ProposerId, actions: tuple[OpenSession | Operations | CloseSession, ...], attempt: int
    ) -> None:
        if not self._connection.send(leader.node, LOG, Call(actions, attempt, leader.incarnation)):
            self._close_attempt(attempt, leader.node)

    # ---- changing the leader -----------------------------------------------------------------------------------------------------

    def take_refusal(self, source: str, message: CallDeclined) -> None:
        """Note that a node has declined an attempt."""
        # Only the leader's own reason matters. Another node only names the leader.
        self._refusal = message.reason if source == message.leader else ""
        self._close_attempt(message.attempt, source)

    def _close_attempt(self, attempt: int, node: str) -> None:
        """Note that an attempt has no effect and never will, and leave the node that did not take it. The pause is longer each time."""
        for pending in self._unanswered.values():
            if attempt in pending.attempts:
                pending.attempts = tuple(other for other in pending.attempts if other != attempt)
        if self._leader is not None and self._leader.node == node:
            seconds = min(
                self._settings.first_pause_seconds * 2 ** min(self._refusal_count, 30),
                self._settings.last_pause_seconds,
            )
            self._refusal_count += 1
            self._leave_leader(seconds)

    def _leave_leader(self, pause_seconds: float) -> None:
        self._sessions.leaders.doubt(self._leader)
        cancel_timer(self._resend_timer)
        self._leader, self._pause_seconds, self._resend_timer = None, pause_seconds, None
        self._start_search()

    def _start_search(self) -> None:
        if not self._is_searching and (self._waiting or self._unanswered):
            self._is_searching = True
            self._loop.start(self._search())

    async def _search(self) -> None:
        loop, seconds, leader = self._loop, SEARCH_SECONDS, None
        await loop.sleep(loop.now + self._pause_seconds)
        while leader is None and self._leader is None and (self._waiting or self._unanswered):
            leader = await self._sessions.leaders.search(leads, loop.now + seconds)
            seconds = min(2 * seconds, _LAST_SEARCH_SECONDS)
        self._is_searching = False
        if leader is not None:
            self.follow(leader)

    # ---- answers -----------------------------------------------------------------------------------------------------------------

    def take_results(self, message: Results) -> None:
        """End the operations that have a result, and send those for which there is room now."""
        self._refusal = ""
        expired: set[int] = set()
        for result in message.results:
            if result.kind is _OPENED:
                self._note_opened(result)
            elif result.session != self.number:
                continue
            elif result.kind is _EXPIRED:
                expired |= self._unanswered.keys() & range(result.number, result.number + len(result.bodies))
            else:
                self._end_answered(result)
        if expired:
            self._note_ended(expired)
        if self._waiting:
            self._flush()

    def _end_answered(self, result: Result) -> None:
        """End the operations of this result that are still open."""
        is_done = result.kind in (_DONE, _ALIVE)
        for number, body in enumerate(result.bodies, result.number):
            if (pending := self._unanswered.get(number)) is None:
                continue
            self._has_progressed, self._refusal_count = True, 0
            self._last_answered = number if number > self._last_answered else self._last_answered
            if pending.is_internal:
                self._confirmed_at = self._loop.now
            if is_done:
                self._heard_at = pending.numbered_at if pending.numbered_at > self._heard_at else self._heard_at
                self._end(pending, body)
            elif (
                raised := Raised.in_reason(body)
            ) is not None:  # An exception of the machine is the result of every attempt.
                self._end(pending, CommandRaisedError(raised.reason.decode(), raised.type_name, raised.text))
            elif result.kind is ResultKind.REFUSED:
                self._end(pending, self._not_done(pending, body.decode(errors="replace")))
            # A leader whose settings allow more may have accepted an earlier attempt. Then the operation is sent until its time is over.
            elif len(pending.attempts) == 1:
                self._end(pending, RejectedError(body.decode(errors="replace")))

    def _note_opened(self, result: Result) -> None:
        if result.number == self._nonce and not self.number:
            self.number, self._nonce, self._has_progressed = result.session, 0, True
            self._confirmed_at = self._loop.now
            self._start_keep_alive()

    def _note_ended(self, expired: set[int]) -> None:
        """Move the operations that were certainly not executed into the next session, and end the others as unknown.

        `expired` are the numbers that the leader did not execute because the session had ended. If an operation has no other attempt, it
        was never executed.
        """
        self.number = 0
        later, self._waiting = self._waiting, {}
        for pending in list(self._unanswered.values()):
            if len(pending.attempts) == (pending.number in expired) and not pending.is_internal:
                self._waiting[pending], pending.number, pending.attempts = None, 0, ()
            else:
                self._end(pending, self._connection.doubt(_UNKNOWN))
        self._waiting |= later
        self._unanswered, self._unanswered_bytes = {}, 0

    def _give_up(self, pending: PendingOperation) -> None:
        """End an operation without an answer: as not done if that is certain, and as unknown otherwise."""
        if pending.attempts:
            self._end(pending, self._connection.doubt(_UNKNOWN))
        else:
            self._end(pending, self._not_done(pending, self._refusal and f"the last answer was: {self._refusal}"))

    def _not_done(self, pending: PendingOperation, reason: str) -> NotDoneError:
        if self._sessions.is_closed or reason:
            return NotDoneError(CLOSED if self._sessions.is_closed else reason)
        return self._connection.silence(f"no leader accepted it within {pending.timeout} s")

    def _end(self, pending: PendingOperation, outcome: bytes | Exception) -> None:
        if self._unanswered.pop(pending.number, None) is None:
            del self._waiting[pending]
        else:
            self._unanswered_bytes -= len(pending.body)
        if pending.is_internal:
            return
        self._sessions.open_count -= 1
        self._sessions.open_bytes -= len(pending.body)
        try:
            result, error = (None, outcome) if isinstance(outcome, Exception) else (pending.decode(outcome), None)
        except Exception as failure:
            result, error = None, failure
        pending.reply.finish(result, error)

    # ---- time --------------------------------------------------------------------------------------------------------------------

    def _look_at(self, deadline: float) -> None:
        cancel_timer(self._deadline_timer)
        self._first_deadline = deadline
        self._deadline_timer = self._loop.at(deadline, self._give_up_overdue) if deadline < inf else None

    def _give_up_overdue(self) -> None:
        now, operations = self._loop.now, (*self._unanswered.values(), *self._waiting)
        for pending in operations:
            if pending.deadline <= now:
                self._give_up(pending)
        first = min((pending.deadline for pending in operations if pending.deadline > now), default=inf)
        self._look_at(max(first, now + _LOOK_SECONDS * len(operations)))

    def _keep_resending(self) -> None:
        """Keep the resend timer running while anything is under way."""
        if self._resend_timer is None:
            self._has_progressed, self._resend_round = False, self._resend_round + 1
            self._resend_timer = self._loop.at(self._loop.now + self._patience_seconds, self._resend_late)

    def _resend_late(self) -> None:
        """Send again what was under way for a whole round of the timer. If there was no answer at all, look for another leader."""
        self._resend_timer, limits = None, self._settings
        late = [pending for pending in self._unanswered.values() if pending.resend_round < self._resend_round]
        is_silent = not self._has_progressed and bool(late or self._nonce)
        # If a later operation has an answer, the late ones were lost. If none has, they may still be in the leader's queue.
        is_queueing = bool(late) and late[-1].number > self._last_answered
        if is_queueing or is_silent:
            # Wait longer, because each repetition makes that queue longer: what is sent twice is in the log twice.
            self._patience_seconds = min(2 * self._patience_seconds, limits.last_patience_seconds)
        else:
            self._patience_seconds = max(0.75 * self._patience_seconds, limits.first_patience_seconds)
        if self._leader is None or not (self._unanswered or self._nonce):
            return
        if is_silent:
            self._leave_leader(0.0)
        elif late:
            self._call(self._leader, late)
        else:
            self._keep_resending()

    def _start_keep_alive(self) -> None:
        cancel_timer(self._keep_alive_timer)
        self._keep_alive_timer = self._loop.at(self._loop.now + max(self._ttl / 3, _TICK_SECONDS), self._keep_alive)

    def _keep_alive(self) -> None:
        """Keep the session alive with an operation that does nothing, if it has ephemerals. Otherwise let it expire when it is idle."""
        if self.is_idle and self._loop.now > max(self._heard_at, self._confirmed_at) + SURE_PART * self._ttl:
            self.number = 0
        if self.number:
            if self.ephemerals and not (self._unanswered or self._waiting):
                self._waiting[PendingOperation(is_internal=True)] = None
            self._flush()
            self._start_keep_alive()
