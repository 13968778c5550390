"""Time out the operations of a session.

All operations share one timer, so an operation that finishes in time does not pay for a timer.
"""

from collections.abc import Callable
from math import inf

from redpaxos.rpc.loop import Loop, Timer, cancel_timer
from redpaxos.rpc.sessions.unfinished import PendingOperation, SessionBacklog

_PAUSE_PER_OPERATION_SECONDS = 2e-6
"""A check scans all operations. The minimum interval between checks grows with their number, to keep checks cheap."""


class DeadlineTimer:
    """Calls `give_up` for each operation in the `backlog` whose deadline has passed."""

    def __init__(self, loop: Loop, backlog: SessionBacklog, give_up: Callable[[PendingOperation], object]) -> None:
        self.next_check_at = inf
        self._loop = loop
        self._backlog = backlog
        self._give_up = give_up
        self._timer: Timer | None = None

    def check_at(self, due: float) -> None:
        """Move the next check to this time. Infinity means no check."""
        cancel_timer(self._timer)
        self.next_check_at = due
        self._timer = self._loop.at(due, self._give_up_overdue) if due < inf else None

    def stop(self) -> None:
        """Cancel the timer."""
        cancel_timer(self._timer)

    def _give_up_overdue(self) -> None:
        """Time out the operations whose deadline has passed, and set the timer for the next deadline."""
        now = self._loop.now
        operations = self._backlog.operations()
        for pending in operations:
            if pending.deadline <= now:
                self._give_up(pending)
        next_deadline = min((pending.deadline for pending in operations if pending.deadline > now), default=inf)
        self.check_at(max(next_deadline, now + _PAUSE_PER_OPERATION_SECONDS * len(operations)))
