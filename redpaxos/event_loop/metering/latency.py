"""Time a sample of the requests of one kind, so that the cost does not grow with the request rate."""

import time
from bisect import bisect_left

LATENCY_BUCKETS = (0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of the histogram's buckets, in seconds."""

SAMPLE_MILLISECONDS = 50
"""The shortest time between two samples."""

_PENDING_COUNT = 32
# Some requests never get a response from this node. Their samples are discarded after this time.
_EXPIRY_SECONDS = 30.0


class Latency[Key]:
    """A latency histogram, and the sampled requests that await their response."""

    def __init__(self) -> None:
        # A non-cumulative count for each bucket, plus one for slower requests.
        self.counts = [0] * (len(LATENCY_BUCKETS) + 1)
        self.sum_seconds = 0.0
        # The arrival time of each sampled request, by a key that its response shares.
        self.pending: dict[Key, float] = {}
        # When the next sample is due, by the event loop's clock.
        self.due_milliseconds = 0

    def start(self, key: Key, now_milliseconds: int, waited_seconds: float = 0.0) -> None:
        """Start timing a request, which has already spent `waited_seconds` in a queue."""
        self.due_milliseconds = now_milliseconds + SAMPLE_MILLISECONDS
        now = time.monotonic()
        self.pending = {other: began for other, began in self.pending.items() if now - began < _EXPIRY_SECONDS}
        if len(self.pending) < _PENDING_COUNT:
            self.pending.setdefault(key, now - waited_seconds)

    def finish(self, key: Key) -> None:
        """Record the latency of a request, if it was sampled."""
        began = self.pending.pop(key, None)
        if began is not None:
            seconds = time.monotonic() - began
            self.counts[bisect_left(LATENCY_BUCKETS, seconds)] += 1
            self.sum_seconds += seconds
