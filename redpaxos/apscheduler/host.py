"""Find out which jobs a scheduler can start, and handle a fork and the end of its process.

APScheduler tells a job store none of this, so this module alone reads the private parts of schedulers and executors.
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

_FORK_WAIT_SECONDS = 5.0
_END_WAIT_SECONDS = 30.0
_LOOP_THREAD_COUNT = min(32, (os.cpu_count() or 1) + 4)
"""The threads that an event loop has by default, for jobs that are no coroutines."""

_log = getLogger("redpaxos.apscheduler.job_store")
_hosts: "WeakSet[SchedulerHost]" = WeakSet()
_forking = threading.local()


class Fate(Enum):
    """What has become of the runs that a scheduler has claimed."""

    CLAIMED = auto()  # The scheduler has not submitted them yet.
    TAKEN = auto()  # An executor has them, or may have.
    REFUSED = auto()  # No executor has them, so they go back to the store.


class ClaimedJob(Job):  # type: ignore[misc] # APScheduler has no types.
    """A job with the runs that this scheduler has claimed."""

    run_times: list[datetime]
    set_at: float  # As in the job's Value.
    fate = Fate.CLAIMED

    def _get_run_times(self, now: datetime) -> list[datetime]:
        return self.run_times  # A trigger with jitter would name other times if it were asked again.


class SchedulerHost:
    """The scheduler of one job store. It calls `on_end` before its process ends, and `on_fork` in a child of its process."""

    def __init__(self, on_end: Callable[[], None], on_fork: Callable[[], None]) -> None:
        self._on_end, self._on_fork = on_end, on_fork
        self._scheduler: Any = None
        self._alias = ""
        self._is_ending = False
        self._logged: dict[
            str, int
        ] = {}  # The keys of the jobs that leave() has logged, each with the revision that created it.

    def start(self, scheduler: Any, alias: str) -> None:
        """Begin to serve this scheduler, which knows the job store by this alias."""
        self._scheduler, self._alias = scheduler, alias
        if scheduler is not None:
            _hosts.add(self)

    @property
    def is_stopped(self) -> bool:
        """Whether the scheduler has not finished its start, or has begun to shut down."""
        return self._scheduler is None or self._scheduler.state == STATE_STOPPED

    def restore(self, item: Item | None, kind: Any = Job) -> Any:
        """Return the job, or None if this process cannot read it. The job stays in the store, because a newer host may be able to."""
        if item is None:
            return None
        job = kind.__new__(kind)
        try:
            job.__setstate__(value_of(item).state())
        except Exception as error:
            self.leave(item, f"cannot read it: {error!r}")
            return None
        job._scheduler, job._jobstore_alias = self._scheduler, self._alias
        return job

    def leave(self, item: Item, reason: str) -> None:
        """Log why this scheduler does not run a job, once for each job."""
        if self._logged.get(item.key) != item.created:
            _log.error("%.200r is left to other schedulers, because this one %s", item.key, reason)
        self._logged[item.key] = item.created

    def has_executor(self, job: Job) -> bool:
        """Return whether the scheduler has the executor that the job names."""
        return job.executor in self._scheduler._executors

    def free_workers(self, job: Job) -> float:
        """Return how many more runs the job's executor would start now, or infinity if it has no known limit."""
        executor = self._scheduler._executors.get(job.executor)
        if executor is None:
            return 0
        if not hasattr(executor, "_pending_futures") or is_coroutine(job):
            return self._free_in_pool(executor)
        # The executor of asyncio runs a plain function on one of the event loop's threads.
        in_threads = sum(not isinstance(future, asyncio.Task) for future in executor._pending_futures)
        return 0 if self._is_ending else _LOOP_THREAD_COUNT - in_threads

    def unfinished_count(self, job: Job) -> int:
        """Return how many jobs the job's executor has got and not finished."""
        return _unfinished_count(self._scheduler._executors[job.executor])

    def free_count(self) -> float:
        """Return how many more runs all executors together would start now, or infinity if one has no known limit."""
        if self.is_stopped:
            return 0
        return sum(max(0, self._free_in_pool(executor)) for executor in self._scheduler._executors.copy().values())

    @contextmanager
    def removable(self, job: Job) -> Iterator[None]:
        """Let the scheduler remove this job within the block, even if shutdown() is called meanwhile.

        The scheduler removes a job after it has submitted the last run. From the first line of shutdown() on, it searches only its
        pending jobs for that, and its thread dies with JobLookupError if the job is not among them.
        """
        pending, entry = self._scheduler._pending_jobs, (job, self._alias, False)
        pending.append(entry)
        try:
            yield
        finally:
            pending[:] = [other for other in pending if other is not entry]

    def watch_executor(self, job: Job) -> None:
        """Wrap the job's executor so that it sets the fate of claimed jobs. APScheduler tells no store that a run was refused."""
        executor = self._scheduler._executors[job.executor]
        if getattr(executor.submit_job, "func", None) is not _submit:
            executor.submit_job = partial(_submit, executor.submit_job)

    def _free_in_pool(self, executor: Any) -> float:
        pool = getattr(executor, "_pool", None)
        if not isinstance(
            pool, concurrent.futures.thread.ThreadPoolExecutor | concurrent.futures.process.ProcessPoolExecutor
        ):
            return inf
        return 0 if self._is_ending else int(vars(pool)["_max_workers"]) - _unfinished_count(executor)

    def _hold_still(self, stack: ExitStack, seconds: float) -> bool:
        """Take the lock under which the scheduler calls its job stores, until the stack closes. Returns False after a time-out."""
        lock = self._scheduler._jobstores_lock
        if is_held := bool(lock.acquire(timeout=seconds)):
            stack.callback(lock.release)
        return is_held

    def _end(self) -> None:
        """Claim nothing more, wait for a look that has begun, and give back what is left."""
        self._is_ending = True
        with ExitStack() as stack:
            if self._hold_still(stack, _END_WAIT_SECONDS):
                self._on_end()

    def _renew_locks(self) -> None:
        """Replace the locks that threads of the parent may have held, since a child does not have those threads."""
        scheduler = self._scheduler
        for name in ("_jobstores_lock", "_executors_lock", "_listeners_lock"):
            setattr(scheduler, name, scheduler._create_lock())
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
    return sum(executor._instances.copy().values())


