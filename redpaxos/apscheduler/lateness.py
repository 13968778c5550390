"""Keep APScheduler from dropping a run that is late only because it has waited for the store.

APScheduler drops a run that starts later than the job's `misfire_grace_time`. In a burst of jobs, most runs wait longer
than that for a scheduler. Each scheduler therefore tracks how long it has been polling continuously, and extends a
run's grace time by as long as the run has waited during that period. Time during which no scheduler was polling still
makes a run late, as it does with any store.

A reserved job's `set_at` is the time at which a program scheduled the job's first due run.
"""

import time

from redpaxos.apscheduler.host import ReservedJob, is_coroutine

_LONGEST_CALL_SECONDS = 30.0
"""A call that takes longer than this means that the process was frozen."""


class Streak:
    """A series of calls with no gap longer than `gap_seconds`."""

    def __init__(self, gap_seconds: float) -> None:
        self._gap_seconds = gap_seconds
        self.since = 0.0  # When the current series began.
        self._began = 0.0  # When the latest call began.
        self._ended = 0.0  # When a call last ended.

    def begin(self) -> None:
        """Record the start of a call. After a gap, this starts a new series."""
        self._began = time.time()
        if self._began - self._ended > self._gap_seconds:
            self.since = self._began

    def end(self) -> None:
        """Record the end of a call. A call during which the process was frozen counts as a gap."""
        self._ended = time.time()
        if self._ended - self._began > _LONGEST_CALL_SECONDS:
            self.since = self._ended


def is_missed(job: ReservedJob, polling_since: float) -> bool:
    """Return whether the grace time of the job's first run expired before the run started waiting for the store."""
    grace = job.misfire_grace_time
    return grace is not None and job.run_times[0].timestamp() + grace < _waiting_since(job, polling_since)


def extend_grace_time(job: ReservedJob, polling_since: float) -> None:
    """Extend the job's grace time by as long as the job has waited for the store.

    This changes only the executor's copy of the job, not the stored job.
    """
    if is_coroutine(job) and not is_missed(job, polling_since):
        # No grace time would be enough, because the store may block the event loop again before the task begins.
        job.misfire_grace_time = None
    elif job.misfire_grace_time is not None:
        job.misfire_grace_time += max(0.0, time.time() - _waiting_since(job, polling_since))


def _waiting_since(job: ReservedJob, polling_since: float) -> float:
    """Return when the job's first run started waiting for the store.

    From that time on, the run was stored, it was due, and a scheduler was polling.
    """
    return max(job.set_at, job.run_times[0].timestamp(), polling_since)
