"""Hold the unfinished operations of a session, and decide which ones may be sent.

An operation is *waiting* until the client's window has space. It is then numbered and sent, and is *unanswered* until
it finishes. A keep-alive needs no space, and overtakes the waiting operations.

The cluster limits the total size of the results that it stores for a session. If the results are larger than the client
estimated, the cluster rejects further operations. These are *deferred*: they are queued again, and get new numbers.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from math import inf
from typing import Any

from msgspec import Struct, field

from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.settings import CallSettings
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.window import RequestFlow, SizeEstimate, Window


class PendingOperation(Struct, eq=False):
    """An unfinished operation. If it has no machine, it is a keep-alive, which only renews the session."""

    machine: str = ""  # The name of the state machine that executes the operation.
    body: bytes = b""  # The encoded operation.
    decode: Callable[[bytes], Any] = bytes  # Decodes the result.
    reply: Reply[Any] = field(default_factory=Reply)  # Receives the result or the error.
    timeout: float = inf  # How many seconds the caller waits.
    # Whether the operation may create state that expires with the session. If so, the session is kept alive from then
    # on.
    is_ephemeral: bool = False
    returns_values: bool = False  # Whether its result may be large.
    deadline: float = inf  # When the `timeout` expires. The session sets it on submission.
    is_internal: bool = False  # Whether it is the session's own keep-alive, for which no caller waits.
    number: int = 0  # The number within the session; 0 until the operation is sent.
    attempts: tuple[int, ...] = ()  # The numbers of the Call messages that may have executed it, or still may.
    resend_round: int = 0  # The round of the resend timer in which the operation was last sent.
    numbered_at: float = 0.0  # The operation was not sent in the current session before this time.
    estimate: SizeEstimate | None = None  # The estimated result size, if it returns values; set when it is sent.
    reserved_bytes: int = 0  # The window space that it holds while it is unanswered.


class SessionBacklog:
    """The unfinished operations of one session."""

    def __init__(self, settings: CallSettings, window: Window, flow: RequestFlow) -> None:
        """Create an empty backlog.

        `flow` is the session, which takes turns with other request queues for window space.
        """
        self.waiting: OrderedDict[PendingOperation, None] = OrderedDict()  # The oldest comes first.
        self.unanswered: dict[int, PendingOperation] = {}  # By number, and in that order.
        self.keep_alives: dict[PendingOperation, None] = {}  # The waiting operations that are keep-alives.
        self.is_window_full = False  # Whether the last admit() stopped because the window was full.
        self._settings = settings
        self._window = window
        self._flow = flow
        self._reserved_bytes = 0  # The window space of all unanswered operations.
        self._estimates = {KEY_VALUE: SizeEstimate()}  # By machine.
        self.next_number = 1
        self._deferred_number = 0  # The highest number of any deferred operation.

    def __contains__(self, pending: PendingOperation) -> bool:
        return pending in self.waiting or self.unanswered.get(pending.number) is pending

    @property
    def is_empty(self) -> bool:
        """Whether no operation is waiting or unanswered."""
        return not (self.waiting or self.unanswered)

    @property
    def needs_keep_alive(self) -> bool:
        """Whether no operation is going to renew the session soon."""
        if self.keep_alives:
            return False
        machines = {pending.machine for pending in self.unanswered.values()}
        # A call to a user's machine may be slow, and so may any operation while others are queued.
        is_answer_near = KEY_VALUE in machines and not self.waiting
        return not (is_answer_near or "" in machines)

    def add_keep_alive(self) -> PendingOperation:
        """Queue an internal keep-alive, and return it."""
        pending = PendingOperation(is_internal=True)
        self.waiting[pending] = None
        self.keep_alives[pending] = None
        return pending

    def operations(self) -> tuple[PendingOperation, ...]:
        """Return all operations, the unanswered ones first."""
        return (*self.unanswered.values(), *self.waiting)

    def admit_keep_alives(self, now: float) -> list[PendingOperation]:
        """Number the keep-alives, and return them for sending.

        They overtake the operations that wait for window space.
        """
        return self.admit(self.keep_alives, now)

    def admit(self, candidates: Iterable[PendingOperation], now: float) -> list[PendingOperation]:
        """Number as many of these waiting operations as fit, and return them for sending."""
        limits = self._settings
        window = self._window
        unanswered = self.unanswered
        first_number = next(iter(unanswered)) if unanswered else self.next_number
        # The cluster discards results only up to the first unanswered operation, so until then it would reject more.
        is_cluster_full = first_number < self._deferred_number
        free_bytes = window.free_bytes(self._flow) if window.turns else window.limit_bytes - window.used_bytes
        admitted = []
        for pending in candidates:
            number = self.next_number
            # Replicas keep all results from the first unanswered operation on, so that span is limited too.
            has_too_many = len(unanswered) >= limits.window_count or number - first_number >= limits.span_count
            if has_too_many and not pending.is_internal:
                break
            if pending.machine:
                if is_cluster_full:
                    break
                size_bytes = len(pending.body)
                if pending.returns_values:
                    pending.estimate = self._estimates.get(pending.machine) or self._first_estimate(pending.machine)
                    size_bytes += pending.estimate.size_bytes
                fits = size_bytes <= free_bytes or (not self._reserved_bytes and window.may_overdraw)
                if not fits:
                    self.is_window_full = True
                    break
                pending.reserved_bytes = size_bytes
                free_bytes -= size_bytes
                self._reserved_bytes += size_bytes
                window.used_bytes += size_bytes
            pending.number = number
            pending.numbered_at = now
            unanswered[number] = pending
            self.next_number = number + 1
            admitted.append(pending)
        for pending in admitted:  # A separate loop, because `candidates` may be one of these two dicts.
            del self.waiting[pending]
            if not pending.machine:
                del self.keep_alives[pending]
        if window.turns and any(pending.reserved_bytes for pending in admitted):
            window.end_turn(self._flow)
        if self.is_window_full:
            window.await_turn(self._flow)
        return admitted

    def _first_estimate(self, machine: str) -> SizeEstimate:
        """Return the response size estimate for a custom state machine, creating it on first use.

        The estimate starts at 0, because otherwise a few slow calls would fill the window.
        """
        return self._estimates.setdefault(machine, SizeEstimate(0))

    def remove(self, pending: PendingOperation) -> None:
        """Remove a finished operation, and release its window space."""
        if self.unanswered.pop(pending.number, None) is None:
            del self.waiting[pending]
            self.keep_alives.pop(pending, None)
            return
        window = self._window
        self._reserved_bytes -= pending.reserved_bytes
        window.used_bytes -= pending.reserved_bytes
        if window.turns:
            window.offer_soon()

    def defer(self, pending: PendingOperation) -> None:
        """Requeue an operation that the cluster has temporarily rejected. None of its attempts will be executed."""
        self._deferred_number = max(self._deferred_number, pending.number)
        self._wait_again(pending)

    def close_attempt(self, attempt: int) -> None:
        """Record that the Call with this number was not executed, and never will be."""
        for pending in self.unanswered.values():
            if attempt in pending.attempts:
                pending.attempts = tuple(other for other in pending.attempts if other != attempt)

    def start_over(self) -> None:
        """Requeue the unanswered operations ahead of the others, to be renumbered in the next session."""
        for pending in reversed(list(self.unanswered.values())):
            self._wait_again(pending)

    def _wait_again(self, pending: PendingOperation) -> None:
        """Move an unanswered operation to the front of the queue."""
        self.remove(pending)
        pending.number = 0
        pending.attempts = ()
        self.waiting[pending] = None
        self.waiting.move_to_end(pending, last=False)
        if not pending.machine:
            self.keep_alives[pending] = None
