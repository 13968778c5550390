"""The job store that APScheduler calls. It hands each run of a job to one of several schedulers."""

import re
import reprlib
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any

from apscheduler.job import Job
from apscheduler.jobstores.base import BaseJobStore, ConflictingIdError, JobLookupError

from redpaxos.apscheduler.claims import Claims
from redpaxos.apscheduler.edits import has_same_schedule, with_stored_schedule, without_claimed_runs
from redpaxos.apscheduler.host import ClaimedJob, SchedulerHost
from redpaxos.apscheduler.lateness import Streak
from redpaxos.apscheduler.timetable import Stored, Timetable
from redpaxos.client.shared import Cluster, checked_cluster
from redpaxos.errors import RejectedError
from redpaxos.once.decorator import client_for_jobs

_BREAK_SECONDS = 0.1
"""If a call follows the previous one within this time, the program has probably been waiting for the store."""
_TRIGGER_AGE_SECONDS = 2.0
"""The scheduler's add_job() makes a trigger at most this long before it calls the store."""


class JobStore(BaseJobStore):  # type: ignore[misc] # APScheduler has no types.
    """A job store that any number of schedulers share. Each run of a job is started by at most one of them::

        scheduler = BackgroundScheduler(jobstores={"default": JobStore(cluster)})
        scheduler.add_job("shop:send_invoices", "cron", hour=12, id="invoices", replace_existing=True)
        scheduler.start()

    - `cluster` is a client, or a function that connects, which each process calls once. By default that is `redpaxos.connect`.
    - Stores with the same `name` have the same jobs.
    """

    def __init__(self, cluster: Cluster = None, *, name: str = "default") -> None:
        if not re.fullmatch(r"[^/]+", name):
            raise RejectedError(f"the name of a job store must be text without a slash, found {reprlib.repr(name)}")
        self._cluster = checked_cluster(cluster)
        self._name = name
        self._made_at = time.time()
        # A program that adds many jobs for "now" waits for the store between them. They all count as added when the series began.
        self._busy = Streak(_BREAK_SECONDS)
        self._looked_up: tuple[
            Any, ...
        ] = ()  # The job that lookup_job() returned last, with the trigger and next run that it had then.
        self._conflicting: Job | None = (
            None  # The job that add_job() refused last. With replace_existing, update_job() gets it next.
        )
        self._host = SchedulerHost(on_end=self.shutdown, on_fork=self._forget_claims)
        self._forget_claims()

    def start(self, scheduler: Any, alias: str) -> None:
        """Begin to serve a scheduler."""
        super().start(scheduler, alias)
        self._host.start(scheduler, alias)

    def shutdown(self) -> None:
        """Give back the runs that were claimed and not started."""
        self._claims.give_up()

    def lookup_job(self, job_id: str) -> Job | None:
        """Return the job, or None if there is none or this process cannot read it."""
        with self._calling():
            job = self._host.restore(self._timetable().read(job_id).job)
        self._looked_up = (job, job.trigger, job.next_run_time) if job else ()
        return job

    def get_all_jobs(self) -> list[Job]:
        """Return the jobs in the order of their next runs, the paused ones last."""
        with self._calling():
            jobs = [job for item in self._timetable().jobs() if (job := self._host.restore(item))]
        return sorted(jobs, key=lambda job: job.next_run_time.timestamp() if job.next_run_time else float("inf"))

    def get_due_jobs(self, now: datetime) -> Iterator[Job]:
        """Claim a batch of the due jobs that the scheduler can start. If more are due, get_next_run_time() returns the present."""
        with self._calling():
            yield from self._claims.look(now)

    def get_next_run_time(self) -> datetime:
        """Return when the scheduler should look again: at the next run, or soon, since other schedulers may add jobs."""
        with self._calling():
            return self._claims.next_look()

    def add_job(self, job: Job) -> None:
        """Add a job. Raises ConflictingIdError if the store has one with this id."""
        with self._calling():
            while (stored := self._timetable().read(job.id)).job is None:
                if self._timetable().replace(stored, without_claimed_runs(job, stored, self._busy.since)):
                    return
            self._conflicting = job
            raise ConflictingIdError(job.id)

    def update_job(self, job: Job) -> None:
        """Replace a job. If its schedule is the same, the run that waits stays. Raises JobLookupError if the store does not have it."""
        if isinstance(job, ClaimedJob):
            return  # The claim has stored its next run already, and others may have changed the job since.
        with self._calling():
            while True:
                stored = self._timetable().read(job.id)
                kept = (
                    with_stored_schedule(job, stored.value)
                    if stored.value and self._keeps_schedule(job, stored)
                    else None
                )
                value = kept or without_claimed_runs(job, stored, self._busy.since)
                if stored.job is None and value is not None and job is not self._conflicting:
                    raise JobLookupError(job.id)
                if value == stored.value or self._timetable().replace(stored, value):
                    return

    def remove_job(self, job_id: str) -> None:
        """Remove a job. Raises JobLookupError if the store does not have it."""
        if job_id != self._claims.finished and not self._remove(job_id):
            raise JobLookupError(job_id)

    def remove_all_jobs(self) -> None:
        """Remove all jobs."""
        for job_id in self._timetable().ids():
            self._remove(job_id)

    def _timetable(self) -> Timetable:
        return Timetable(client_for_jobs(self._cluster).kv, self._name)

    def _forget_claims(self) -> None:
        """Begin without claims. Those that a forked child finds belong to its parent."""
        self._claims = Claims(self._timetable, self._host)

    @contextmanager
    def _calling(self) -> Iterator[None]:
        self._busy.begin()
        try:
            yield
        finally:
            self._busy.end()

    def _keeps_schedule(self, job: Job, stored: Stored) -> bool:
        """Return whether the job is added again with the same trigger, or modified in something other than its schedule."""
        if job is self._conflicting:
            # A scheduler that is starting adds the jobs that the program has given it at any time since it made the store.
            return has_same_schedule(
                job, stored, (self._made_at if self._host.is_stopped else self._busy.since) - _TRIGGER_AGE_SECONDS
            )
        return (
            bool(self._looked_up)
            and self._looked_up[0] is job
            and self._looked_up[1:] == (job.trigger, job.next_run_time)
        )

    def _remove(self, job_id: str) -> bool:
        with self._calling():
            while (stored := self._timetable().read(job_id)).job is not None:
                if self._timetable().replace(stored, None):
                    return True
            return False
