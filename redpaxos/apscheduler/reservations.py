"""Reserve due runs for one scheduler, and release the runs that it could not start.

A scheduler reserves a job's due runs by advancing the job to its next run, in a transaction that fails if the job has
changed. Only one scheduler therefore gets each run.

A *poll* is one call of get_due_jobs(). It reserves one batch of jobs, and only for executors that have a free worker.
This limits how many runs are lost if the host dies.

A scheduler writes a *receipt* in the same transaction as each batch. The receipt identifies the batch, and records when
the scheduler started polling.
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from logging import getLogger
from secrets import token_hex
from typing import Any

from apscheduler.triggers.date import DateTrigger

from redpaxos.apscheduler.due_jobs import DueJobs
from redpaxos.apscheduler.host import ReservedJob, RunState, SchedulerHost
from redpaxos.apscheduler.lateness import Outage, Streak, extend_grace_time, is_missed
from redpaxos.apscheduler.pace import Pace
from redpaxos.apscheduler.timetable import BATCH_COUNT, Due, Move, Receipt, Stored, Timetable, Value, text_of
from redpaxos.errors import RedpaxosError, RejectedError
from redpaxos.kv import Item

POLL_SECONDS = 0.5
"""How often a scheduler polls for jobs that other schedulers have added or changed."""
_RECHECK_SECONDS = 0.05
"""The poll interval after finding a job picked by another scheduler, which may leave the job due."""
_GAP_SECONDS = 2.0
"""A scheduler that has not polled for this long was paused, was frozen, or had no free worker."""
_SHORTEST_WAIT_SECONDS = 0.001

_log = getLogger("redpaxos.apscheduler.job_store")


@dataclass
class _Reservation:
    """The runs of one job, and the change to the store that reserves these runs."""

    job: ReservedJob
    move: Move
    revision: int = 0  # The store's revision after the move; 0 until the move is made.
    may_be_undone: bool = False  # Whether a request to undo the move got no response.


class Reservations:
    """The reservations of one scheduler. The scheduler holds its lock during every call."""

    def __init__(self, timetable: Callable[[], Timetable], host: SchedulerHost) -> None:
        self._timetable = timetable
        self._host = host
        self._name = token_hex(8)  # Names this scheduler's receipt in the store.
        self._backlog = DueJobs(timetable)
        self._pace = Pace(host)
        # Since when the scheduler has been polling continuously. That time does not make a run late.
        self._polling = Streak(_GAP_SECONDS)
        self.outage = Outage()
        # The batch that the cluster has neither confirmed nor refused yet.
        self._unconfirmed: tuple[list[_Reservation], Receipt] | None = None
        # The confirmed batch, until each of its jobs has been submitted or released.
        self._confirmed: deque[_Reservation] = deque()
        self._has_failed = False  # Whether the cluster refused the last batch, whose jobs have to be listed again.
        self._lacks_worker = False  # Whether the last poll skipped jobs because their executor was busy.
        self._retry_seconds: float | None = None  # The delay before the next poll, if the last one failed.
        # The id of the job whose last run the scheduler is starting. The scheduler will ask to remove that job next.
        self.finished: str | None = None

    def poll(self, now: datetime) -> Iterator[ReservedJob]:
        """Reserve a batch of the jobs that are due, and yield each job for the scheduler to start."""
        self._polling.begin()
        self._retry_seconds = None
        self._lacks_worker = False
        try:
            # An exception may have aborted the previous poll, leaving unreleased runs or an unconfirmed batch.
            self._release_unstarted()
            self._send()
            if not self._confirmed:
                self._reserve_batch(now)
            self.outage.note_answer()
            # Only end() extends the polling period. Waiting for a worker does make runs late, so it does not count.
            if not self._lacks_worker:
                self._polling.end()
            yield from self._hand_over()
            self._release_unstarted()
        # APScheduler catches nothing while it iterates, so any exception from here would end the scheduler's thread.
        except RejectedError as error:
            _log.error("a scheduler request was rejected, and will be retried: %s", error)
            self._abort_poll(POLL_SECONDS)
        except RedpaxosError as error:
            _log.error("no job is started until the cluster answers: %s", error)
            self.outage.note_failure(self._polling.since)
            self._abort_poll(POLL_SECONDS)
        except Exception:  # The user's connect function may raise any exception.
            _log.exception("the job store failed, retrying in %g s", self._host.retry_seconds)
            self._abort_poll(self._host.retry_seconds)

    def next_poll_time(self) -> datetime:
        """Return when to poll next.

        That is now if jobs remain and a worker is free. Otherwise it is after the poll interval, or at the next run if
        that is earlier.
        """
        now = datetime.now(UTC)
        if self._retry_seconds is not None:
            return now + timedelta(seconds=self._retry_seconds)
        has_jobs_left = bool(self._backlog) or self._has_failed
        if has_jobs_left and not self._lacks_worker:
            return now
        soon = now + timedelta(seconds=self._pause_seconds(now))
        are_all_workers_busy = self._lacks_worker and not self._host.free_count()
        if has_jobs_left or are_all_workers_busy:
            return soon  # A further job could not start before that, so there is no need to read the next run.
        try:
            self._polling.begin()  # This read counts as polling.
            # The jobs that were due at the last listing have been tried, so only a later run is a reason to wake.
            next_run = self._timetable().next_run(self._backlog.listed_at)
        except Exception:  # It would kill the scheduler's thread. If the error persists, the next poll logs it.
            self.outage.note_failure(self._polling.since)
            return soon
        if not self._lacks_worker:
            self._polling.end()
        return min(next_run or soon, soon)

    def release_all(self) -> None:
        """Release all runs that were not submitted to an executor, because the scheduler is shutting down.

        Such runs remain if an exception, for example from a signal handler, aborted a poll.
        """
        try:
            self._send()  # An unconfirmed batch may be reserved, and cannot be released until its outcome is known.
            self._release_unstarted()
            self._backlog.clear()
        except Exception as error:  # It would keep the scheduler from shutting its other stores down.
            unresolved = self._unconfirmed[0] if self._unconfirmed else self._confirmed
            for reservation in unresolved:
                _log_possible_skip(reservation, error)

    def _abort_poll(self, retry_seconds: float) -> None:
        """Clean up after a failed poll."""
        self._polling = Streak(_GAP_SECONDS)  # A cluster outage is a gap in polling; see Outage.
        self._retry_seconds = retry_seconds
        with suppress(Exception):  # Any scheduler removes leftover picks once they expire.
            self._backlog.clear()

    def _pause_seconds(self, now: datetime) -> float:
        """Return the maximum delay before the next poll."""
        seconds = _RECHECK_SECONDS if self._backlog.has_contention else POLL_SECONDS
        if not self._lacks_worker:
            return seconds
        # No event signals that a worker is free again, so poll less often the longer the jobs take.
        busy_seconds = now.timestamp() - self._pace.reserved_at
        return min(seconds, max(_SHORTEST_WAIT_SECONDS, busy_seconds / 4))

    def _reserve_batch(self, now: datetime) -> None:
        """Pick due jobs that this scheduler can start soon, and ask the cluster to reserve their runs."""
        backlog = self._backlog
        free_count = self._host.free_count()
        if not free_count:
            self._lacks_worker = True
            if not self._pace.is_last_batch_recent:
                backlog.clear()  # The workers are slow, so release the prefetched batch to idle hosts.
            return
        if not backlog:
            backlog.fill(now)
            self._has_failed = False
        reservations = self._plan_next_batch(self._pace.batch_count(free_count), now)
        if not reservations:
            return
        # A run appears to be too late, but it may only have waited while other schedulers were polling.
        if any(is_missed(reservation.job, self._polling.since) for reservation in reservations):
            self._extend_polling_period()
        # A full batch means a burst. The next batch is then picked during this reservation, and read while these jobs
        # start. That saves two waits for the cluster.
        finish_picking = backlog.start_picking(BATCH_COUNT) if len(reservations) == BATCH_COUNT else None
        receipt = Receipt(token_hex(8), self._polling.since, time.time())
        self._unconfirmed = (reservations, receipt)
        self._send()
        backlog.drop_picks()
        if finish_picking:
            finish_picking()

    def _plan_next_batch(self, count: int, now: datetime) -> list[_Reservation]:
        """Pick batches of up to `count` jobs until one yields reservations, and return those reservations."""
        while self._backlog:
            if reservations := self._plan_batch(self._backlog.batch(count), now):
                return reservations
            self._backlog.drop_picks()
        return []

    def _plan_batch(self, batch: list[tuple[Due, Stored]], now: datetime) -> list[_Reservation]:
        """Return the reservations that this scheduler should make for a batch of picked jobs.

        The first job whose executor has no capacity goes back into the backlog, with all jobs after it.
        """
        planned: dict[str, _Reservation] = {}  # By id, because a job that changed during the listing is listed twice.
        count_by_executor: Counter[str] = Counter()
        tried_count = 0
        for due, stored in batch:
            if reservation := self._plan(due, stored, now):
                job = reservation.job
                if not self._pace.has_capacity(job, count_by_executor[job.executor]):
                    break
                planned[stored.id] = reservation
                count_by_executor[job.executor] += 1
            tried_count += 1
        self._backlog.put_back(tried_count)
        return list(planned.values())

    def _plan(self, due: Due, stored: Stored, now: datetime) -> _Reservation | None:
        """Build, without sending it, the reservation of a job's runs up to `now`.

        Returns None if the job has no such runs, or if this scheduler could not start them.
        """
        item = stored.job
        value = stored.value
        if item is None or value is None or value.due != due.time:
            self._backlog.skip(due, lambda: False)  # The job was removed or moved after this scheduler picked it.
            return None
        job = self._host.restore(item, ReservedJob)
        if job is None:
            # This process cannot read the job. Skip it until it becomes readable.
            self._backlog.skip(due, lambda: self._host.restore(item))
            return None
        if not self._can_start(job, item):
            self._backlog.skip(due, lambda: self._can_start(job, item))
            return None
        try:
            following = _advance(job, now)
        except Exception as error:
            self._host.log_skipped(item, f"cannot compute its next run: {error!r}")
            self._backlog.refuse(job.id)
            return None
        job.set_at = value.set_at
        # This makes the job record whether the executor accepted the runs.
        self._host.watch_executor(job)
        if not job.run_times:  # The job's run is after `now`, for example because the clock was set back.
            return None
        return _Reservation(job, Move(stored, following, job.run_times[-1]))

    def _can_start(self, job: ReservedJob, item: Item) -> bool:
        """Return whether the job's executor has a free worker. Records a busy executor, and logs a missing one."""
        if self._host.free_workers(job) > 0:
            return True
        if self._host.has_executor(job):
            self._lacks_worker = True
        else:
            self._host.log_skipped(item, f"has no executor {job.executor!r}")
        return False

    def _extend_polling_period(self) -> None:
        """Extend this scheduler's polling period with the periods during which other schedulers were polling.

        Time spent waiting for a polling scheduler does not make a run late. Without this extension, a scheduler that
        starts during a burst would drop the pending runs as late.
        """
        since = self._polling.since
        # The periods are contiguous only if the other scheduler was still polling when this one started.
        others = [receipt.since for receipt in self._timetable().receipts() if receipt.until > since - _GAP_SECONDS]
        self._polling.since = min([since, *others])

    def _send(self) -> None:
        """Ask the cluster to reserve the planned batch, unless there is none or the cluster has already responded.

        If no response arrives, this raises an exception, and the next poll resends the batch. That is safe: if the
        first request succeeded, reserve() finds its receipt in the store and returns that request's revision.
        """
        if self._unconfirmed is None:
            return
        reservations, receipt = self._unconfirmed
        moves = [reservation.move for reservation in reservations]
        try:
            revision = self._timetable().reserve(moves, self._name, receipt)
        except RejectedError:
            if len(reservations) == 1:  # No smaller batch could succeed, so skip the job for a while.
                self._unconfirmed = None
                self._backlog.refuse(reservations[0].job.id)
                raise
            revision = 0  # The batch exceeds the command size limit, so the next batch must be smaller.
        for reservation in reservations:
            reservation.revision = revision
        self._confirmed = deque(reservations if revision else ())
        self._unconfirmed = None
        if revision:  # 0 means that the cluster has reserved nothing.
            self._pace.record_success(reservation.job for reservation in reservations)
        else:
            self._has_failed = True
            self._pace.record_failure(len(reservations))

    def _hand_over(self) -> Iterator[ReservedJob]:
        """Yield the reserved jobs. The scheduler submits each job to an executor before requesting the next job."""
        for reservation in list(self._confirmed):
            job = reservation.job
            if self._host.is_stopped or not self._host.has_executor(job):
                continue  # _release_unstarted() releases the job's runs.
            self._polling.end()  # Time spent submitting earlier jobs also counts as polling.
            extend_grace_time(job, self.outage.extended(job, self._polling.since))
            # The scheduler asks the trigger again, and removes the job if there is no next run. `finished` makes the
            # store ignore that removal. This includes a trigger with jitter, which may return no next run the second
            # time, although the reservation has stored one.
            may_be_removed = reservation.move.following is None or getattr(job.trigger, "jitter", None)
            self.finished = job.id if may_be_removed else None
            with self._host.removable(job):  # So that removal finds the job even during a shutdown.
                yield job
            self.finished = None
            if job.run_state is RunState.REFUSED:
                self._backlog.refuse(job.id)
            else:
                job.run_state = (
                    RunState.TAKEN
                )  # The scheduler has handled the job, so _release_unstarted() must not release it.

    def _release_unstarted(self) -> None:
        """Undo the reservations whose runs no executor accepted, and discard the others."""
        self.finished = None
        while self._confirmed:
            # Remove a reservation only after undoing it, so that the next poll retries after an exception.
            reservation = self._confirmed[0]
            if reservation.job.run_state is not RunState.TAKEN:
                reservation.job.run_state = RunState.REFUSED  # From now on no executor takes the job.
                self._undo(reservation)
            self._confirmed.popleft()

    def _undo(self, reservation: _Reservation) -> None:
        """Reset a job's next run to its first reserved run, so that any scheduler can reserve those runs again.

        If the job has changed since the reservation, resetting it could repeat a later run. Each reserved run then
        becomes a separate job.
        """
        timetable = self._timetable()
        was_asked_before = reservation.may_be_undone
        reservation.may_be_undone = True  # Remains set if undo() raises because it got no response.
        if timetable.undo(reservation.move, reservation.revision):
            return
        if was_asked_before:
            # The earlier request may itself have changed the job, in which case a separate job would run twice.
            _log_possible_skip(reservation, "the cluster did not confirm that it was returned to the job store")
            return
        reservation.may_be_undone = False
        _store_runs_as_jobs(timetable, reservation)


