"""Decide when to send a heartbeat, drop a connection and reconnect. Callers pass in times and random numbers.

A frozen server and a half-open connection both look like silence. A transport therefore publishes a heartbeat to itself
through the server. Receiving it back, the *echo*, proves that both directions work. A frozen server is detected within
BEAT_SECONDS + SILENCE_SECONDS plus two round trips. The echo also measures the latency to the server.
"""

import math
from random import SystemRandom
from typing import Final

SYSTEM_RANDOM: Final = SystemRandom()
"""The source of jitter. The `random` module is unsuitable, because the host program may seed it or fork."""

BEAT_SECONDS = 0.5
SILENCE_SECONDS = 1.0
"""The heartbeat timeout while nothing at all arrives."""
LOST_ECHO_SECONDS = 5.0
"""The heartbeat timeout while other messages arrive: reading still works, but writing may not."""
PAUSE_SECONDS = 2.0
"""If a heartbeat is sent this late, the process must have been paused."""
SILENCE_AFTER_PAUSE_SECONDS = 0.3
"""The shorter timeout after such a pause: a gateway may have dropped the connection, and a caller is waiting."""
RECENT_BEAT_COUNT = 20
"""The recent round trip is the minimum over this many heartbeats."""
ENOUGH_BEAT_COUNT = 6
"""With fewer heartbeats than this, even the shortest round trip may reflect a busy moment."""


class HeartbeatTracker:
    """Tracks the heartbeats of one connection. It first waits for the server to confirm the heartbeat channel."""

    def __init__(
        self, now: float, round_trip_seconds: float = 0.0, *, timeouts: tuple[float, float] | None = None
    ) -> None:
        """`timeouts` replace SILENCE_SECONDS, also after a pause, and LOST_ECHO_SECONDS."""
        self._timeouts = timeouts
        self._distance_seconds = 2 * round_trip_seconds  # A distant server's echo gets this much more time.
        self._unanswered_since: float | None = now  # When the pending heartbeat was sent; None if there is none.
        self._next_at = now  # The earliest time for the next heartbeat.
        self._active_at = now  # Nothing has arrived since then.
        self._silence_seconds = SILENCE_SECONDS

    def is_due(self, now: float) -> bool:
        """Return whether to send a heartbeat now. A heartbeat is never due while another is in flight."""
        return self._unanswered_since is None and now >= self._next_at

    def sent(self, now: float) -> None:
        """Record that a heartbeat was published."""
        self._unanswered_since = now
        # A long-overdue heartbeat means that the process was paused, so it gets a shorter timeout.
        self._silence_seconds = SILENCE_AFTER_PAUSE_SECONDS if now > self._next_at + PAUSE_SECONDS else SILENCE_SECONDS
        self._next_at = now + BEAT_SECONDS

    def received(self) -> None:
        """Record that the heartbeat has returned."""
        self._unanswered_since = None

    def is_lost(self, now: float, idle: bool) -> bool:
        """Return whether the connection has timed out. `idle` means that nothing has arrived since the last call."""
        if not idle:
            self._active_at = now
        return now >= self._lost_at()

    def seconds_to_next(self, now: float) -> float:
        """Return how long a read may block until a heartbeat is due or times out."""
        if self._unanswered_since is None:
            return max(0.0, self._next_at - now)
        # While a heartbeat is in flight, wake several times, so that is_lost() sees in time whether anything arrives.
        return max(0.0, min(self._lost_at() - now, SILENCE_SECONDS / 4))

    def _lost_at(self) -> float:
        """Return when the pending heartbeat times out: after a period of silence, or at a longer hard limit."""
        if self._unanswered_since is None:
            return math.inf
        silence_seconds, lost_echo_seconds = self._timeouts or (self._silence_seconds, LOST_ECHO_SECONDS)
        silent_at = max(self._unanswered_since, self._active_at) + silence_seconds
        return min(silent_at, self._unanswered_since + lost_echo_seconds) + self._distance_seconds


class RoundTrips:
    """Measures the heartbeat round trips of one connection.

    A busy thread can overestimate a round trip but never underestimate it, so the minimum is used.
    """

    def __init__(self) -> None:
        self._sent_at = -math.inf
        self._timed_since: float | None = None  # When the timed heartbeat was sent; None if none is being timed.
        self._recent: tuple[float, ...] = ()  # Copy-on-write, because any thread may read it.
        self._best = math.inf

    @property
    def recent_seconds(self) -> float | None:
        """The minimum of the recent round trips; None before the first."""
        return min(self._recent, default=None)

    @property
    def best_seconds(self) -> float | None:
        """The minimum of all round trips, or None until there are enough samples. Sustained load cannot raise it."""
        return self._best if len(self._recent) >= ENOUGH_BEAT_COUNT else None

    def sending(self, now: float) -> None:
        """Record that a heartbeat is about to be published."""
        # Heartbeats are indistinguishable. One is therefore not timed while an earlier one is being timed, or soon
        # after another one, whose echo could be mistaken for its own.
        follows_closely = now < self._sent_at + BEAT_SECONDS / 2
        if self._timed_since is None and not follows_closely:
            self._timed_since = now
        self._sent_at = now

    def received(self, now: float) -> None:
        """Record that a heartbeat has returned."""
        if self._timed_since is None:
            return  # It is unknown which heartbeat this echo belongs to.
        seconds = now - self._timed_since
        self._timed_since = None
        self._best = min(self._best, seconds)
        self._recent = (*self._recent, seconds)[-RECENT_BEAT_COUNT:]


class Backoff:
    """Exponential backoff with jitter.

    The cap is below a second, because a node cannot decide anything while it is disconnected.
    """

    FIRST_SECONDS = 0.02
    CAP_SECONDS = 0.5

    def __init__(self) -> None:
        self._ceiling_seconds = self.FIRST_SECONDS

    def next_delay(self, chance: float) -> float:
        """Return the seconds to wait before the next attempt; `chance` is uniform in [0, 1)."""
        delay = self._ceiling_seconds * (0.5 + chance / 2)  # Between half of the ceiling and all of it.
        self._ceiling_seconds = min(self.CAP_SECONDS, self._ceiling_seconds * 2)
        return delay

    def reset(self) -> None:
        """Return to the shortest delay, after a connection has carried messages."""
        self._ceiling_seconds = self.FIRST_SECONDS
