"""Sessions, as threads use them: operations on the replicated state machines, each executed once.

A single operation is sent by the thread that calls. While others are under way, the session's own thread sends the new ones together. The
thread on which answers arrive sets the results.
"""

import heapq
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, TypeVar, assert_never

from msgspec import Struct

from redpaxos.errors import CLOSED, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.client.operation import OperationOutcome
from redpaxos.paxos.client.session import ClientSession
from redpaxos.paxos.effects import NOTHING, Effects, Send, StartTimer
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import FRAME_BYTES
from redpaxos.paxos.messages.local import Expired
from redpaxos.paxos.messages.wire import Call, CallDeclined, LeaderInfo, OutcomeKind, Results, WireMessage
from redpaxos.paxos.settings import CALL_SETTINGS, CallSettings
from redpaxos.rpc.connection import LOCATED, SESSION_ANSWERS, Connection
from redpaxos.rpc.futures import InterruptibleFuture, result_of
from redpaxos.transport.base import PayloadTooLargeError, TransportDownError, TransportError

T = TypeVar("T")

_WAITING_COUNT = 16_384
_WAITING_BYTES = 16 * 1024 * 1024
_OPERATION_BYTES = FRAME_BYTES // 2
_DEADLINE_COUNT = 1024
_FOREVER_SECONDS = 3600.0


class Request(Struct, frozen=True):
    """An operation, and the future that its caller waits for."""

    machine: str
    body: bytes
    reply: InterruptibleFuture[Any]
    # Converts the operation's result for the caller.
    decode: Callable[[bytes], Any]
    # In seconds from the call.
    timeout: float
    # By the monotonic clock.
    deadline: float


class _Settling(threading.local):
    """Whether this thread is setting results. Their callbacks may submit operations, but must not wait for room."""

    is_active = False