def _store_runs_as_jobs(timetable: Timetable, reservation: _Reservation) -> None:
    """Store each reserved run as a job that runs once, with the id `ID@TIME`."""
    job = reservation.job
    value = reservation.move.stored.value
    state = value.state() if value else {}
    for run in job.run_times:
        single = {**state, "id": f"{job.id}@{text_of(run)}", "trigger": DateTrigger(run, UTC), "next_run_time": run}
        try:
            # This writes only if the id is unknown to the store, so a repetition does not add the run twice.
            timetable.replace(Stored(single["id"], job=None, last=None), Value.of(single, job.set_at))
        except RejectedError as error:
            _log.error("the run of job %.100r at %s is skipped: %s", job.id, run, error)


def _log_possible_skip(reservation: _Reservation, reason: object) -> None:
    _log.error("the run of job %.100r at %s may be skipped: %s", reservation.job.id, reservation.move.last_run, reason)


def _advance(job: ReservedJob, now: datetime) -> Value | None:
    """Set the job's `run_times` to the runs that are due by `now`, and return the job's new stored value.

    The next run in that value is the first run after `now`. Returns None if the job has no further run.
    """
    job.run_times = []
    following = job.next_run_time
    while following and following.astimezone(UTC) <= now.astimezone(UTC):
        job.run_times.append(following)
        following = job.trigger.get_next_fire_time(following, now)
    if job.coalesce:  # With this option of APScheduler, only the latest of several due runs is started.
        del job.run_times[:-1]
    state: Any = job.__getstate__()
    return Value.of({**state, "next_run_time": following}) if following else None
