"""The job store that APScheduler calls. It hands each run of a job to one of several schedulers.

A scheduler reserves a due run before it starts the run (reservations.py), and only one reservation succeeds. Every
other write fails if the job has changed since it was read, and the store then reads the job again.
"""

import re
import reprlib
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from logging import getLogger
from typing import Any

from apscheduler.job import Job
from apscheduler.jobstores.base import BaseJobStore, ConflictingIdError, JobLookupError

from redpaxos.apscheduler.edits import describe_replaced, has_same_schedule, with_stored_schedule, without_reserved_runs
from redpaxos.apscheduler.host import ReservedJob, SchedulerHost
from redpaxos.apscheduler.lateness import Streak
from redpaxos.apscheduler.reservations import Reservations
from redpaxos.apscheduler.timetable import Stored, Timetable, Value
from redpaxos.apscheduler.versions import check_private_parts
from redpaxos.client.shared import Cluster, checked_cluster
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.once.decorator import client_for_jobs
from redpaxos.recipes.exemption import QuotaExemption

_log = getLogger(__name__)

_GAP_SECONDS = 0.1
"""If a call follows the previous call within this time, the program was probably blocked on the store."""
_TRIGGER_AGE_SECONDS = 2.0
"""The scheduler's add_job() creates a trigger at most this long before it calls the store."""


