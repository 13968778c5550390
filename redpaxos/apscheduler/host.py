"""Determine which jobs a scheduler can start, and handle fork and process exit.

APScheduler exposes none of this to a job store, so this module, and no other, reads private attributes of schedulers
and executors. A reserved run is removed from the store, and no other scheduler will start it. A scheduler must
therefore reserve only runs that it can start, and release any unstarted runs before its process exits.

Every private attribute used here must be listed in versions.py, which checks that it exists.
"""

# ruff: noqa: SLF001

import asyncio
import concurrent.futures.process
import concurrent.futures.thread
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from enum import Enum, auto
from functools import partial
from logging import getLogger
from math import inf
from typing import Any
from weakref import WeakSet

from apscheduler.executors.base import MaxInstancesReachedError
from apscheduler.job import Job
from apscheduler.schedulers.base import STATE_STOPPED
from apscheduler.util import iscoroutinefunction_partial

from redpaxos.apscheduler.timetable import value_of
from redpaxos.kv import Item

# How long fork and process exit wait for a scheduler's store call to finish.
_FORK_WAIT_SECONDS = 5.0
_END_WAIT_SECONDS = 30.0
_LOOP_THREAD_COUNT = min(32, (os.cpu_count() or 1) + 4)
"""The size of an event loop's default thread pool, which runs the jobs that are not coroutines."""
_POOLS = (concurrent.futures.thread.ThreadPoolExecutor, concurrent.futures.process.ProcessPoolExecutor)

_log = getLogger("redpaxos.apscheduler.job_store")
_hosts: WeakSet[SchedulerHost] = WeakSet()
_forking = threading.local()  # Its `stack` has the locks that the thread holds during a fork.


class RunState(Enum):
    """The state of the runs that a scheduler has reserved."""

    RESERVED = auto()  # The scheduler has not submitted them yet.
    TAKEN = auto()  # An executor has them, or may have.
    REFUSED = auto()  # No executor has them, so they go back to the store.


class ReservedJob(Job):  # type: ignore[misc] # APScheduler has no types.
    """A job with the runs that this scheduler has reserved."""

    run_times: list[datetime]
    set_at: float  # When a program set the first of these runs, or 0 if the job advanced to that run automatically.
    run_state = RunState.RESERVED

    def _get_run_times(self, now: datetime) -> list[datetime]:
        """Return the reserved runs. The scheduler calls this method to learn which runs to submit."""
        return self.run_times  # A trigger with jitter would return different times if queried again.


