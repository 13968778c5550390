"""Sessions ensure that each operation is executed once, however often its client sends it.

The log opens and ends sessions, so every replica ends one at the same slot. A session ends when its client closes it,
or when the leader has seen no activity for the session's timeout (replica/execution/session_leases.py). No session
expires while there is no leader. The log clock is the highest timestamp of any batch so far; a leader advances the
clock by the time spent as leader.

The client numbers its operations. A session keeps each result until the client acknowledges it, and returns the same
result for a retried operation. Unacknowledged results are limited:
- If a session exceeds KEPT_RESULT_BYTES, its operations are refused. If it exceeds KEPT_RESULT_COUNT, it ends.
- If all sessions together exceed ALL_KEPT_RESULT_BYTES, the largest session ends.
Ongaro, "Consensus: Bridging Theory and Practice", section 6.3.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.machines.raised import Raised
from redpaxos.protocol.messages.wire import TOO_MANY_KEPT_RESULTS, Result, ResultKind
from redpaxos.protocol.values import OpenSession, Operations

KEPT_RESULT_BYTES = 16 * 1024 * 1024
KEPT_RESULT_COUNT = 65_536
ALL_KEPT_RESULT_BYTES = 256 * 1024 * 1024
SESSION_COUNT = 100_000
"""At most this many sessions are open at a time."""
RESULT_BYTES = 128
"""The overhead of a result, excluding its body."""
# This text is part of the digest of all results, so it must never change.


class Session(Struct, array_like=True):
    """One client's session."""

    client: str
    expiry_milliseconds: int
    # The session's expiry on the log clock. Each executed operation extends it.
    ends_at: int
    # Operations below this number are settled: they are not executed again, and their results are forgotten.
    first_unanswered: int
    # The result of each executed operation from that number on; None if the operation was refused.
    results: dict[int, bytes | Raised | None]
    # The size of all results.
    result_bytes: int = 0
    # No operation from this number on was executed or settled.
    end_number: int = 0

    @property
    def has_room(self) -> bool:
        """Whether the session has space for more unacknowledged results."""
        return self.result_bytes < KEPT_RESULT_BYTES and len(self.results) < KEPT_RESULT_COUNT

    def awaits(self, number: int) -> bool:
        """Return whether the operation with this number has not been executed, refused or acknowledged."""
        return number >= self.first_unanswered and number not in self.results

    def result_of(self, operation: Operations) -> Result | None:
        """Return the first operation's result, or None if it has not been executed or is already acknowledged."""
        if operation.number not in self.results:
            return None
        body = self.results[operation.number]
        if body is None:
            return refused(operation)
        return executed(operation.session, operation.number, body)


def executed(session: int, number: int, body: bytes | Raised) -> Result:
    """Return the Result for an executed operation."""
    if isinstance(body, Raised):
        return Result(session, number, ResultKind.REJECTED, (body.reason,))
    return Result(session, number, ResultKind.DONE, (body,))


def raised_in(result: Result) -> Raised | None:
    """Return the exception that this result reports, if any."""
    return Raised.in_reason(result.bodies[0]) if result.kind is ResultKind.REJECTED else None


def refused(operations: Operations) -> Result:
    """Return the refusal for a client that has too many unacknowledged results."""
    reasons = (TOO_MANY_KEPT_RESULTS,) * len(operations.bodies)
    return Result(operations.session, operations.number, ResultKind.REFUSED, reasons)


def _size_of(bodies: Collection[bytes | Raised | None]) -> int:
    """Return the total size of these results. A refusal counts as a result with an empty body."""
    return RESULT_BYTES * len(bodies) + sum(map(len, filter(None, bodies)))