class Session:
    """A session that threads may share. Nothing is sent before the first operation. Close it when done."""

    def __init__(self, connection: Connection, numbers: Iterator[int], settings: CallSettings = CALL_SETTINGS) -> None:
        self._connection = connection
        self._client_session = ClientSession(connection.name, numbers, settings)
        # What the cluster keeps as long as this session lasts, with its revision. While there is any, the session is kept alive.
        self.ephemerals = self._client_session.ephemerals
        self.require_release, self.check_process = connection.require_release, connection.check_process
        self.seconds = connection.seconds
        self.before_close = connection.before_close
        self.client_name = connection.name
        # A session with this number lasts at least until heard_at(number) + ttl, by the monotonic clock.
        self.heard_at = self._client_session.heard_at
        self.ttl = settings.expiry_seconds
        # New operations for the session's thread. They are added without the lock, so that callers do not delay answers.
        self._inbox: deque[Request] = deque()
        # About the size of the inbox, since threads may change it at the same time. It has no meaning while the inbox is empty.
        self._inbox_bytes = 0
        # Guards _client_session and all fields below. A thread that holds it publishes nothing and sets no result. _submit() reads some of
        # these fields without it, and checks them again with it.
        self._lock = threading.Lock()
        # One for each caller that waits for room. It is done as soon as there may be some.
        self._room_waiters: list[InterruptibleFuture[None]] = []
        # The operations that are waiting or under way, by ticket.
        self._requests: dict[int, Request] = {}
        # A heap of the time at which each ticket is given up. Tickets that have ended stay in it for a while.
        self._deadlines: list[tuple[float, int]] = []
        # The time at which each timer runs out.
        self._timers: dict[str, float] = {}
        self._outbox: list[Send] = []
        self._ticket_count = 0
        self._thread: threading.Thread | None = None
        # The time until which the thread sleeps; 0 while it is awake.
        self._sleeps_until = 0.0
        self._asleep = False
        # Wakes the thread earlier. A Condition would not do: a signal handler that raises in notify() can break it.
        self._alarms: SimpleQueue[float] = SimpleQueue()
        self._closed = False
        self._settling = _Settling()
        connection.attach(self, LOCATED, SESSION_ANSWERS)

    @property
    def is_closed(self) -> bool:
        """Whether close() was called."""
        return self._closed

    def why_silent(self, advice: str) -> str:
        """Return why there is no answer, as Connection.why_silent() does."""
        return self._connection.why_silent(advice)

    def call(self, machine: str, body: bytes, decode: Callable[[bytes], T], *, timeout: float) -> T:
        """Return the result of an operation. Raises RejectedError, NotDoneError, or OutcomeUnknownError after `timeout` seconds."""
        return result_of(self.submit(machine, body, decode, timeout=timeout, is_awaited=True))

    def submit(
        self,
        machine: str,
        body: bytes,
        decode: Callable[[bytes], T],
        *,
        timeout: float,
        room_timeout: float | None = None,
        waits: bool = True,
        is_awaited: bool = False,
        reply: InterruptibleFuture[T] | None = None,
    ) -> "Future[T]":
        """Start an operation. The returned future, a new one or `reply`, has the result or error that call() would have.

        If too many operations are waiting, this blocks until there is room: for `room_timeout` seconds, or else `timeout`. With
        `waits=False` it does not wait for room. If the operation `is_awaited` at once and no other is under way, this thread sends it.

        Callbacks of the future run on the thread on which answers arrive. They may submit operations, but must not block.
        """
        # Checked before any lock is taken: one that was held at the time of a fork is never released.
        self._connection.check_process()
        if len(body) > _OPERATION_BYTES:
            raise RejectedError(f"the operation has {len(body)} bytes, at most {_OPERATION_BYTES} can be sent")
        reply = reply or InterruptibleFuture()
        request = Request(machine, body, reply, decode, timeout, time.monotonic() + timeout)
        if is_awaited and not self._inbox and self._client_session.is_idle:
            with self._lock:
                if self._closed:
                    raise NotDoneError(CLOSED)
                self._start_thread()
                self._change(partial(self._send_alone, request))
            self._publish_all()
            return reply
        if self._closed or (waits and not self._has_room()):
            self._await_room(timeout if room_timeout is None else room_timeout)
        self._inbox_bytes += len(body)
        self._inbox.append(request)
        if not self._settling.is_active:
            self._process_inbox()
        return reply

    def close(self) -> None:
        """Close the session and end its thread. Open operations end as not done or unknown. Further calls do nothing."""
        with self._lock:
            self._closed = True
            self._start_requests()
            for ticket in list(self._requests):
                self._client_session.give_up(ticket)
            self._apply(self._client_session.close())
            settled = self._take_outcomes()
            self._wake_room_waiters()
            self._wake(0.0)
            thread = self._thread
        # Before anything that takes long, and may be interrupted.
        self._settle_all(settled)
        self._publish_all()
        self._connection.detach(self, LOCATED, SESSION_ANSWERS)
        if thread is not None and thread is not threading.current_thread():
            thread.join()

    def put(self, source: str, message: WireMessage) -> None:
        """Take an answer, on the thread on which it arrives."""
        if not isinstance(message, LeaderInfo | Results | CallDeclined):
            return
        with self._lock:
            if (effects := self._client_session.handle(source, message)) is not NOTHING:
                self._apply(effects)
                self._wake(0.0 if self._outbox else self._next_due())
            elif not self._client_session.outcomes:
                return
            settled = self._take_outcomes()
        self._settle_all(settled)

    # ---- submitting --------------------------------------------------------------------------------------------------------------

    def _change(self, change: Callable[[], Effects]) -> None:
        """Change the client session on a caller's thread, which a signal handler may interrupt at any time: Ctrl-C, or a time limit."""
        try:
            self._apply(change())
            self._wake(0.0 if self._inbox else self._next_due())
        except BaseException:
            self._apply(self._client_session.recover())
            self._wake(0.0)
            raise

    def _send_alone(self, request: Request) -> Effects:
        self._client_session.now = time.monotonic()
        self._start_request(request)
        return self._client_session.flush()

    def _start_request(self, request: Request) -> None:
        self._ticket_count += 1
        self._requests[self._ticket_count] = request
        heapq.heappush(self._deadlines, (request.deadline, self._ticket_count))
        self._client_session.submit(self._ticket_count, request.machine, request.body)

    def _start_requests(self) -> None:
        """Start the operations in the inbox."""
        while self._inbox:
            self._start_request(self._inbox.popleft())
        self._inbox_bytes = 0
        if len(self._deadlines) > 2 * len(self._requests) + _DEADLINE_COUNT:
            self._deadlines = [entry for entry in self._deadlines if entry[1] in self._requests]
            heapq.heapify(self._deadlines)

    def _process_inbox(self) -> None:
        """Have the thread process the inbox. After close() there is no thread, so end the operations as not done."""
        if not (self._asleep or self._closed or self._thread is None):
            return
        with self._lock:
            if not self._closed:
                self._start_thread()
                self._wake(0.0)
                return
            self._start_requests()
            for ticket in list(self._requests):
                self._client_session.give_up(ticket)
            settled = self._take_outcomes()
        self._settle_all(settled)

    def _start_thread(self) -> None:
        if self._thread is None:
            # In a new context. A thread that inherits the context of an asyncio task would wait as the task does.
            thread = threading.Thread(target=Context().run, args=(self._run,), name="redpaxos-session", daemon=True)
            thread.start()
            # The thread sets this too, in case a signal handler raises before this line.
            self._thread = thread

    def _await_room(self, timeout: float) -> None:
        """Wait while too many operations are waiting. A thread that sets results does not wait."""
        deadline = time.monotonic() + timeout
        while True:
            room: InterruptibleFuture[None] = InterruptibleFuture()
            with self._lock:
                if self._closed:
                    raise NotDoneError(CLOSED)
                if self._has_room() or self._settling.is_active:
                    return
                self._room_waiters.append(room)
            try:
                result_of(room, max(0.0, deadline - time.monotonic()))
            except TimeoutError as error:
                if not self._has_room():
                    raise NotDoneError(f"too many operations wait, and none was sent within {timeout} s") from error

    def _wake_room_waiters(self) -> None:
        """Wake the callers that wait for room."""
        rooms, self._room_waiters = self._room_waiters, []
        for room in rooms:
            room.set_result(None)

    def _has_room(self) -> bool:
        waiting_bytes = self._client_session.waiting_bytes + (self._inbox_bytes if self._inbox else 0)
        return len(self._inbox) + self._client_session.waiting_count < _WAITING_COUNT and waiting_bytes < _WAITING_BYTES

    # ---- the thread --------------------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        """Send operations, and handle timers and deadlines, until closed."""
        with self._lock:
            if self._thread not in (None, threading.current_thread()):
                return
            self._thread = threading.current_thread()
        while True:
            with self._lock:
                if self._closed:
                    return
                self._start_requests()
                self._pass_time(time.monotonic())
                self._apply(self._client_session.flush())
                settled = self._take_outcomes()
                if is_idle := not self._outbox and not settled:
                    self._sleeps_until, self._asleep = self._next_due(), True
            if is_idle:
                self._sleep()
                continue
            self._settle_all(settled)
            self._publish_all()

    def _sleep(self) -> None:
        """Sleep until _wake(), or until the next timer or deadline.

        _asleep is set before this checks the inbox, and callers check it after they add to the inbox. So no operation is missed.
        """
        while not self._inbox and (left := self._sleeps_until - time.monotonic()) > 0:
            with suppress(Empty):
                self._sleeps_until = min(self._sleeps_until, self._alarms.get(timeout=min(left, _FOREVER_SECONDS)))
        self._sleeps_until, self._asleep = 0.0, False

    def _wake(self, due: float) -> None:
        """Wake the thread at `due`, if it would sleep longer."""
        if due < self._sleeps_until:
            # In this order, because a signal handler may raise between the two.
            self._alarms.put(due)
            self._sleeps_until = due

    def _next_due(self) -> float:
        return min([*self._timers.values(), self._deadlines[0][0] if self._deadlines else time.monotonic() + _FOREVER_SECONDS])

    def _pass_time(self, now: float) -> None:
        self._client_session.now = now
        for timer in [name for name, due in self._timers.items() if due <= now]:
            del self._timers[timer]
            self._apply(self._client_session.handle(self._connection.name, Expired(timer)))
        # The deadlines of operations that have ended go too, or each of them would wake the thread.
        while self._deadlines and (self._deadlines[0][0] <= now or self._deadlines[0][1] not in self._requests):
            if (ticket := heapq.heappop(self._deadlines)[1]) in self._requests:
                self._client_session.give_up(ticket)

    # ---- carrying out ------------------------------------------------------------------------------------------------------------

    def _apply(self, effects: Effects) -> None:
        """Start and cancel timers, and add messages to the outbox."""
        for timer in effects.timers:
            self._timers.pop(timer.name, None)
            if isinstance(timer, StartTimer):
                self._timers[timer.name] = time.monotonic() + timer.after_seconds
        self._outbox += effects.send

    def _take_outcomes(self) -> list[tuple[Request, OperationOutcome]]:
        """Return the operations that have ended, and wake callers if there is room now."""
        outcomes, self._client_session.outcomes = self._client_session.outcomes, []
        if self._room_waiters and self._has_room():
            self._wake_room_waiters()
        return [(self._requests.pop(outcome.ticket), outcome) for outcome in outcomes]

    def _settle_all(self, settled: list[tuple[Request, OperationOutcome]]) -> None:
        if not settled:
            return
        is_nested, self._settling.is_active = self._settling.is_active, True
        try:
            for request, outcome in settled:
                _settle(request, outcome, self._connection)
        finally:
            self._settling.is_active = is_nested
        if self._inbox and not is_nested:
            # Callbacks may have submitted operations, which are sent together.
            self._process_inbox()

    def _publish_all(self) -> None:
        with self._lock:
            sends, self._outbox = self._outbox, []
        for send in sends:
            try:
                self._connection.send(send.target, LOG, send.message)
            except (TransportDownError, PayloadTooLargeError, NotDoneError):
                if isinstance(send.message, Call):
                    with self._lock:
                        self._change(partial(self._client_session.mark_unsent, send.message.attempt))
            except TransportError:
                # The message may have been sent. If not, the resend timer repeats it.
                continue


def _settle(request: Request, outcome: OperationOutcome, connection: Connection) -> None:
    """Set the operation's result or error."""
    future = request.reply
    match outcome.kind:
        case OutcomeKind.DONE:
            try:
                future.finish(request.decode(outcome.body), None)
            except Exception as error:
                future.set_exception(error)
        case OutcomeKind.REJECTED:
            future.set_exception(RejectedError(outcome.body.decode(errors="replace")))
        case OutcomeKind.NOT_DONE:
            reason = (
                outcome.body.decode(errors="replace")
                or f"no leader accepted it within {request.timeout} s: {connection.why_silent('are a quorum and Redis in reach')}"
            )
            future.set_exception(NotDoneError(reason))
        case OutcomeKind.UNKNOWN:
            future.set_exception(OutcomeUnknownError("no answer came in time: the operation may have been executed, or may be later", ""))
        case _:
            assert_never(outcome.kind)
