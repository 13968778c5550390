"""Claim the runs that are due for one scheduler, and give back those that it could not start.

A scheduler claims a run by moving the job on to its next run, in a transaction that fails if the job has changed. So only one scheduler
gets each run. A *look* is one call of get_due_jobs(): it claims one batch, and only for executors that have a free worker. That limits
what is lost if the host dies.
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

from redpaxos.apscheduler.backlog import Backlog
from redpaxos.apscheduler.host import ClaimedJob, Fate, SchedulerHost
from redpaxos.apscheduler.lateness import Streak, extend_grace_time, is_missed
from redpaxos.apscheduler.timetable import BATCH_COUNT, Due, Move, Receipt, Stored, Timetable, Value, text_of, value_of
from redpaxos.errors import RedpaxosError, RejectedError
from redpaxos.kv import Item

POLL_SECONDS = 0.5
"""How often a scheduler looks for the changes of others."""
_RECHECK_SECONDS = 0.05
"""How soon a scheduler looks again whether another one has claimed the jobs that it had reserved."""
_BREAK_SECONDS = 2.0
"""A scheduler that has not looked for this long was paused, was frozen, or had no free worker."""
_SHORTEST_WAIT_SECONDS = 0.001
_QUICK_SECONDS = 0.2
"""If its jobs end within this time, a scheduler claims more of them than it has workers, because none will wait long."""

_log = getLogger("redpaxos.apscheduler.job_store")


@dataclass
class _Claim:
    """The runs of one job, and the change to the store that claims them."""

    job: ClaimedJob
    move: Move
    revision: int = 0  # The store's revision after the move; 0 until the move is made.
    may_be_undone: bool = False  # Whether a request to undo the move got no answer.


class Claims:
    """The claims of one scheduler. The scheduler holds its lock during every call."""

    def __init__(self, timetable: Callable[[], Timetable], host: SchedulerHost) -> None:
        self._timetable, self._host = timetable, host
        self._name = token_hex(8)
        self._backlog = Backlog(timetable)
        self._looking = Streak(_BREAK_SECONDS)
        self._batch_count = (
            BATCH_COUNT  # Each failed claim halves it, so that a job that is edited all the time holds up no other.
        )
        self._unanswered: tuple[list[_Claim], Receipt] | None = (
            None  # The batch that the cluster has not confirmed or refused yet.
        )
        self._claimed: deque[_Claim] = (
            deque()
        )  # The confirmed batch, until each claim is with an executor or given back.
        self._claimed_at = 0.0
        self._last_batch: Counter[str] = Counter()  # How many jobs it had for each executor.
        self._has_failed = False  # Whether the last look's claim failed, so that its jobs have to be listed again.
        self._lacks_worker = False  # Whether the last look left jobs because their executor was busy.
        self._is_away = False  # Whether the cluster did not answer the last look.
        self.finished: str | None = None  # The job whose last run the scheduler is starting, and which it removes next.

    def look(self, now: datetime) -> Iterator[ClaimedJob]:
        """Claim a batch of the jobs that are due, and yield them."""
        self._looking.begin()
        self._is_away = self._lacks_worker = False
        try:
            # An exception may have ended the previous look before these two steps.
            self._give_back()
            self._send()
            if not self._claimed:
                self._claim_batch(now)
            if not self._lacks_worker:
                self._looking.end()
            yield from self._hand_over()
            self._give_back()
        except RedpaxosError as error:
            # An exception from here would end the scheduler's thread.
            _log.error("no job is started until the cluster answers: %s", error)
            self._is_away, self._looking = True, Streak(_BREAK_SECONDS)
            with suppress(RedpaxosError):
                self._backlog.clear()

    def next_look(self) -> datetime:
        """Return when the scheduler should look again."""
        now = datetime.now(UTC)
        if self._is_away:
            return now + timedelta(seconds=POLL_SECONDS)
        seconds = _RECHECK_SECONDS if self._backlog.has_met_another else POLL_SECONDS
        has_more = self._backlog or self._has_failed
        if self._lacks_worker:
            # No event tells that a worker is free again. The longer the jobs take, the less often it is worth asking.
            seconds = min(seconds, max(_SHORTEST_WAIT_SECONDS, (now.timestamp() - self._claimed_at) / 4))
        elif has_more:
            return now
        soon = now + timedelta(seconds=seconds)
        if has_more or (self._lacks_worker and not self._host.free_count()):
            return soon
        try:
            self._looking.begin()
            following = self._timetable().next_run(self._backlog.listed_at)
        except RedpaxosError:
            return soon
        if not self._lacks_worker:
            self._looking.end()
        return min(following or soon, soon)

    def give_up(self) -> None:
        """Give back all runs that no executor has got. An exception, for example from a signal handler, may have left some."""
        try:
            self._send()
            self._give_back()
            self._backlog.clear()
        except RedpaxosError as error:
            for claim in self._unanswered[0] if self._unanswered else self._claimed:
                _log.error("the run of job %.100r at %s may be left out: %s", claim.job.id, claim.move.last_run, error)

    def _claim_batch(self, now: datetime) -> None:
        backlog = self._backlog
        if not (free_count := self._host.free_count()):
            self._lacks_worker = True
            if not self._are_jobs_quick():
                backlog.clear()  # Idle hosts can have the batch that was reserved ahead.
            return
        if not backlog:
            backlog.fill(now)
            self._has_failed = False
        count = int(min(self._batch_count, free_count + 2 * self._last_batch.total() * self._are_jobs_quick()))
        claims: list[_Claim] = []
        while backlog and not (claims := self._plan_batch(backlog.batch(count), now)):
            backlog.release()
        if not claims:
            return
        if any(is_missed(claim.job, self._looking.since) for claim in claims):
            self._join_others()
        # In a burst, the next batch is reserved during this claim, and read while the jobs start. That saves two waits for the cluster.
        take_next_batch = backlog.start_reserving(BATCH_COUNT) if len(claims) == BATCH_COUNT else None
        self._unanswered = claims, Receipt(token_hex(8), self._looking.since, time.time())
        self._send()
        backlog.release()
        if take_next_batch:
            take_next_batch()

    def _plan_batch(self, batch: list[tuple[Due, Stored]], now: datetime) -> list[_Claim]:
        """Return the claims that this scheduler should make of a batch. The jobs that it has no room for go back into the backlog."""
        claims: dict[str, _Claim] = {}  # By id, because a job that changed during the listing may be listed twice.
        counts: Counter[str] = Counter()
        tried_count = 0
        for due, stored in batch:
            if claim := self._plan(due, stored, now):
                if not self._has_room(claim.job, counts[claim.job.executor]):
                    break
                claims[stored.id] = claim
                counts[claim.job.executor] += 1
            tried_count += 1
        self._backlog.put_back(tried_count)
        return list(claims.values())

    def _plan(self, due: Due, stored: Stored, now: datetime) -> _Claim | None:
        """Return the claim of a job's runs until `now`, or None if it has none or this scheduler could not start them."""
        if (item := stored.job) is None or (value := value_of(item)).due != due.time:
            self._backlog.skip(due, lambda: False)  # The job was removed or moved after its reservation.
            return None
        job = self._host.restore(item, ClaimedJob)
        if job is None:
            self._backlog.skip(due, lambda: self._host.restore(item))
            return None
        if not self._can_start(job, item):
            self._backlog.skip(due, lambda: self._can_start(job, item))
            return None
        try:
            following = _move_on(job, now)
        except Exception as error:
            self._host.leave(item, f"cannot compute its next run: {error!r}")
            self._backlog.refuse(job.id)
            return None
        job.set_at = value.set_at
        self._host.watch_executor(job)
        return _Claim(job, Move(stored, following, job.run_times[-1])) if job.run_times else None

    def _can_start(self, job: ClaimedJob, item: Item) -> bool:
        if self._host.free_workers(job) > 0:
            return True
        if self._host.has_executor(job):
            self._lacks_worker = True
        else:
            self._host.leave(item, f"has no executor {job.executor!r}")
        return False

    def _has_room(self, job: ClaimedJob, count: int) -> bool:
        """Return whether the job's executor would start it soon, after `count` other jobs of the same batch.

        There is room for one job for each free worker, and for two more for each job of the last batch that has ended quickly.
        """
        ended_count = (
            max(0, self._last_batch[job.executor] - self._host.unfinished_count(job)) if self._are_jobs_quick() else 0
        )
        return count == 0 or count < self._host.free_workers(job) + 2 * ended_count

    def _are_jobs_quick(self) -> bool:
        """Return whether the last batch was claimed so recently that those of its jobs that have ended count as quick."""
        return time.time() - self._claimed_at < _QUICK_SECONDS

    def _join_others(self) -> None:
        """Count the time in which other schedulers were looking. Otherwise one that starts during a burst would drop its runs as late."""
        since = self._looking.since
        others = [receipt.since for receipt in self._timetable().receipts() if receipt.until > since - _BREAK_SECONDS]
        self._looking.since = min([since, *others])

    def _send(self) -> None:
        """Send the batch that has no answer yet. If this raises an exception, the next look sends the batch again."""
        if self._unanswered is None:
            return
        claims, receipt = self._unanswered
        try:
            revision = self._timetable().claim([claim.move for claim in claims], self._name, receipt)
        except RejectedError:
            if len(claims) == 1:
                self._unanswered = None
                self._backlog.refuse(claims[0].job.id)
                raise
            revision = 0  # Together the jobs are larger than a command may be.
        for claim in claims:
            claim.revision = revision
        self._claimed, self._unanswered = deque(claims if revision else ()), None
        if revision:
            self._claimed_at, self._batch_count = time.time(), min(BATCH_COUNT, self._batch_count * 2)
            self._last_batch = Counter(claim.job.executor for claim in claims)
        else:
            self._has_failed, self._batch_count = True, max(1, len(claims) // 2)

    def _hand_over(self) -> Iterator[ClaimedJob]:
        """Yield the claimed jobs. The scheduler submits each to its executor before it asks for the next."""
        for claim in list(self._claimed):
            job = claim.job
            if self._host.is_stopped or not self._host.has_executor(job):
                continue
            self._looking.end()
            extend_grace_time(job, self._looking.since)
            # The scheduler asks the trigger again. With jitter, it may then find no next run although the claim has found one.
            self.finished = job.id if claim.move.following is None or getattr(job.trigger, "jitter", None) else None
            with self._host.removable(job):
                yield job
            self.finished = None
            if job.fate is Fate.REFUSED:
                self._backlog.refuse(job.id)
            else:
                job.fate = Fate.TAKEN

    def _give_back(self) -> None:
        """Undo the claims whose runs no executor has got, and forget the others."""
        self.finished = None
        while self._claimed:
            if (claim := self._claimed[0]).job.fate is not Fate.TAKEN:
                claim.job.fate = Fate.REFUSED
                self._undo(claim)
            self._claimed.popleft()

    def _undo(self, claim: _Claim) -> None:
        """Move a job back to its claimed runs.

        If the job has changed since the claim, moving it back could repeat a later run. Each claimed run then becomes a job of its own.
        """
        timetable, job = self._timetable(), claim.job
        was_asked, claim.may_be_undone = claim.may_be_undone, True
        if timetable.undo(claim.move, claim.revision):
            return
        if was_asked:
            # The earlier request may be what has changed the job, and then a job of its own would run twice.
            _log.error(
                "the run of job %.100r at %s may be left out: the cluster did not answer its return",
                job.id,
                claim.move.last_run,
            )
            return
        claim.may_be_undone = False
        state = claim.move.stored.value.state() if claim.move.stored.value else {}
        for run in job.run_times:
            single = {**state, "id": f"{job.id}@{text_of(run)}", "trigger": DateTrigger(run, UTC), "next_run_time": run}
            try:
                timetable.replace(Stored(single["id"], None, None), Value.of(single, job.set_at))
            except RejectedError as error:
                _log.error("the run of job %.100r at %s is left out: %s", job.id, run, error)


def _move_on(job: ClaimedJob, now: datetime) -> Value | None:
    """Set the job's `run_times` to its runs until `now`. Return the job as it is stored afterwards, or None if it has no further run."""
    job.run_times, following = [], job.next_run_time
    while following and following.astimezone(UTC) <= now.astimezone(UTC):
        job.run_times.append(following)
        following = job.trigger.get_next_fire_time(following, now)
    if job.coalesce:
        del job.run_times[:-1]
    state: Any = job.__getstate__()
    return Value.of({**state, "next_run_time": following}) if following else None