class JobStore(BaseJobStore):  # type: ignore[misc] # APScheduler has no types.
    """A job store that any number of schedulers share. Each run of a job is started by at most one of them::

        scheduler = BackgroundScheduler(jobstores={"default": JobStore(cluster)})
        scheduler.add_job(
            "shop:send_invoices", "cron", hour=12,
            id="invoices", replace_existing=True,
        )
        scheduler.start()

    - `cluster` is a client, or a function that returns one. Each process calls the function once. The default is
      `redpaxos.connect`. If forked workers add jobs, use the default or a function.
    - During an outage, the store blocks for the client's `timeout`. Keep that short under `AsyncIOScheduler`.
    - Stores with the same `name` have the same jobs, and see each other's changes within half a second. Give each
      application its own name. The store logs a warning if `replace_existing` replaces a job that has another function
      or, during `start()`, another repeating trigger.
    - A host that lacks a job's function or executor logs that once, and leaves the job to the others.
    - Adding a job again does not repeat a run, because the store remembers the job's last run for a week. The job keeps
      its next run time if the trigger is unchanged. A paused job resumes.
    - Time spent waiting for the store does not make a run late, unless no scheduler is working for two seconds. Time
      spent starting a process pool can make a run late.
    - Runs that become due during an outage start afterwards, if `misfire_grace_time` is APScheduler's default of one
      second. An outage longer than the client's `timeout` counts against any other value. A scheduler that has started
      after the outage drops them.
    - A frozen or disconnected host loses the reserved runs whose `misfire_grace_time` passes. A killed host also loses
      every coroutine that has started.
    - At the cluster's quota, jobs keep running. The only call that raises RejectedError then is one that adds a new job
      after `start()`. The quota does not limit the small key that holds each job's last run.

    Raises RejectedError if the installed APScheduler lacks a private attribute that the store uses.
    """

    def __init__(self, cluster: Cluster = None, *, name: str = "default") -> None:
        if not re.fullmatch(r"[^/]+", name):
            raise RejectedError(f"the name of a job store must be text without a slash, found {reprlib.repr(name)}")
        check_private_parts()
        self._cluster = checked_cluster(cluster)
        self._name = name
        self._exemption = QuotaExemption(_log)
        self._made_at = time.time()
        # A program that adds many jobs for "now" waits for the store between them, which must not make the jobs late.
        # So all jobs of such a series of calls count as added when the series began.
        self._busy = Streak(_GAP_SECONDS)
        # The job that lookup_job() returned last, with the trigger and the next run that the job had then.
        self._looked_up: tuple[Job, Any, datetime | None] | None = None
        # The job that add_job() refused last. With replace_existing, the scheduler passes it to update_job() next.
        self._conflicting: Job | None = None
        self._host = SchedulerHost(on_end=self.shutdown, on_fork=self._forget_reservations)
        self._forget_reservations()  # This creates `_reservations`.

    def start(self, scheduler: Any, alias: str) -> None:
        """Start serving a scheduler."""
        super().start(scheduler, alias)
        self._host.start(scheduler, alias)

    def shutdown(self) -> None:
        """Release the runs that were reserved and not started."""
        self._reservations.release_all()

    def lookup_job(self, job_id: str) -> Job | None:
        """Return the job, or None if there is none or this process cannot read it."""
        with self._calling():
            job = self._host.restore(self._timetable().read(job_id).job)
        # modify_job() starts with this call. _keeps_schedule() uses this record to see what was modified.
        self._looked_up = (job, job.trigger, job.next_run_time) if job else None
        return job

    def get_all_jobs(self) -> list[Job]:
        """Return the jobs in the order of their next runs, the paused ones last."""
        with self._calling():
            jobs = [job for item in self._timetable().jobs() if (job := self._host.restore(item))]
        return sorted(jobs, key=lambda job: job.next_run_time.timestamp() if job.next_run_time else float("inf"))

    def get_due_jobs(self, now: datetime) -> Iterator[Job]:
        """Reserve and yield a batch of the due jobs that the scheduler can start.

        If more jobs are due, get_next_run_time() returns the current time, so that the scheduler asks again
        immediately.
        """
        with self._calling():
            yield from self._reservations.poll(now)

    def get_next_run_time(self) -> datetime:
        """Return when the scheduler should poll again.

        That is the time of the next run, or a short time from now if that is earlier, because other schedulers might
        add jobs.
        """
        with self._calling():
            return self._reservations.next_poll_time()

    def add_job(self, job: Job) -> None:
        """Add a job. Raises ConflictingIdError if the store has one with this id."""
        with self._calling():
            # replace() fails if another scheduler has written since the read, and the loop then reads again.
            while (stored := self._timetable().read(job.id)).job is None:
                # The store remembers the last reserved run of a removed job, and that run must not start again. If the
                # job has no later run, the value is None and nothing is stored.
                value = without_reserved_runs(job, stored, set_at=self._busy.since)
                # A rejection during the scheduler's start() would keep all existing jobs from running too.
                if self._timetable().replace(stored, value, is_exempt=self._host.is_stopped):
                    return
            self._conflicting = job
            raise ConflictingIdError(job.id)

    def update_job(self, job: Job) -> None:
        """Replace a job. If the job's schedule is the same, its pending run is kept.

        Raises JobLookupError if the store does not have the job.
        """
        # The scheduler calls this for each job that it has just started, to store the job's next run.
        if isinstance(job, ReservedJob):
            return  # The reservation has stored the next run already, and others may have changed the job since.
        with self._calling():
            while True:
                stored = self._timetable().read(job.id)
                value = self._updated_value(job, stored)
                # A job that is added again is written even if another scheduler has removed the stored job meanwhile.
                is_missing = stored.job is None and job is not self._conflicting
                # A value of None means that all runs were reserved, so a missing job is not an error.
                if is_missing and value is not None:
                    raise JobLookupError(job.id)
                if value == stored.value or self._timetable().replace(stored, value):
                    break
            if job is self._conflicting and stored.value:
                self._warn_if_foreign(job, stored.value)

    def remove_job(self, job_id: str) -> None:
        """Remove a job. Raises JobLookupError if the store does not have it."""
        if job_id == self._reservations.finished:
            return  # The scheduler has just started this job, and the reservation has removed or moved it already.
        if not self._remove(job_id):
            raise JobLookupError(job_id)

    def remove_all_jobs(self) -> None:
        """Remove all jobs."""
        for job_id in self._timetable().ids():
            self._remove(job_id)

    def _timetable(self) -> Timetable:
        """Return the stored jobs. The client is looked up every time, because a forked child needs a new client."""
        return Timetable(client_for_jobs(self._cluster).kv, self._name, self._exemption)

    def _forget_reservations(self) -> None:
        """Reset the reservations. A forked child must not use those that it inherited from its parent."""
        self._reservations = Reservations(self._timetable, self._host)

    @contextmanager
    def _calling(self) -> Iterator[None]:
        """Record the block as a store call, so that `_busy` tracks how long the program has been waiting."""
        self._busy.begin()
        try:
            yield
        except NotDoneError, OutcomeUnknownError:
            # The caller has held the scheduler's lock meanwhile, so no poll has noticed the outage.
            self._reservations.outage.note_failure(self._busy.since)
            raise
        finally:
            self._busy.end()

    def _updated_value(self, job: Job, stored: Stored) -> Value | None:
        """Return what update_job() should store, or None if schedulers have reserved all runs of the job."""
        if stored.value and self._keeps_schedule(job, stored):
            kept = with_stored_schedule(job, stored.value)
            # None means that this process cannot read the stored job. Then there is no schedule that it could keep.
            if kept is not None:
                return kept
        return without_reserved_runs(job, stored, self._busy.since)

    def _keeps_schedule(self, job: Job, stored: Stored) -> bool:
        """Return whether the update leaves the job's schedule unchanged, so that the stored next run must be kept.

        This is the case if the job is re-added with the same trigger, or if modify_job() changes only other fields.
        """
        if job is self._conflicting:
            return has_same_schedule(job, stored, self._earliest_trigger_time())
        if self._looked_up is None:
            return False
        # modify_job() looks the job up, changes that object, and passes the same object to update_job().
        looked_up, trigger, next_run = self._looked_up
        return looked_up is job and (trigger, next_run) == (job.trigger, job.next_run_time)

    def _earliest_trigger_time(self) -> float:
        """Return the earliest time at which the program may have created the trigger of the job that it is adding."""
        # On startup, a scheduler adds jobs that the program may have defined at any time since the store was created.
        added_after = self._made_at if self._host.is_stopped else self._busy.since
        return added_after - _TRIGGER_AGE_SECONDS

    def _warn_if_foreign(self, job: Job, replaced: Value) -> None:
        """Log a warning if an added job has replaced one that may belong to another application."""
        made_after = self._earliest_trigger_time()
        if description := describe_replaced(job, replaced, is_starting=self._host.is_stopped, made_after=made_after):
            _log.warning(
                "job %.200r has replaced %.300s in the job store %.200r. That is expected if you have changed the job; "
                "if another application uses the same id, give each application its own JobStore(name=...)",
                job.id,
                description,
                self._name,
            )

    def _remove(self, job_id: str) -> bool:
        """Remove a job and return whether it existed. Retries if the job is modified concurrently."""
        with self._calling():
            while (stored := self._timetable().read(job_id)).job is not None:
                if self._timetable().replace(stored, None):
                    return True
            return False