class Sessions:
    """All open sessions. They are identical on every replica after the same slot."""

    def __init__(self, ended: Callable[[int], None] = lambda number: None) -> None:
        """`ended` is called with the number of each session that ends, in order."""
        self._ended = ended
        # The log clock in milliseconds. It never runs backwards.
        self.clock = 0
        self._sessions: dict[int, Session] = {}
        # Sessions are numbered 1, 2, 3 … in the order in which they are opened.
        self.opened_count = 0
        # The total size of the results that sessions currently keep.
        self.result_bytes = 0
        # The cumulative size of all results recorded since this replica started.
        self.remembered_bytes = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def __iter__(self) -> Iterator[int]:
        """Return the numbers of the open sessions, in the order in which they were opened."""
        return iter(self._sessions)

    def advance(self, timestamp: int) -> None:
        """Advance the log clock."""
        self.clock = max(self.clock, timestamp)

    def expire(self, number: int, ends_at: int) -> None:
        """Expire an inactive session, unless an operation has extended it since the expiry was proposed."""
        session = self._sessions.get(number)
        if session is not None and session.ends_at == ends_at:
            self.close(number)

    def snapshot(self) -> list[tuple[int, Session]]:
        """Return a copy of all sessions with their numbers."""
        return [
            (number, replace(session, results=session.results.copy())) for number, session in self._sessions.items()
        ]

    def restore(self, sessions: Iterable[tuple[int, Session]]) -> None:
        """Add the sessions of a snapshot."""
        for number, session in sessions:
            self._sessions[number] = session
            self.result_bytes += session.result_bytes

    def open(self, action: OpenSession) -> int:
        """Open a session and return its number."""
        self.opened_count += 1
        expiry = max(1, action.expiry_milliseconds)
        session = Session(action.client, expiry, ends_at=self.clock + expiry, first_unanswered=0, results={})
        self._sessions[self.opened_count] = session
        return self.opened_count

    def close(self, number: int) -> None:
        """End a session. Do nothing if it has already ended."""
        session = self._sessions.pop(number, None)
        if session is not None:
            self.result_bytes -= session.result_bytes
            self._ended(number)

    def remember(self, number: int, first: int, bodies: Sequence[bytes | Raised | None]) -> None:
        """Keep a session's results until its client acknowledges them, and end sessions that keep too many.

        `number` identifies the session, and `first` is the number of the first operation.
        """
        session = self._sessions[number]
        results = session.results
        size = RESULT_BYTES * len(bodies)
        for operation, body in enumerate(bodies, first):
            results[operation] = body
            size += len(body) if body else 0
        session.end_number = max(session.end_number, first + len(bodies))
        session.result_bytes += size
        self.result_bytes += size
        self.remembered_bytes += size
        if len(session.results) > KEPT_RESULT_COUNT:
            self.close(number)
        while self.result_bytes > ALL_KEPT_RESULT_BYTES:
            # On a tie, the older session ends.
            self.close(max(self._sessions, key=lambda other: self._sessions[other].result_bytes))

    def find(self, number: int) -> Session | None:
        """Return the session with this number, or None if it has ended."""
        return self._sessions.get(number)

    def clients(self, count: int) -> tuple[str, ...]:
        """Return the distinct clients of the `count` most recently opened sessions."""
        return tuple({session.client: None for session in islice(reversed(self._sessions.values()), count)})

    def enter(self, operations: Operations, *, is_late: bool = False) -> Session | None:
        """Extend the operations' session and drop its acknowledged results. Return the session, or None if it ended.

        `is_late` is true if a deposed leader proposed the operations. The log clock does not advance in that case, but
        the session is still extended by a millisecond, which invalidates any `ExpireSession` proposed earlier.
        """
        session = self._sessions.get(operations.session)
        if session is None:
            return None
        least_end = session.ends_at + 1 if is_late else session.ends_at
        session.ends_at = max(self.clock + session.expiry_milliseconds, least_end)
        if operations.first_unanswered > session.first_unanswered:
            self._settle(session, operations.first_unanswered)
        return session

    def _settle(self, session: Session, first_unanswered: int) -> None:
        """Drop acknowledged results.

        The cost is bounded by the number of results, however large `first_unanswered` is.
        """
        # Subtract the session's size from the total here, and add its new size at the end.
        self.result_bytes -= session.result_bytes
        results = session.results
        if first_unanswered >= session.end_number:
            # All results are acknowledged, which is the common case for a sequential client.
            results.clear()
            session.result_bytes = 0
        elif first_unanswered - session.first_unanswered <= len(results):
            # Iterate over the acknowledged numbers or the results, whichever are fewer.
            for number in range(session.first_unanswered, first_unanswered):
                if number in results:
                    session.result_bytes -= RESULT_BYTES + len(results.pop(number) or b"")
        else:
            session.results = {number: result for number, result in results.items() if number >= first_unanswered}
            session.result_bytes = _size_of(session.results.values())
        self.result_bytes += session.result_bytes
        session.first_unanswered = first_unanswered
        session.end_number = max(session.end_number, first_unanswered)
