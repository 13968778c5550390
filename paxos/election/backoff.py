"""How many election time-outs a candidate waits for answers, and a leader for echoes of its heartbeats.

A fixed wait would never elect a leader where networks or disks are slower than that wait. So each failed attempt to
lead doubles the wait, and answers that come quickly shorten it again.
"""

from redpaxos.paxos.settings import Settings

_MAX_TIMEOUTS = 64


class Backoff:
    """The waits of one candidate. An *attempt* is a pre-vote or a campaign."""

    def __init__(self, settings: Settings) -> None:
        # How many time-outs an attempt waits for answers.
        self._allowed_timeouts = 1
        # How many of those the present attempt has left.
        self.timeouts_left = 1
        # How many time-outs passed until a quorum had answered the last pre-vote.
        self.probe_timeouts = 0
        self.heartbeats_per_timeout = max(2, round(settings.election_timeout_seconds / settings.heartbeat_seconds))

    def begin_attempt(self) -> None:
        """Give a new attempt all the allowed time-outs."""
        self.timeouts_left = self._allowed_timeouts

    def double(self) -> None:
        """Let the next attempt wait twice as long, because this attempt has run out of time."""
        self._allowed_timeouts = min(2 * self._allowed_timeouts, _MAX_TIMEOUTS)

    def reset(self) -> None:
        """Let the next attempt wait only as long as the last pre-vote needed, because a leader was found."""
        self._allowed_timeouts = 1 + self.probe_timeouts

    def after_election(self) -> int:
        """Return how many time-outs a new leader waits for echoes: twice what its campaign took, and one more.

        Echoes take the same way as the answers to the election did, so a slow pre-vote multiplies that wait.
        """
        campaign_timeouts = self._allowed_timeouts - self.timeouts_left
        return (1 + 2 * campaign_timeouts) * (1 + self.probe_timeouts)

    def after_quorum(self, heartbeat_count: int) -> int:
        """Return how many time-outs a leader waits for echoes, if the last quorum took so many heartbeats to answer."""
        # The wait is one time-out, and one more for each half of a time-out that the quorum took.
        return 1 + 2 * heartbeat_count // (self.heartbeats_per_timeout + 1)
