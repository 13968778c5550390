"""The results of `doctor`, for Redis and for other brokers."""

from typing import Literal, NamedTuple


class Finding(NamedTuple):
    """The result of one check. With "failed", a node would not work. With "warning", a node would still work."""

    check: str
    verdict: Literal["ok", "warning", "failed", "unknown"]
    text: str


def judge_round_trip(seconds: float, far_seconds: float) -> Finding:
    """Return the finding for a round trip, which is a warning above `far_seconds`."""
    text = f"{seconds * 1000:.1f} ms"
    if seconds > far_seconds:
        advice = "raise election_timeout_seconds, or run the nodes closer to the server"
        return Finding("round trip", "warning", f"{text}; {advice}")
    return Finding("round trip", "ok", text)
