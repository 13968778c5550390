"""Continuously checks all rows of a store, so that damage is found while other nodes still have good copies.

A pass begins twice per `scrub_seconds`, and is paced to finish before the next. So every row is checked within that
time.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.messages.local import DamageFound
from redpaxos.protocol.store.reader import StoreReader

SCRUB = "scrub"
"""The name of the timer for the next step."""

# A step takes about a millisecond, during which the event loop handles no message.
STEP_BYTES = 64 * 1024
_SHORTEST_PAUSE_SECONDS = 0.002
# A small store is checked sooner than it has to be.
_LONGEST_PAUSE_SECONDS = 0.25
_FIRST_PAUSE_SECONDS = 1.0


class Scrubber:
    """Paces the background check of one store."""

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._store_reader = store_reader
        self._time = context.time
        self._period_seconds = context.settings.scrub_seconds
        # When the current pass began, and how much it has checked. None between two passes.
        self._began_seconds: float | None = None
        self._checked_bytes = 0
        # When the last pass ended, or the event loop started if none has.
        self._ended_seconds = self._now_seconds()
        self._has_completed = False

    def begin(self) -> Effects:
        """Start the timer for the first step, unless the check is turned off."""
        return _step_after(min(_FIRST_PAUSE_SECONDS, self._period_seconds / 2)) if self._period_seconds else NOTHING

    def step(self) -> Effects:
        """Check the next rows, report those that are damaged, and start the timer for the next step."""
        now = self._now_seconds()
        if self._began_seconds is None:
            self._began_seconds = now
            self._checked_bytes = 0
        step = self._store_reader.check_next(STEP_BYTES)
        self._checked_bytes += step.checked_bytes
        seconds_left = self._began_seconds + self._period_seconds / 2 - now
        if step.is_complete:
            self._began_seconds = None
            self._ended_seconds = now
            self._has_completed = True
            pause_seconds = seconds_left
        else:
            # A large row makes a step longer than requested, so the pause is longer too.
            bytes_left = max(self._store_reader.size_bytes() - self._checked_bytes, 0)
            share = step.checked_bytes / (bytes_left + step.checked_bytes + STEP_BYTES)
            pause_seconds = min(seconds_left * share, _LONGEST_PAUSE_SECONDS)
        found = Effects(send_local=tuple(map(DamageFound, step.damaged)))
        return found + _step_after(max(pause_seconds, _SHORTEST_PAUSE_SECONDS))

    @property
    def is_between_passes(self) -> bool:
        """Whether the next step begins a pass."""
        return self._began_seconds is None

    @property
    def age_seconds(self) -> float | None:
        """How long ago the last complete pass ended; None before the first."""
        return self._now_seconds() - self._ended_seconds if self._has_completed else None

    @property
    def is_overdue(self) -> bool:
        """Whether no pass has ended within `scrub_seconds`."""
        return 0 < self._period_seconds < self._now_seconds() - self._ended_seconds

    def _now_seconds(self) -> float:
        return self._time.milliseconds / 1000


def _step_after(seconds: float) -> Effects:
    return Effects(timers=(StartTimer(SCRUB, seconds),))
