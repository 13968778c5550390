"""Limit the rate of calls during an outage, and divide the time between late calls and others. This performs no I/O.

A call is *late* if it is a retry, or if its stream catches up. It starts in its turn, or if no other call can start.
"""

import math

from redpaxos.consumers.backlog import Call

_OUTAGE_COUNT = 100  # After this many failures in a row, calls start at intervals.
_OUTAGE_GAP_SECONDS = 0.02
_PARKED_GAP_SECONDS = 0.05  # For each failed retry of a parked entry.
_OTHERS_FACTOR = 4  # While other calls wait, they get this many times as long as the late ones.


class Pace:
    """The earliest times for the next calls. One success ends the limits of an outage."""

    def __init__(self, concurrency: int) -> None:
        self.failure_count = 0  # Since the last success.
        self.call_at = 0.0  # For any call.
        self.parked_at = 0.0  # For the next parked entries to be read.
        self._late_at = 0.0  # For a late call, while others wait.
        self._concurrency = concurrency
        self._late_count = 0  # The late calls that run.
        self._was_late = False  # Whether the last call that has started is late.

    def next_time(self, now: float) -> float:
        """Return when the next limit ends, or infinity."""
        return min([each for each in (self.call_at, self.parked_at) if each > now], default=math.inf)

    def favors_late(self, now: float) -> bool:
        """Return whether a late call goes before the others. Slow retries must not take all callers."""
        return not self._was_late and now >= self._late_at and 2 * self._late_count < self._concurrency

    def note_start(self, call: Call, now: float) -> None:
        """Note the start of a call."""
        self._was_late = call.is_late
        if call.is_late:
            self._late_count += 1
            self._late_at = 0.0  # An idle worker saves up no time for later calls.
        if self.failure_count >= _OUTAGE_COUNT:
            self.call_at = now + _OUTAGE_GAP_SECONDS

    def note_late_end(self, call: Call, now: float) -> None:
        """Note that a late call no longer runs."""
        self._late_count -= 1
        seconds = max(0.0, now - call.started_at)
        self._late_at = max(self._late_at, now) + _OTHERS_FACTOR * seconds / self._concurrency

    def note_success(self) -> None:
        """Note a successful call."""
        self.failure_count = 0
        self.call_at = 0.0

    def note_failure(self, now: float, *, is_instruction: bool, is_parked: bool) -> None:
        """Note a failed call for one entry. Retry and GiveUp neither show an outage nor end one."""
        if is_instruction:
            self.call_at = 0.0
        else:
            self.failure_count += 1
        if is_parked:
            self.parked_at = max(self.parked_at, now) + _PARKED_GAP_SECONDS
