"""How many election timeouts a candidate waits for replies, and a leader for heartbeat responses.

With a fixed wait, no leader would ever be elected if the network or the disks were slower than that wait. So each
failed attempt doubles the wait, and fast replies shorten it again.
"""

from redpaxos.protocol.settings import Settings

_MAX_TIMEOUTS = 64


class Backoff:
    """The backoff state of one candidate. An *attempt* is a pre-vote or a campaign."""

    def __init__(self, settings: Settings) -> None:
        # How many timeouts an attempt waits for replies.
        self._allowed_timeouts = 1
        # How many of those remain for the current attempt.
        self.timeouts_left = 1
        # How many timeouts passed before a quorum replied to the last pre-vote.
        self.probe_timeouts = 0
        self.heartbeats_per_timeout = max(2, round(settings.election_timeout_seconds / settings.heartbeat_seconds))

    def begin_attempt(self) -> None:
        """Start a new attempt with the full number of allowed timeouts."""
        self.timeouts_left = self._allowed_timeouts

    def double(self) -> None:
        """Double the wait for the next attempt, because the current one timed out."""
        self._allowed_timeouts = min(2 * self._allowed_timeouts, _MAX_TIMEOUTS)

    def reset(self) -> None:
        """Reset the wait to what the last pre-vote needed, because a leader was found."""
        self._allowed_timeouts = 1 + self.probe_timeouts

    def after_election(self) -> int:
        """Return how many timeouts a new leader waits for heartbeat responses.

        The wait is twice the number of timeouts that the campaign took, plus one. A slow pre-vote multiplies the wait,
        because heartbeat responses take the same route as the election's replies.
        """
        campaign_timeouts = self._allowed_timeouts - self.timeouts_left
        return (1 + 2 * campaign_timeouts) * (1 + self.probe_timeouts)

    def after_quorum(self, heartbeat_count: int) -> int:
        """Return how many timeouts a leader waits, given that the last quorum took `heartbeat_count` heartbeats."""
        # The wait is one timeout, plus one for each half timeout that the quorum took.
        return 1 + 2 * heartbeat_count // (self.heartbeats_per_timeout + 1)
