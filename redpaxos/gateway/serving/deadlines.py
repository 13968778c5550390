"""Count each request's deadline from its arrival, so that the commands of a pipeline share one deadline.

A connection's requests run in *steps*, each of which usually commits one transaction. go-redis has one timeout for all
replies of a pipeline, and resends the whole pipeline when that timeout expires. A new deadline for each step would
therefore let an outage apply the first writes twice.

The exception is a *long* pipeline, which has used most of its deadline while making steady progress. Its client needs a
longer timeout even without an outage, so each further step gets a whole deadline. Once any step has timed out, the
requests that arrived with it are *overdue*, and fail without waiting for the cluster.
"""

import math
import time
from collections import deque

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.gateway import limits
from redpaxos.gateway.commands import WRITES
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.lock_groups import LOCK_COMMANDS
from redpaxos.gateway.serving.unanswered import Unanswered

_LONG_SHARE = 2 / 3
"""A pipeline is long after it has made steady progress for this share of the deadline."""
_STEP_SHARE = 1 / 8
"""The time that a step takes beyond this share of the deadline counts as a stall, not as progress."""
_RESERVE_SHARE = 1 / 2
"""Rejecting many requests takes time, so a stall may not use this share of the deadline if the backlog is full."""
_MERGE_SECONDS = 0.01
"""Reads within this time count as one arrival, which bounds the number of arrivals."""
_OVERDUE_SECONDS = 2.0
"""How long further input may count as part of an overdue pipeline. A busy connection may never pause."""


class _Arrival(Struct):
    """The requests that a connection received together."""

    offset: int  # Where they start in the backlog.
    at: float  # Monotonic time, moved forward by the time that they have spent behind a waiting LOCK.
    stalled_seconds: float = 0.0
    overdue_at: float = math.inf


class Deadlines:
    """The deadlines of one connection's requests."""

    def __init__(self, backlog: Unanswered) -> None:
        self._backlog = backlog
        self._arrivals: deque[_Arrival] = deque()  # The first one belongs to the current step.
        self._step: Caller | None = None
        self._pipeline_seconds = 0.0
        self._was_paused = False  # Whether the gateway stopped reading during the latest arrival.
        self._has_unread = False  # Whether the socket probably holds more bytes.
        self._has_write = False  # Whether the current pipeline has a write, even one that is answered already.
        self._searched_until = 0  # The offset up to which the requests were searched for a write.

    # ---- arrivals ----------------------------------------------------------------------------------------------------

    def note_read(self, *, is_full: bool) -> None:
        """Record a read before its bytes join the backlog. `is_full` means that the read filled the receive buffer."""
        now = time.monotonic()
        self._was_paused = self._was_paused and self._continues_pipeline(now)
        self._has_unread = is_full
        is_merged = bool(self._arrivals) and now - self._arrivals[-1].at < _MERGE_SECONDS
        if not self._was_paused and not is_merged:
            self._arrivals.append(_Arrival(self._backlog.received, now))

    def note_idle(self, size_bytes: int) -> None:
        """Record that all earlier requests are answered, before a read of this size joins the backlog."""
        if self._has_write and self._backlog.is_separate(size_bytes) and not self._backlog.parser.has_begun:
            self._has_write = False

    def pipeline_may_write(self) -> bool:
        """Return whether resending the current pipeline could repeat a write. Call this before every step."""
        backlog = self._backlog
        if not self._has_write and self._searched_until < backlog.received:
            self._searched_until = backlog.received
            commands = {words[0] for words, _, _ in backlog.look_ahead()}
            if b"MULTI" in commands:
                commands.discard(b"EXEC")  # The queued commands show whether the transaction writes.
            is_incomplete = self._has_unread or backlog.is_cut
            self._has_write = is_incomplete or any(name in WRITES or name in LOCK_COMMANDS for name in commands)
        return self._has_write

    def note_pause(self) -> None:
        """Record that the gateway has stopped reading, so that the next bytes were sent earlier than they are read."""
        self._was_paused = True
        self._has_unread = True

    def _continues_pipeline(self, now: float) -> bool:
        if now > self._arrivals[-1].overdue_at + _OVERDUE_SECONDS:
            return False
        return self._backlog.has_read_recently and (self._has_unread or self._backlog.parser.has_begun)

    # ---- steps -------------------------------------------------------------------------------------------------------

    def begin(self, caller: Caller, pipeline_seconds: float) -> Caller:
        """Start a step for the backlog's next request, which is due `pipeline_seconds` after its arrival.

        Return the caller, with its deadline shortened if necessary.
        """
        self._pipeline_seconds = pipeline_seconds
        while len(self._arrivals) > 1 and self._arrivals[1].offset < self._backlog.next_end:
            self._arrivals.popleft()
        return self._start_step(caller)

    def resume(self, caller: Caller) -> Caller:
        """End the current step, and start another for the rest of the same group of requests."""
        self.end()
        return self._start_step(caller.with_new_deadline())

    def exclude_wait(self, most_seconds: float) -> None:
        """Exclude the current step's time from all deadlines, up to the time that its LOCK was allowed to wait."""
        assert self._step is not None
        began_at = self._step.began_at
        seconds = min(time.monotonic() - began_at, most_seconds)
        for arrival in self._arrivals:
            arrival.at = max(arrival.at, min(arrival.at, began_at) + seconds)
        self._step = replace(self._step, began_at=began_at + seconds)

    def end(self) -> None:
        """End the current step, and record whether it has stalled or timed out."""
        step = self._step
        assert step is not None
        now = time.monotonic()
        usual_seconds = _STEP_SHARE * self._pipeline_seconds
        has_timed_out = now + step.write_seconds >= step.deadline
        is_slow = now - step.began_at > usual_seconds
        is_first_timeout = has_timed_out and self._arrivals[0].overdue_at > now
        if not is_slow and not is_first_timeout:
            return
        # The requests that arrived with the step's own are overdue, and so are those that have no time left.
        overdue_until = max(self._arrivals[0].at, now - step.answer_seconds) + step.write_seconds
        for arrival in self._arrivals:
            arrival.stalled_seconds += max(0.0, now - max(step.began_at, arrival.at) - usual_seconds)
            if has_timed_out and arrival.at <= overdue_until:
                arrival.overdue_at = min(arrival.overdue_at, now)

    def _start_step(self, caller: Caller) -> Caller:
        self._step = replace(caller, spent_seconds=self._spent_seconds(caller))
        return self._step

    def _spent_seconds(self, caller: Caller) -> float:
        """Return how much of its deadline the current request has used before this step."""
        if caller.gone.done():
            return 0.0  # No client waits for the replies, and the lock releases must still run.
        arrival = self._arrivals[0]
        if arrival.overdue_at <= caller.began_at:
            return caller.answer_seconds
        waited_seconds = caller.began_at - arrival.at
        if waited_seconds - arrival.stalled_seconds > _LONG_SHARE * self._pipeline_seconds:
            return 0.0
        return max(0.0, caller.answer_seconds - self._without_reserve(self._pipeline_seconds - waited_seconds))

    def _without_reserve(self, left_seconds: float) -> float:
        """Subtract the time for rejecting the backlog, but leave enough for a pipeline that makes steady progress."""
        fullness = 1.0 if self._has_unread else min(1.0, len(self._backlog.parser.buffer) / limits.READ_AHEAD_BYTES)
        reserve_seconds = fullness * _RESERVE_SHARE * self._pipeline_seconds
        least_seconds = min(left_seconds, (1 - _LONG_SHARE) * self._pipeline_seconds)
        return max(least_seconds, left_seconds - reserve_seconds)
