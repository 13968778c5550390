"""Session leases: the leader remembers which sessions are alive, so that keep-alives need not go through the log.

The leases are in memory only. The leader acknowledges a keep-alive once a quorum has confirmed that no
other node leads. If a session has no logged operation and no keep-alive for its whole timeout, the leader proposes to
expire it (`ExpireSession`).

A new leader treats all sessions as renewed when its term begins. So a session lasts its full timeout from the client's
last confirmed keep-alive, even if the leader changes (docs/internals/protocol.md#sessions). Gray and Cheriton, "Leases:
an efficient fault-tolerant mechanism for distributed file cache consistency" (1989).

A session's `ends_at` is its expiry on the log clock, and is changed only through the log (sessions.py).
"""

import heapq

from redpaxos.protocol.values import ExpireSession
from redpaxos.replica.execution.sessions import Sessions

_CHECK_COUNT = 1000
"""At most this many sessions are checked in one cycle, so that 100,000 sessions do not delay other messages."""


class SessionLeases:
    """The leases of one term of leadership. Times are milliseconds of this node's monotonic clock."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        # The time of the first check; -1 before it.
        self._started_at = -1
        # When each session was last renewed without a write.
        self._renewed_at: dict[int, int] = {}
        # The sessions that were renewed since the last check.
        self._just_renewed: set[int] = set()
        # The sessions whose expiry has been proposed, each with its `ends_at` at that time. An operation that is
        # executed first invalidates the proposal.
        self._expired: dict[int, int] = {}
        # A heap of (next check time, session number). Initially, all sessions are due.
        self._next_checks = [(0, number) for number in sessions]
        # Sessions with a higher number were opened since the last check.
        self._known_count = sessions.opened_count

    def renew(self, number: int) -> bool:
        """Renew a session's lease. Return False if the session has ended, or if its expiry may already be logged."""
        session = self._sessions.find(number)
        # A proposed expiry remains valid until an operation moves `ends_at`.
        if session is None or self._expired.get(number) == session.ends_at:
            return False
        self._just_renewed.add(number)
        return True

    def has_work(self, now: int) -> bool:
        """Return whether find_expired() has anything to do. Usually it does not."""
        if self._just_renewed or self._known_count < self._sessions.opened_count:
            return True
        if self._next_checks:
            return self._next_checks[0][0] <= now
        # Without sessions only the first call has work: it records the start of the term.
        return self._started_at < 0

    def find_expired(self, now: int, clock: int) -> list[ExpireSession]:
        """Return the sessions to expire. `now` is this node's clock, and `clock` is the log clock.

        First record the renewals and new sessions since the last call, and then check the sessions that are due.
        """
        if self._started_at < 0:
            self._started_at = now
        self._renewed_at.update(dict.fromkeys(self._just_renewed, now))
        self._just_renewed.clear()
        for number in range(self._known_count + 1, self._sessions.opened_count + 1):
            heapq.heappush(self._next_checks, (now, number))
        self._known_count = self._sessions.opened_count
        expired: list[ExpireSession] = []
        for _ in range(_CHECK_COUNT):
            if not self._next_checks or self._next_checks[0][0] > now:
                break
            number = heapq.heappop(self._next_checks)[1]
            session = self._sessions.find(number)
            if session is None:
                self._renewed_at.pop(number, None)
                self._expired.pop(number, None)
                continue
            renewed_at = self._renewed_at.get(number, self._started_at)
            # A session expires only when both its lease and its log clock deadline have passed.
            left = max(renewed_at + session.expiry_milliseconds - now, session.ends_at - clock)
            if left <= 0:
                expired.append(ExpireSession(number, session.ends_at))
                self._expired[number] = session.ends_at
                # Check the session again later, because an operation may still invalidate the proposal.
                left = session.expiry_milliseconds
            heapq.heappush(self._next_checks, (now + left, number))
        return expired
