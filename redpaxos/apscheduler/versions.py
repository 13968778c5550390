"""Check that the installed APScheduler and Python have the private attributes that host.py uses.

A new version may rename any of them. The store would then fail in the scheduler's thread, or reserve runs that no
worker can start, so the store rejects such a version up front.
"""

import platform
import threading
from datetime import UTC

import apscheduler
from apscheduler.executors.asyncio import AsyncIOExecutor
from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.job import Job
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.blocking import BlockingScheduler

from redpaxos.errors import RejectedError

_TESTED = "APScheduler 3.10 and 3.11, and Python 3.15"


def check_private_parts() -> None:
    """Raise RejectedError if an attribute is missing. This inspects temporary objects, which start no threads."""
    scheduler = AsyncIOScheduler(timezone=UTC)
    for_asyncio = AsyncIOExecutor()
    for_asyncio.start(scheduler, "default")
    for_threads = ThreadPoolExecutor()
    missing = [
        *_missing("scheduler", scheduler, "_executors", "_pending_jobs", "_create_lock"),
        *_missing("scheduler", scheduler, "_jobstores_lock", "_executors_lock", "_listeners_lock"),
        *_missing("scheduler", BlockingScheduler, "_event"),
        *_missing("job", Job, "_get_run_times", "_scheduler", "_jobstore_alias"),
        *_missing("executor", for_asyncio, "_pending_futures"),
        *_missing("executor", for_threads, "_instances", "_pool"),
        *_missing("pool", getattr(for_threads, "_pool", None), "_max_workers", "_shutdown_lock"),
        *_missing("threading", threading, "_register_atexit"),
    ]
    if missing:
        installed = f"APScheduler {apscheduler.__version__} on Python {platform.python_version()}"
        advice = f"upgrade redpaxos, or use what it was tested with: {_TESTED}"
        raise RejectedError(f"{installed} lacks {', '.join(missing)}, which JobStore needs: {advice}")


def _missing(noun: str, subject: object, *names: str) -> list[str]:
    return [f"{noun}.{name}" for name in names if not hasattr(subject, name)]
