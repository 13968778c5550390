"""Sessions make sure that each operation is executed once, however often its client sends it.

The log opens and ends sessions, so every replica ends one at the same slot. A session ends when its client closes it,
or when the leader has not heard of it for as long as it lasts (paxos/replica/session_leases.py). None ends while there
is no leader. The log's clock is the highest timestamp of any batch so far; a leader advances it by the time that it has
led.

The client numbers its operations. A session keeps the unsettled results, and answers a repeated operation with the same
result. Unsettled results are limited:
- Beyond KEPT_RESULT_BYTES the session's operations are refused; beyond KEPT_RESULT_COUNT it ends.
- Beyond ALL_KEPT_RESULT_BYTES in all sessions, the one with the most ends.
Ongaro, "Consensus: Bridging Theory and Practice", section 6.3.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.messages.wire import Result, ResultKind
from redpaxos.paxos.values import OpenSession, Operations

KEPT_RESULT_BYTES = 16 * 1024 * 1024
KEPT_RESULT_COUNT = 65_536
ALL_KEPT_RESULT_BYTES = 256 * 1024 * 1024
SESSION_COUNT = 100_000
"""At most this many sessions are open at a time."""
RESULT_BYTES = 128
"""The size of a result without its body."""
# It is in the digest of all results, so it must stay the same.
TOO_MANY_KEPT_RESULTS = b"there are too many results that were not settled, of its session or of others"


class Session(Struct, array_like=True):
    """One client's session."""

    client: str
    expiry_milliseconds: int
    # When the session ends by the log's clock; each executed operation moves it on.
    ends_at: int
    # Operations below this number are settled: they are not executed again, and their results are forgotten.
    first_unanswered: int
    # The result of each executed operation from there on; None if the operation was refused.
    results: dict[int, bytes | Raised | None]
    # The size of all results.
    result_bytes: int = 0
    # No operation from this number on was executed or settled.
    end_number: int = 0

    @property
    def has_room(self) -> bool:
        """Whether more operations may be executed before some are settled."""
        return self.result_bytes < KEPT_RESULT_BYTES and len(self.results) < KEPT_RESULT_COUNT

    def awaits(self, number: int) -> bool:
        """Return whether the operation with this number is neither executed, refused nor settled."""
        return number >= self.first_unanswered and number not in self.results

    def result_of(self, operation: Operations) -> Result | None:
        """Return the result of the first of these operations, or None if it was not executed or is settled."""
        if operation.number not in self.results:
            return None
        body = self.results[operation.number]
        if body is None:
            return refused(operation)
        return executed(operation.session, operation.number, body)


def executed(session: int, number: int, body: bytes | Raised) -> Result:
    """Return the result of one operation that was executed."""
    if isinstance(body, Raised):
        return Result(session, number, ResultKind.REJECTED, (body.reason,))
    return Result(session, number, ResultKind.DONE, (body,))


def raised_in(result: Result) -> Raised | None:
    """Return the exception that this result tells of, if any."""
    return Raised.in_reason(result.bodies[0]) if result.kind is ResultKind.REJECTED else None


def refused(operations: Operations) -> Result:
    """Return the result for a client that has settled too little."""
    reasons = (TOO_MANY_KEPT_RESULTS,) * len(operations.bodies)
    return Result(operations.session, operations.number, ResultKind.REFUSED, reasons)


def _size_of(bodies: Collection[bytes | Raised | None]) -> int:
    """Return the size of results; a refused operation has one without a body."""
    return RESULT_BYTES * len(bodies) + sum(map(len, filter(None, bodies)))


class Sessions:
    """All sessions, the same on every replica after the same slot."""

    def __init__(self, ended: Callable[[int], None] = lambda number: None) -> None:
        """`ended` is called with the number of each session that ends, in order. By default nothing is done."""
        self._ended = ended
        # The log's clock in milliseconds; never runs backwards.
        self.clock = 0
        self._sessions: dict[int, Session] = {}
        # Sessions are numbered 1, 2, 3 … in the order in which they are opened.
        self.opened_count = 0
        # The size of all results that sessions keep now.
        self.result_bytes = 0
        # The size of all results that sessions have kept since this replica started.
        self.remembered_bytes = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def __iter__(self) -> Iterator[int]:
        """Return the numbers of the open sessions, in the order in which they were opened."""
        return iter(self._sessions)

    def advance(self, timestamp: int) -> None:
        """Advance the log's clock."""
        self.clock = max(self.clock, timestamp)

    def expire(self, number: int, ends_at: int) -> None:
        """End a session that the leader has not heard of, unless an operation has moved its end since."""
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
        """End a session; nothing happens if it has ended."""
        session = self._sessions.pop(number, None)
        if session is not None:
            self.result_bytes -= session.result_bytes
            self._ended(number)

    def remember(self, number: int, first: int, bodies: Sequence[bytes | Raised | None]) -> None:
        """Keep the results of a session's operations until its client settles them; end sessions that keep too many.

        `number` is the session's, `first` the first operation's.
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
            # Of two that keep the same size, the older one ends.
            self.close(max(self._sessions, key=lambda other: self._sessions[other].result_bytes))

    def find(self, number: int) -> Session | None:
        """Return the session with this number, or None if it has ended."""
        return self._sessions.get(number)

    def clients(self, count: int) -> tuple[str, ...]:
        """Return the clients of the `count` sessions that were opened last, each client once."""
        return tuple({session.client: None for session in islice(reversed(self._sessions.values()), count)})

    def enter(self, operations: Operations, *, is_late: bool = False) -> Session | None:
        """Return the session of these operations, extended and with the settled results removed; None if it has ended.

        `is_late` is true if a deposed leader proposed the operations. The log's clock does not move then. The session's
        end moves by a millisecond all the same, because that voids an `ExpireSession` that was proposed before.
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
        """Remove settled results.

        The cost is limited by the number of results, however far ahead the client settles.
        """
        # The session's size is taken out of the total here, and its new size is added at the end.
        self.result_bytes -= session.result_bytes
        results = session.results
        if first_unanswered >= session.end_number:
            # All results, as for every client that waits for each result.
            results.clear()
            session.result_bytes = 0
        elif first_unanswered - session.first_unanswered <= len(results):
            # The settled numbers are fewer than the results, so those are visited; otherwise the results are.
            for number in range(session.first_unanswered, first_unanswered):
                if number in results:
                    session.result_bytes -= RESULT_BYTES + len(results.pop(number) or b"")
        else:
            session.results = {number: result for number, result in results.items() if number >= first_unanswered}
            session.result_bytes = _size_of(session.results.values())
        self.result_bytes += session.result_bytes
        session.first_unanswered = first_unanswered
        session.end_number = max(session.end_number, first_unanswered)
