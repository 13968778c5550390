"""Share the due jobs among the schedulers, so that no two schedulers try to reserve the same runs.

A scheduler lists the due jobs: that list is its *backlog*. It then asks the cluster to *pick* the next few jobs that no
other scheduler has picked: these jobs are its *batch*. The scheduler reads the batch, reserves the runs, and drops its
picks. A pick only prevents wasted work. It is the reservation (reservations.py) that keeps a run from starting twice.
"""

import time
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import islice, takewhile

from redpaxos.apscheduler.timetable import Due, Stored, Timetable

_OFFER_COUNT = 200
"""A scheduler offers at most this many jobs of its backlog, and the cluster picks a batch among them."""
_REFUSED_SECONDS = 10.0
"""How long a scheduler skips a job after it has failed to reserve or start the job."""


class DueJobs:
    """The due jobs that one scheduler has listed but not yet tried, earliest first."""

    def __init__(self, timetable: Callable[[], Timetable]) -> None:
        self._timetable = timetable
        self.listed_at = datetime.now(UTC)
        # Whether another scheduler has picked a listed job. That job stays due if the other scheduler cannot start it.
        self.has_contention = False
        self._untried: deque[Due] = deque()
        self._picked: dict[Due, str] = {}  # The batch, with the key of each pick, or "" if it has none.
        # Waits until the jobs of the batch are read, and returns them. `list` is a placeholder for no jobs, until
        # start_picking() has made the first batch.
        self._await_read: Callable[[], list[Stored]] = list
        # The jobs that this scheduler could not start, each with a function that tells whether it can now.
        self._skipped: dict[Due, Callable[[], object]] = {}
        self._refused_until: dict[str, float] = {}  # By job id, in monotonic time.

    def __bool__(self) -> bool:
        return bool(self._untried or self._picked)

    def fill(self, now: datetime) -> None:
        """List the jobs that are due, and forget the earlier skip() and refuse() calls that no longer apply."""
        self._untried = deque(self._timetable().due(now))
        self.listed_at = now
        self.has_contention = False
        # A modified job has a different Due, so it is no longer skipped.
        self._skipped = {due: self._skipped[due] for due in self._untried if due in self._skipped}
        self._refused_until = {
            job_id: until for job_id, until in self._refused_until.items() if until > time.monotonic()
        }

    def batch(self, count: int) -> list[tuple[Due, Stored]]:
        """Return the jobs that this scheduler has picked. If it has picked none, pick up to `count` jobs first."""
        if not self._picked:
            finish_picking = self.start_picking(count)
            finish_picking()
        # Large jobs may not all fit in one response, so the result may be shorter than the batch.
        return list(zip(self._picked, self._await_read(), strict=False))

    def start_picking(self, count: int) -> Callable[[], None]:
        """Ask the cluster to pick up to `count` jobs, without waiting for the response.

        The returned function waits for the response, makes the picked jobs the current batch, and starts reading them.
        """
        while self._untried and not self._is_wanted(self._untried[0]):
            self._untried.popleft()
        # The cluster picks from a whole range of keys, so the offer has to end before the next unwanted job.
        offer = list(takewhile(self._is_wanted, islice(self._untried, _OFFER_COUNT)))
        await_picks = self._timetable().start_picking(offer, count)

        def finish() -> None:
            # `tried_count` counts the offered jobs that the cluster has picked or skipped.
            self._picked, tried_count = await_picks()
            if tried_count > len(self._picked):
                self.has_contention = True
            # The backlog may be empty by now, because a signal handler may have called shutdown() during the wait.
            for _ in range(min(tried_count, len(self._untried))):
                self._untried.popleft()
            self._await_read = self._timetable().start_reading([due.id for due in self._picked])

        return finish

    def put_back(self, tried_count: int) -> None:
        """Move the jobs of the batch back to the front of the backlog, except for the first `tried_count` jobs."""
        self._untried.extendleft(reversed(list(self._picked)[tried_count:]))

    def drop_picks(self) -> None:
        """Release the picks of the current batch, so that other schedulers can pick its jobs."""
        keys = [key for key in self._picked.values() if key]
        self._picked = {}
        if keys:
            self._timetable().drop_picks(keys)

    def clear(self) -> None:
        """Discard the listed jobs and release the current batch."""
        self._untried.clear()
        self.drop_picks()

    def skip(self, due: Due, can_start: Callable[[], object]) -> None:
        """Skip a job until `can_start` returns a true value or the job changes."""
        self._skipped[due] = can_start

    def refuse(self, job_id: str) -> None:
        """Skip a job for a few seconds, so that this scheduler does not retry a failing job in a tight loop."""
        self._refused_until[job_id] = time.monotonic() + _REFUSED_SECONDS

    def _is_wanted(self, due: Due) -> bool:
        """Return whether this scheduler should try the job. It should not while a refuse() or skip() applies."""
        if due.id in self._refused_until:
            return False
        can_start = self._skipped.get(due)
        return can_start is None or bool(can_start())