class SchedulerHost:
    """The scheduler that one job store serves, with its executors and its process.

    The host calls `on_end` before the process exits, and `on_fork` in a forked child.
    """

    def __init__(self, on_end: Callable[[], None], on_fork: Callable[[], None]) -> None:
        self._on_end = on_end
        self._on_fork = on_fork
        self._scheduler: Any = None
        # The name under which the scheduler knows the job store.
        self._alias = ""
        self._is_ending = False  # Whether the process is exiting, in which case the pools refuse new runs.
        # The keys of the jobs that log_skipped() has logged, each with the revision that created the key. So a job that
        # is removed and added again is logged again.
        self._logged: dict[str, int] = {}

    def start(self, scheduler: Any, alias: str) -> None:
        """Attach to a scheduler, which has registered the job store under `alias`."""
        self._scheduler = scheduler
        self._alias = alias
        # Only a host with a scheduler has work to do on fork and process exit.
        if scheduler is not None:
            _hosts.add(self)

    @property
    def is_stopped(self) -> bool:
        """Whether the scheduler is still starting or has begun to shut down."""
        return self._scheduler is None or self._scheduler.state == STATE_STOPPED

    @property
    def retry_seconds(self) -> float:
        """How long the scheduler waits before it retries a job store that has failed."""
        return float(self._scheduler.jobstore_retry_interval)

    def restore(self, item: Item | None, kind: Any = Job) -> Any:
        """Return the stored job as an object of the class `kind`, or None if this process cannot read the job.

        An unreadable job stays in the store, because a host with newer code may be able to read it.
        """
        if item is None:
            return None
        job = kind.__new__(kind)  # As in unpickling: the state takes the place of __init__().
        try:
            job.__setstate__(value_of(item).state())
        except Exception as error:
            self.log_skipped(item, f"cannot read it: {error!r}")
            return None
        job._scheduler = self._scheduler
        job._jobstore_alias = self._alias
        return job

    def log_skipped(self, item: Item, reason: str) -> None:
        """Log why this scheduler skips a job, once per job."""
        if self._logged.get(item.key) != item.created:
            _log.error("%.200r is left to other schedulers, because this one %s", item.key, reason)
        self._logged[item.key] = item.created

    def has_executor(self, job: Job) -> bool:
        """Return whether the scheduler has the executor that the job names."""
        return job.executor in self._scheduler._executors

    def free_workers(self, job: Job) -> float:
        """Return how many more runs the job's executor would start now, or infinity if it has no known limit."""
        executor = self._scheduler._executors.get(job.executor)
        # A scheduler without that executor cannot start the job.
        if executor is None:
            return 0
        is_of_asyncio = hasattr(executor, "_pending_futures")
        if not is_of_asyncio or is_coroutine(job):
            return self._free_in_pool(executor)
        # The executor of asyncio runs a coroutine as a task, and a plain function on one of the event loop's threads.
        in_threads = [future for future in executor._pending_futures if not isinstance(future, asyncio.Task)]
        return 0 if self._is_ending else _LOOP_THREAD_COUNT - len(in_threads)

    def unfinished_count(self, job: Job) -> int:
        """Return the number of unfinished jobs in the job's executor."""
        return _unfinished_count(self._scheduler._executors[job.executor])

    def free_count(self) -> float:
        """Return how many more runs all executors together would start now, or infinity if one has no known limit."""
        if self.is_stopped:
            return 0
        return sum(max(0, self._free_in_pool(executor)) for executor in self._scheduler._executors.copy().values())

    @contextmanager
    def removable(self, job: Job) -> Iterator[None]:
        """Let the scheduler remove this job within the block, even if shutdown() is called meanwhile.

        The scheduler removes a job after it has submitted the job's last run. Once shutdown() has begun, the scheduler
        searches only its list of pending jobs, and its thread dies with JobLookupError if the job is not there. This
        method therefore keeps the job on that list during the block.
        """
        pending = self._scheduler._pending_jobs
        entry = (job, self._alias, False)  # The last part is APScheduler's `replace_existing`.
        pending.append(entry)
        try:
            yield
        finally:
            pending[:] = [other for other in pending if other is not entry]

    def watch_executor(self, job: Job) -> None:
        """Wrap `submit_job` of the job's executor, once, to record whether each reserved job is accepted.

        APScheduler does not notify a store when an executor refuses a run, but the store has to release such a run.
        """
        executor = self._scheduler._executors[job.executor]
        if getattr(executor.submit_job, "func", None) is not _submit:
            executor.submit_job = partial(_submit, executor.submit_job)

    def _free_in_pool(self, executor: Any) -> float:
        """Return how many workers of the executor's pool are free, or infinity if the executor has no known pool."""
        pool = getattr(executor, "_pool", None)
        if not isinstance(pool, _POOLS):
            return inf
        return 0 if self._is_ending else int(vars(pool)["_max_workers"]) - _unfinished_count(executor)

    def _lock_job_stores(self, stack: ExitStack, seconds: float) -> bool:
        """Acquire the scheduler's job store lock, and hold it until `stack` closes.

        Returns False if the lock could not be acquired within `seconds`.
        """
        lock = self._scheduler._jobstores_lock
        is_held = bool(lock.acquire(timeout=seconds))
        if is_held:
            stack.callback(lock.release)
        return is_held

    def _end(self) -> None:
        """Stop reporting free workers, wait for any store call in progress, and then call `on_end`."""
        self._is_ending = True
        with ExitStack() as stack:
            # If the call hangs, skip `on_end`, which would modify the reservations that the call is using.
            if self._lock_job_stores(stack, _END_WAIT_SECONDS):
                self._on_end()

    def _renew_locks(self) -> None:
        """Replace the scheduler's locks in a forked child, and then call `on_fork`.

        The parent's threads may have held the locks. The child does not have those threads, so nothing would ever
        release the inherited locks.
        """
        scheduler = self._scheduler
        for name in ("_jobstores_lock", "_executors_lock", "_listeners_lock"):
            setattr(scheduler, name, scheduler._create_lock())
        # A scheduler with a thread sleeps on this event, which has a lock inside.
        if isinstance(getattr(scheduler, "_event", None), threading.Event):
            scheduler._event = threading.Event()
        for executor in scheduler._executors.values():
            if hasattr(getattr(executor, "_pool", None), "_shutdown_lock"):
                executor._pool._shutdown_lock = threading.Lock()
        self._on_fork()


def is_coroutine(job: Job) -> bool:
    """Return whether the job's function is a coroutine function."""
    return bool(iscoroutinefunction_partial(job.func))


def _unfinished_count(executor: Any) -> int:
    """Return the number of unfinished jobs in the executor. The counts are copied because workers modify them."""
    return sum(executor._instances.copy().values())


def _submit(submit: Callable[[Job, list[datetime]], None], job: Job, run_times: list[datetime]) -> None:
    """Call the executor's original `submit`, and set a reserved job's `run_state` according to the result."""
    if not isinstance(job, ReservedJob):
        return submit(job, run_times)
    if job.run_state is RunState.REFUSED:  # A signal handler has called shutdown() on the scheduler's own thread.
        raise RuntimeError("the scheduler was shut down, and returned this run to the job store")
    job.run_state = RunState.TAKEN  # Set before the call, so that a run that may have started is never released.
    try:
        return submit(job, run_times)
    except Exception as error:
        # Two errors do not count as a refusal. At max_instances, the job's own setting requires dropping the run. A
        # pool that "can't start new thread" has already queued the run.
        is_refusal = not isinstance(error, MaxInstancesReachedError) and "new thread" not in str(error)
        if is_refusal:
            job.run_state = RunState.REFUSED
        raise


def _before_end() -> None:
    """Let each store release its reserved runs before the process exits."""
    for host in list(_hosts):
        host._end()


def _before_fork() -> None:
    """Wait for store calls in progress, and block new ones during the fork.

    Such a call may be importing a job's module, and the child would wait for that import forever.
    """
    _forking.stack = ExitStack()
    for host in list(_hosts):
        if not host.is_stopped:
            host._lock_job_stores(_forking.stack, _FORK_WAIT_SECONDS)


def _in_parent() -> None:
    """Unblock store calls in the parent after a fork."""
    _forking.stack.close()


def _in_child() -> None:
    """Make the schedulers that a forked child has inherited usable in the child."""
    for host in list(_hosts):
        host._renew_locks()


# Python calls the handlers of `threading` in reverse order, and before those of atexit. The pools registered their
# handlers when they were imported above, so the pools still accept the last runs while _before_end() waits.
if hasattr(threading, "_register_atexit"):  # Without it, versions.py refuses the store.
    threading._register_atexit(_before_end)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
