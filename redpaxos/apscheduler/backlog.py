"""Share the due jobs among the schedulers, so that no two of them try to claim the same job.

A scheduler lists the due jobs, and asks the cluster to reserve the next few that no other scheduler has reserved. It reads and claims
those, and releases them again. A reservation only prevents wasted work: it is the claim that keeps a run from starting twice.
"""

import time
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import islice, takewhile

from redpaxos.apscheduler.timetable import Due, Stored, Timetable

_OFFER_COUNT = 200
"""The cluster chooses a batch among so many jobs of the backlog."""
_REFUSED_SECONDS = 10.0
"""How long a scheduler leaves a job to others after it has failed to claim or to start it."""


class Backlog:
    """The due jobs that one scheduler has listed and not tried yet, the earliest first."""

    def __init__(self, timetable: Callable[[], Timetable]) -> None:
        self._timetable = timetable
        self.listed_at = datetime.now(UTC)
        self.has_met_another = (
            False  # Whether another scheduler has reserved one of the listed jobs. It may leave that job unclaimed.
        )
        self._untried: deque[Due] = deque()
        self._reserved: dict[
            Due, str
        ] = {}  # The batch that this scheduler tries now or next, with the key of each reservation.
        self._await_read: Callable[[], list[Stored]] = list  # Returns the jobs of that batch.
        self._skipped: dict[
            Due, Callable[[], object]
        ] = {}  # Jobs that it could not start, each with a test of whether it can now.
        self._refused_until: dict[str, float] = {}  # By job id.

    def __bool__(self) -> bool:
        return bool(self._untried or self._reserved)

    def fill(self, now: datetime) -> None:
        """List the jobs that are due."""
        self._untried, self.listed_at, self.has_met_another = deque(self._timetable().due(now)), now, False
        self._skipped = {due: self._skipped[due] for due in self._untried if due in self._skipped}
        self._refused_until = {
            job_id: until for job_id, until in self._refused_until.items() if until > time.monotonic()
        }

    def batch(self, count: int) -> list[tuple[Due, Stored]]:
        """Return the jobs that are reserved for this scheduler. If there are none, reserve up to `count` first."""
        if not self._reserved:
            self.start_reserving(count)()
        return list(
            zip(self._reserved, self._await_read(), strict=False)
        )  # Of large jobs, one answer has only the first few.

    def start_reserving(self, count: int) -> Callable[[], None]:
        """Ask for up to `count` jobs. The returned function waits for the answer, makes them the batch, and begins to read them."""
        while self._untried and not self._is_wanted(self._untried[0]):
            self._untried.popleft()
        # The cluster reserves from a range of keys, so the offer has to end before the next job that this scheduler does not want.
        offer = list(takewhile(self._is_wanted, islice(self._untried, _OFFER_COUNT)))
        await_reserved = self._timetable().start_reserving(offer, count)

        def finish() -> None:
            self._reserved, tried_count = await_reserved()
            self.has_met_another |= tried_count > len(self._reserved)
            for _ in range(
                min(tried_count, len(self._untried))
            ):  # A signal handler may have called shutdown() meanwhile.
                self._untried.popleft()
            self._await_read = self._timetable().start_reading([due.id for due in self._reserved])

        return finish

    def put_back(self, tried_count: int) -> None:
        """Return the jobs of the batch to the backlog, except for the first `tried_count`."""
        self._untried.extendleft(reversed(list(self._reserved)[tried_count:]))

    def release(self) -> None:
        """Let other schedulers reserve the jobs of the batch."""
        keys, self._reserved = [key for key in self._reserved.values() if key], {}
        if keys:
            self._timetable().release(keys)

    def clear(self) -> None:
        """Release the batch, and forget the listed jobs."""
        self._untried.clear()
        self.release()

    def skip(self, due: Due, can_start: Callable[[], object]) -> None:
        """Leave a job to other schedulers until `can_start` returns something true, or the job changes."""
        self._skipped[due] = can_start

    def refuse(self, job_id: str) -> None:
        """Leave a job to other schedulers for some seconds."""
        self._refused_until[job_id] = time.monotonic() + _REFUSED_SECONDS

    def _is_wanted(self, due: Due) -> bool:
        return due.id not in self._refused_until and (due not in self._skipped or bool(self._skipped[due]()))
