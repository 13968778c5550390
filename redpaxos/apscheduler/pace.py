"""Decide how many jobs a scheduler reserves in one batch.

A reserved run is lost if its host dies, so a scheduler reserves only what its executors will start soon. However, each
batch costs a round trip to the cluster. While jobs finish quickly, a scheduler therefore reserves more jobs than it has
free workers.
"""

import time
from collections import Counter
from collections.abc import Iterable

from apscheduler.job import Job

from redpaxos.apscheduler.host import SchedulerHost
from redpaxos.apscheduler.timetable import BATCH_COUNT

_QUICK_SECONDS = 0.2
"""A job counts as quick if it finishes within this time after its reservation."""
_EXTRA_COUNT = 2
"""For each quick job in the last batch, the next batch may exceed the free workers by this many jobs."""


class Pace:
    """Sizes a scheduler's next batch from the outcome of its last batch."""

    def __init__(self, host: SchedulerHost) -> None:
        self._host = host
        self._largest_count = BATCH_COUNT  # Shrinks after a batch has failed, and grows again with each success.
        self._last_batch: Counter[str] = Counter()  # The number of jobs, by executor name.
        self.reserved_at = 0.0  # When the cluster confirmed the last batch.

    @property
    def is_last_batch_recent(self) -> bool:
        """Whether the last batch was reserved so recently that a job that has already finished counts as quick."""
        return time.time() - self.reserved_at < _QUICK_SECONDS

    def batch_count(self, free_count: float) -> int:
        """Return how many jobs to pick for the next batch, if the executors have `free_count` free workers."""
        extra_count = _EXTRA_COUNT * self._last_batch.total() if self.is_last_batch_recent else 0
        return int(min(self._largest_count, free_count + extra_count))

    def has_capacity(self, job: Job, ahead_count: int) -> bool:
        """Return whether the job's executor would start the job soon, after `ahead_count` jobs of the same batch."""
        if ahead_count == 0:
            return True  # The caller has found a free worker for the first job.
        quick_count = 0
        if self.is_last_batch_recent:
            # The jobs of the last batch that this executor has finished already.
            quick_count = max(0, self._last_batch[job.executor] - self._host.unfinished_count(job))
        return ahead_count < self._host.free_workers(job) + _EXTRA_COUNT * quick_count

    def record_success(self, jobs: Iterable[Job]) -> None:
        """Record that the cluster has reserved these jobs as one batch, and raise the batch size limit."""
        self.reserved_at = time.time()
        self._largest_count = min(BATCH_COUNT, self._largest_count * 2)
        self._last_batch = Counter(job.executor for job in jobs)

    def record_failure(self, job_count: int) -> None:
        """Limit the next batch to half the size of the failed one.

        One frequently edited job fails every batch that contains it. With smaller batches, it holds up fewer jobs.
        """
        self._largest_count = max(1, job_count // 2)
