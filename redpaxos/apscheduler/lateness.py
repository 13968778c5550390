"""Keep APScheduler from dropping a run that is late only because it has waited for the store.

APScheduler drops a run that starts later than the job's `misfire_grace_time`. In a burst of jobs, most runs wait longer
than that for a scheduler. Each scheduler therefore tracks how long it has been polling continuously, and extends a
run's grace time by as long as the run has waited during that period. Time during which no scheduler was polling still
makes a run late, as it does with any store.

An outage of the cluster counts against a grace time that the program has chosen. It does not count against the default
of one second, or every outage would lose the runs that become due in it.

A reserved job's `set_at` is the time at which a program scheduled the job's first due run.
"""

import math
import time

from redpaxos.apscheduler.host import ReservedJob, is_coroutine

_LONGEST_CALL_SECONDS = 30.0
"""A call that takes longer than this means that the process was frozen."""
_DEFAULT_GRACE_SECONDS = 1
"""APScheduler's default `misfire_grace_time`."""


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


class Outage:
    """The latest period in which the cluster did not answer this scheduler."""

    def __init__(self) -> None:
        self._began = math.inf
        self._ended = -math.inf  # It is infinite while the outage lasts.

    def note_failure(self, waiting_since: float) -> None:
        """Record that a call has got no answer. A scheduler that has waited since the last outage extends that one."""
        if waiting_since > self._ended:
            self._began = waiting_since
        self._ended = math.inf

    def note_answer(self) -> None:
        """Record that the cluster answers."""
        if self._ended == math.inf:
            self._ended = time.time()

    def extended(self, job: ReservedJob, polling_since: float) -> float:
        """Return the start of the polling period, which includes the outage if the job has the default grace time."""
        is_excused = job.misfire_grace_time == _DEFAULT_GRACE_SECONDS and job.run_times[0].timestamp() <= self._ended
        return min(polling_since, self._began) if is_excused else polling_since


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
