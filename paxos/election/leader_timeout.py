"""The leader time-out: tells whether a leader is alive.

A heartbeat restarts a timer. Under load the leader's proposals and decisions are too many for that, so each only leaves a mark. When the
timer expires, it is extended to one time-out after the last mark. So a leader is missed one time-out after its last message of any kind.
"""

from redpaxos.paxos.context import CycleTime


class LeaderTimeout:
    """The time-out of one leader on one node. Times are milliseconds of the node's own clock."""

    def __init__(self, timeout_seconds: float, time: CycleTime) -> None:
        # No extension is longer than this. If the last message seems to be later, the clock jumped or the node stood still.
        self._timeout_seconds = timeout_seconds
        # The time from which the timer counts, and the time of the last message.
        self._started_at = 0
        self._heard_at = 0
        self._time = time
        # Whether the leader was heard since the timer started, apart from the heartbeat that started it.
        self.is_leader_heard = False

    def restart(self) -> None:
        """Note that a heartbeat has started the timer."""
        self._started_at, self.is_leader_heard = self._time.milliseconds, False

    def hear_leader(self) -> None:
        """Note a message of the leader that starts no timer."""
        self._heard_at, self.is_leader_heard = self._time.milliseconds, True

    def extend(self) -> float:
        """Return for how many seconds to restart the expired timer. It then ends one time-out after the leader's last message."""
        seconds = min(max(0, self._heard_at - self._started_at) / 1000, self._timeout_seconds)
        self._started_at, self.is_leader_heard = self._heard_at, False
        return seconds
