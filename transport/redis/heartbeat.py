"""Decide when to send a heartbeat, give up a contact and reconnect. Times and random numbers are arguments.

A frozen server and a half-open connection look like silence. So a transport publishes a heartbeat to itself through the
server. Its echo proves that both directions work. A frozen server is noticed within BEAT_SECONDS + SILENCE_SECONDS and
two round trips. The echo also tells how far away the server is.
"""

import math
from random import SystemRandom
from typing import Final

SYSTEM_RANDOM: Final = SystemRandom()
"""Draws the lengths of pauses. The module `random` will not do, because the program around us may seed it or fork."""

BEAT_SECONDS = 0.5
SILENCE_SECONDS = 1.0
"""How long an echo may be missing while nothing at all arrives."""
LOST_ECHO_SECONDS = 5.0
"""How long an echo may be missing while other messages arrive: reading still works, but perhaps not writing."""
PAUSE_SECONDS = 2.0
"""If a heartbeat is sent this much too late, the process has stood still."""
SILENCE_AFTER_PAUSE_SECONDS = 0.3
"""After such a pause an echo gets less time: a gateway may have dropped the connection, and a caller waits already."""
RECENT_BEAT_COUNT = 20
"""The round trip is the shortest of so many heartbeats."""
ENOUGH_BEAT_COUNT = 6
"""Of fewer heartbeats, even the shortest round trip may be that of a busy moment."""


class HeartbeatTracker:
    """Track the heartbeats of one contact. At first it waits for the server to confirm the heartbeat channel."""

    def __init__(self, now: float, round_trip_seconds: float = 0.0) -> None:
        self._distance_seconds = 2 * round_trip_seconds  # A distant server's echo gets this much more time.
        self._unanswered_since: float | None = now  # Since when an answer is missing; None if none is.
        self._next_at = now  # The earliest time for the next heartbeat.
        self._active_at = now  # Nothing has arrived since then.
        self._silence_seconds = SILENCE_SECONDS

    def is_due(self, now: float) -> bool:
        """Return whether to send a heartbeat now; never while an echo is missing."""
        return self._unanswered_since is None and now >= self._next_at

    def sent(self, now: float) -> None:
        """Note that a heartbeat was published."""
        self._unanswered_since = now
        # A heartbeat that is far overdue shows that the process has stood still, and its echo gets less time.
        self._silence_seconds = SILENCE_AFTER_PAUSE_SECONDS if now > self._next_at + PAUSE_SECONDS else SILENCE_SECONDS
        self._next_at = now + BEAT_SECONDS

    def heard(self) -> None:
        """Note that the echo arrived."""
        self._unanswered_since = None

    def is_lost(self, now: float, idle: bool) -> bool:
        """Return whether to give up the contact; `idle` means that nothing has arrived since the last call."""
        if not idle:
            self._active_at = now
        return now >= self._lost_at()

    def seconds_to_next(self, now: float) -> float:
        """Return how long a read may block until a heartbeat is due or its echo is late."""
        if self._unanswered_since is None:
            return max(0.0, self._next_at - now)
        # While an echo is missing, look several times, so that is_lost() learns in time whether anything arrives.
        return max(0.0, min(self._lost_at() - now, SILENCE_SECONDS / 4))

    def _lost_at(self) -> float:
        """Return when the contact counts as lost, if no echo comes: after a silence, or after a longer limit anyway."""
        if self._unanswered_since is None:
            return math.inf
        silent_at = max(self._unanswered_since, self._active_at) + self._silence_seconds
        return min(silent_at, self._unanswered_since + LOST_ECHO_SECONDS) + self._distance_seconds


class RoundTrips:
    """Time the heartbeats of one contact.

    A busy thread sees an echo late and never early, so the shortest time counts.
    """

    def __init__(self) -> None:
        self._sent_at = -math.inf
        self._timed_since: float | None = None  # When the heartbeat was sent whose echo comes next; None if unknown.
        self._recent: tuple[float, ...] = ()  # Replaced, never changed, because any thread may read it.
        self._best = math.inf

    @property
    def recent_seconds(self) -> float | None:
        """The shortest of the last round trips; None before the first."""
        return min(self._recent, default=None)

    @property
    def best_seconds(self) -> float | None:
        """The shortest of all round trips, which no lasting load raises; None until there were enough."""
        return self._best if len(self._recent) >= ENOUGH_BEAT_COUNT else None

    def sending(self, now: float) -> None:
        """Note that a heartbeat is about to be published."""
        # Echoes are all alike. So a heartbeat is not timed while an earlier one is, or soon after another one, whose
        # echo could be taken for this one's.
        follows_closely = now < self._sent_at + BEAT_SECONDS / 2
        if self._timed_since is None and not follows_closely:
            self._timed_since = now
        self._sent_at = now

    def heard(self, now: float) -> None:
        """Note that an echo arrived."""
        if self._timed_since is None:
            return  # It is unknown which heartbeat this echo belongs to.
        seconds = now - self._timed_since
        self._timed_since = None
        self._best = min(self._best, seconds)
        self._recent = (*self._recent, seconds)[-RECENT_BEAT_COUNT:]


class Backoff:
    """Compute exponential back-off with jitter.

    The cap is below a second, because no node can decide anything meanwhile.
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
        """Begin again with the shortest delay, after a contact has carried messages."""
        self._ceiling_seconds = self.FIRST_SECONDS
