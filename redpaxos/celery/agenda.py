"""Keep the order in which beat sends its tasks, so that no task holds up another.

Celery's own `tick()` does not: in version 5.5 it ends beat if a timetable raises an error, and waits for ever behind an
expired task.
"""

import heapq
from collections.abc import Callable
from datetime import datetime
from itertools import count
from typing import Any

from redpaxos.celery.failures import Failures
from redpaxos.celery.timetables import aware

_SHORTEST_SECONDS = 0.001
"""An entry is asked again only after some time, or send_next() could ask it for ever."""
_LONGEST_SECONDS = 300.0
"""The agenda asks each timetable at least this often, because an estimate may be wrong when summer time begins."""
_FAILED_SECONDS = 10.0
"""How soon the agenda asks a timetable again that has raised an error."""


class Agenda:
    """When to ask each entry of a schedule whether it is due.

    Of the entries that are due when the agenda is made, the entry that has not been sent for the longest time is first.
    """

    def __init__(
        self, schedule: dict[Any, Any], is_due: Callable[[Any], Any], now: datetime, failures: Failures
    ) -> None:
        self._is_due = is_due
        self._failures = failures
        self._numbers = count()  # Names may be of any type, so the heap must not compare them.
        self._heap: list[tuple[float, int, Any]] = []  # For each entry: when to ask it, a number, and its name.
        begin = now.timestamp()
        for name, entry in schedule.items():
            is_due_now, seconds = self._ask(entry)
            if is_due_now:
                # The time of its last run is in the past, so it is asked at once, and the oldest comes first.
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
            # Beat replaces an entry that it has sent. An entry that was not sent is asked again at once, and then
            # answers with the time of its retry.
            was_sent = schedule[name] is not entry
            self._push(name, begin + seconds if was_sent else begin)
            return 0
        return self._heap[0][0] - begin if self._heap else _LONGEST_SECONDS

    def _ask(self, entry: Any) -> tuple[bool, float]:
        """Return whether the entry is due, and after how many seconds to ask again."""
        # These two values stay if the timetable raises an error.
        is_due = False
        seconds = _FAILED_SECONDS
        with self._failures.contain(entry.name, "is not sent, because its next run time cannot be computed"):
            answer, delay = self._is_due(entry)
            said_due = bool(answer)
            seconds = _LONGEST_SECONDS if delay is None else float(delay)
            is_due = said_due  # Last, so that an answer with an unusable delay sends nothing.
        return is_due, min(_LONGEST_SECONDS, max(_SHORTEST_SECONDS, seconds))

    def _push(self, name: Any, timestamp: float) -> None:
        heapq.heappush(self._heap, (timestamp, next(self._numbers), name))
