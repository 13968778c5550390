"""Order the tasks that beat sends, so that no task blocks another.

Celery's own `tick()` does not ensure this: in version 5.5 it crashes beat if a timetable raises an error, and waits
forever behind an expired task.
"""

import heapq
from collections.abc import Callable
from datetime import datetime
from itertools import count
from typing import Any

from redpaxos.celery.failures import Failures
from redpaxos.celery.timetables import aware

_SHORTEST_SECONDS = 0.001
"""The minimum delay before an entry is checked again, so that send_next() cannot loop forever."""
_LONGEST_SECONDS = 300.0
"""Each timetable is checked at least this often, because its estimate may be wrong across a DST change."""
_FAILED_SECONDS = 10.0
"""The delay before checking a timetable again after it raised an error."""


class Agenda:
    """Tracks when to check each entry of a schedule.

    Among the entries that are due when the agenda is created, the least recently sent comes first.
    """

    def __init__(
        self, schedule: dict[Any, Any], is_due: Callable[[Any], Any], now: datetime, failures: Failures
    ) -> None:
        self._is_due = is_due
        self._failures = failures
        self._numbers = count()  # Names may be of any type, so the heap must not compare them.
        self._heap: list[tuple[float, int, Any]] = []  # For each entry: when to check it, a tiebreaker, and its name.
        begin = now.timestamp()
        for name, entry in schedule.items():
            is_due_now, seconds = self._ask(entry)
            if is_due_now:
                # Its last run time is in the past, so it is checked immediately, oldest first.
                self._push(name, min(begin, aware(entry.last_run_at).timestamp()))
            else:
                self._push(name, begin + seconds)

    def send_next(self, schedule: dict[Any, Any], now: datetime, send: Callable[[Any], None]) -> float:
        """Call `send` with one entry that is due, and return 0. If none is due, return how many seconds to pause."""
        begin = now.timestamp()
        while self._heap and self._heap[0][0] <= begin:
            name = heapq.heappop(self._heap)[-1]
            entry = schedule[name]
            is_due, seconds = self._ask(entry)
            if not is_due:
                self._push(name, begin + seconds)
                continue
            send(entry)
            # Beat replaces an entry that it has sent. An unsent entry is checked again immediately, and then returns
            # the time of its retry.
            was_sent = schedule[name] is not entry
            self._push(name, begin + seconds if was_sent else begin)
            return 0
        return self._heap[0][0] - begin if self._heap else _LONGEST_SECONDS

    def _ask(self, entry: Any) -> tuple[bool, float]:
        """Return whether the entry is due, and the number of seconds until the next check."""
        # These two values stay if the timetable raises an error.
        is_due = False
        seconds = _FAILED_SECONDS
        with self._failures.contain(entry.name, "is not sent, because its next run time cannot be computed"):
            answer, delay = self._is_due(entry)
            said_due = bool(answer)
            seconds = _LONGEST_SECONDS if delay is None else float(delay)
            is_due = said_due  # Set last, so that a result with an invalid delay sends nothing.
        return is_due, min(_LONGEST_SECONDS, max(_SHORTEST_SECONDS, seconds))

    def _push(self, name: Any, timestamp: float) -> None:
        heapq.heappush(self._heap, (timestamp, next(self._numbers), name))
