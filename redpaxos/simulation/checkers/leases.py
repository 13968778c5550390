"""Check the invariant "leases": sessions and keys with a TTL never expire early."""

from collections.abc import Callable

from redpaxos.protocol.messages.wire import Call, Result
from redpaxos.protocol.values import Operations
from redpaxos.simulation.checkers.reference_replica import (
    ReferenceReplica,
)

_TICK_SECONDS = 0.001
"""The resolution of a node's clock. A session may expire early by this amount."""


class LeaseChecker:
    """Checks that a session, or a key with a TTL, lasts as long as its client was promised."""

    def __init__(self, reference: ReferenceReplica, now: Callable[[], float], shortest_second: float) -> None:
        """Start without any sessions.

        `shortest_second` is the virtual duration of one second on the fastest clock, or 0 if clocks can jump.
        """
        self._reference = reference
        self._now = now
        self._shortest_second = shortest_second
        # When each operation was first sent, by session and number.
        self._sent_at: dict[tuple[int, int], float] = {}
        # When each command was first sent.
        self._command_sent_at: dict[bytes, float] = {}
        # The earliest time at which each session may expire.
        self._valid_until: dict[int, float] = {}
        # When each expired session ended.
        self._expired_at: dict[int, float] = {}

    def note_call(self, call: Call) -> None:
        """Record a call that a client is about to send."""
        for action in call.actions:
            if isinstance(action, Operations):
                for number, command in enumerate(action.bodies, action.number):
                    self._command_sent_at.setdefault(command, self._now())
                    self._sent_at.setdefault((action.session, number), self._now())

    def check_alive(self, result: Result) -> str:
        """Check a result that reports the session as alive. Return an error message, or an empty string."""
        session = result.session
        numbers = range(result.number, result.number + len(result.bodies))
        sent_at = max((self._sent_at.get((session, number), -1.0) for number in numbers), default=-1.0)
        # -1.0 stands for an operation that was never sent.
        if sent_at < 0:
            return f"session {session} is reported alive, but its client sent no such operation"
        # The session must last its full duration from when the client first sent the latest of these operations, even
        # on the fastest clock.
        valid_until = sent_at + (self._reference.expiry_seconds[session] - _TICK_SECONDS) * self._shortest_second
        self._valid_until[session] = max(valid_until, self._valid_until.get(session, 0.0))
        # A session that has not expired passes here; check_expired() checks it when it does.
        expired_at = self._expired_at.get(session, valid_until)
        if expired_at < valid_until:
            return f"session {session} is reported alive until {valid_until:.4f}, but expired at {expired_at:.4f}"
        return ""

    def check_expired(self) -> str:
        """Check the keys and sessions that have just expired. Return an error message, or an empty string.

        This consumes the reference replica's lists of expired keys and sessions.
        """
        while self._reference.ephemeral.expired:
            write = self._reference.ephemeral.expired.pop()
            seconds = self._now() - self._command_sent_at[write.command]
            if seconds < write.ttl * self._shortest_second:
                return (
                    f"the key of revision {write.revision} had a TTL of {write.ttl} s, "
                    f"but expired after {seconds:.4f} s"
                )
        expired = self._reference.expired
        self._reference.expired = []
        self._expired_at.update(dict.fromkeys(expired, self._now()))
        for session in expired:
            if self._now() < self._valid_until.get(session, 0.0):
                return f"session {session} was reported alive until {self._valid_until[session]:.4f}, but has expired"
        return ""
