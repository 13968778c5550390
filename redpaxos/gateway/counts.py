"""The gateway's counters. serving/monitoring.py exports them as metrics."""

from bisect import bisect_left
from dataclasses import dataclass, field

OUTCOMES = ("done", "rejected", "not_done", "unknown")
CUT_REASONS = ("too_many", "no_login", "protocol", "slow_reader", "user_changed", "messages_lost")
"""The reasons for which the gateway closes a connection."""
DURATION_BUCKETS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 4.0)


@dataclass
class GatewayCounts:
    """The counters since the gateway started."""

    outcomes: dict[str, int] = field(default_factory=lambda: dict.fromkeys(OUTCOMES, 0))
    cuts: dict[str, int] = field(default_factory=lambda: dict.fromkeys(CUT_REASONS, 0))
    # The number of commands in each bucket, followed by an overflow bucket.
    durations: list[int] = field(default_factory=lambda: [0] * (len(DURATION_BUCKETS) + 1))
    duration_sum_seconds: float = 0.0
    wrong_guesses: int = 0
    calculator_restarts: int = 0
    failed_logins: int = 0

    def record_duration(self, seconds: float) -> None:
        """Record a command's duration in the histogram."""
        self.durations[bisect_left(DURATION_BUCKETS, seconds)] += 1
        self.duration_sum_seconds += seconds