def _submit(submit: Callable[[Job, list[datetime]], None], job: Job, run_times: list[datetime]) -> None:
    if not isinstance(job, ClaimedJob):
        return submit(job, run_times)
    if job.fate is Fate.REFUSED:  # A signal handler has called shutdown() on the scheduler's own thread.
        raise RuntimeError("the scheduler was shut down, and has given this run back")
    job.fate = Fate.TAKEN
    try:
        return submit(job, run_times)
    except Exception as error:
        # Two errors are no refusal. At max_instances the job's own setting drops the run, and a pool that cannot start a new thread
        # has queued the run already.
        if not isinstance(error, MaxInstancesReachedError) and "new thread" not in str(error):
            job.fate = Fate.REFUSED
        raise


def _before_end() -> None:
    for host in list(_hosts):
        host._end()


def _before_fork() -> None:
    """Wait for the calls to the stores. One may be importing a job's module, and the child would wait for that import for ever."""
    _forking.stack = ExitStack()
    for host in list(_hosts):
        if not host.is_stopped:
            host._hold_still(_forking.stack, _FORK_WAIT_SECONDS)


def _in_child() -> None:
    for host in list(_hosts):
        host._renew_locks()


# Python calls these handlers in reverse order, and before those of atexit. The pools registered theirs when they were imported above,
# so they still accept the last batch while _before_end() waits.
threading._register_atexit(_before_end)  # type: ignore[attr-defined]
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=lambda: _forking.stack.close(), after_in_child=_in_child)  # noqa: PLW0108
