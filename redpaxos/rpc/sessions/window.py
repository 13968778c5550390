"""Hold the operations of a session until they end, and limit how many are under way.

An operation *waits* until the window has room. Then it gets its number and is sent, and is *unanswered* until it ends.
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Any

from msgspec import Struct, field

from redpaxos.paxos.machines.kv.messages import KEY_VALUE
from redpaxos.paxos.settings import CallSettings
from redpaxos.rpc.futures import Reply


class PendingOperation(Struct, eq=False):
    """An operation that has not ended. Without a machine it is a keep-alive, which only renews the session."""

    machine: str = ""  # The name of the state machine that executes the operation.
    body: bytes = b""  # The encoded operation.
    decode: Callable[[bytes], Any] = bytes  # Reads the result.
    reply: Reply[Any] = field(default_factory=Reply)  # Gets the result or the error.
    timeout: float = inf  # How many seconds the caller waits.
    # Whether the operation may leave something that ends with the session. The session is kept alive from then on.
    is_ephemeral: bool = False
    deadline: float = inf  # When the `timeout` is over. The session sets it when it takes the operation.
    is_internal: bool = False  # Whether it is the session's own keep-alive, for which no caller waits.
    number: int = 0  # In the session; 0 until the operation is sent.
    attempts: tuple[int, ...] = ()  # The numbers of the Calls (messages) by which it may be, or have been, executed.
    resend_round: int = 0  # The round of the resend timer in which the operation was last sent.
    numbered_at: float = 0.0  # The operation was not sent in the present session before this time.


class Window:
    """The operations of one session that have not ended."""

    def __init__(self, settings: CallSettings) -> None:
        self.waiting: dict[PendingOperation, None] = {}  # The oldest comes first.
        self.unanswered: dict[int, PendingOperation] = {}  # By number, and in that order.
        self._settings = settings
        self._unanswered_bytes = 0
        self._next_number = 1

    def __contains__(self, pending: PendingOperation) -> bool:
        return pending in self.waiting or self.unanswered.get(pending.number) is pending

    @property
    def is_empty(self) -> bool:
        """Whether no operation is waiting or unanswered."""
        return not (self.waiting or self.unanswered)

    @property
    def has_only_calls(self) -> bool:
        """Whether all operations, if any, are under way to users' machines, which may be slow to answer."""
        # The others are keep-alives, which have no machine, and operations of the key-value store.
        return not self.waiting and all(pending.machine not in ("", KEY_VALUE) for pending in self.unanswered.values())

    def operations(self) -> tuple[PendingOperation, ...]:
        """Return all operations, the unanswered ones first."""
        return (*self.unanswered.values(), *self.waiting)

    def admit(self, candidates: Iterable[PendingOperation], now: float) -> list[PendingOperation]:
        """Number as many of these waiting operations as fit, and return them for sending.

        An empty window takes an operation of any size, and a full one still takes the session's own keep-alive.
        """
        limits = self._settings
        unanswered = self.unanswered
        first_number = next(iter(unanswered)) if unanswered else self._next_number
        admitted = []
        for pending in candidates:
            number = self._next_number
            total_bytes = self._unanswered_bytes + len(pending.body)
            is_full = (
                len(unanswered) >= limits.window_count
                # Replicas keep all results from the first unanswered operation on, so that span is limited too.
                or number - first_number >= limits.span_count
                or total_bytes > limits.window_bytes
            )
            fits_anyway = not unanswered or pending.is_internal
            if is_full and not fits_anyway:
                break
            pending.number = number
            pending.numbered_at = now
            unanswered[number] = pending
            self._next_number = number + 1
            self._unanswered_bytes = total_bytes
            admitted.append(pending)
        for pending in admitted:  # Only now, because `candidates` may be `waiting` itself.
            del self.waiting[pending]
        return admitted

    def remove(self, pending: PendingOperation) -> None:
        """Forget an operation that has ended."""
        if self.unanswered.pop(pending.number, None) is None:
            del self.waiting[pending]
        else:
            self._unanswered_bytes -= len(pending.body)

    def close_attempt(self, attempt: int) -> None:
        """Note that the Call with this number was not executed, and never will be."""
        for pending in self.unanswered.values():
            if attempt in pending.attempts:
                pending.attempts = tuple(other for other in pending.attempts if other != attempt)

    def start_over(self) -> None:
        """Let the unanswered operations wait again, ahead of the others, to be numbered in the next session."""
        for pending in self.unanswered.values():
            pending.number = 0
            pending.attempts = ()
        self.waiting = dict.fromkeys(self.operations())
        self.unanswered = {}
        self._unanswered_bytes = 0
