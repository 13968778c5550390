"""A web worker with an APScheduler.

It adds its jobs at each start, as applications do, and records each reservation and each run.
"""

import atexit
import os
import signal
import sys
import threading
from datetime import UTC, datetime

from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.background import BackgroundScheduler

from redpaxos.apscheduler import JobStore
from redpaxos.apscheduler.timetable import Timetable
from tests.helpers.shop.ledger import Ledger, record

WORKER_COUNT = 10
STEP_MILLISECONDS = 250
REGULAR = ("stock", "prices", "feeds")


def milliseconds(time):
    return round(time.timestamp() * 1000)


def make_scheduler(cluster=None):
    defaults = {"misfire_grace_time": None, "coalesce": False, "max_instances": 1000}
    stores = {"default": JobStore(cluster), "own": {"type": "memory"}}
    executors = {"default": {"type": "threadpool", "max_workers": WORKER_COUNT}}
    return BackgroundScheduler(jobstores=stores, executors=executors, job_defaults=defaults, timezone="Europe/Berlin")


def add_regular_jobs(scheduler, **options):
    steps = {"seconds": STEP_MILLISECONDS / 1000, "start_date": datetime(2020, 1, 1, tzinfo=UTC)}
    for name in REGULAR:
        scheduler.add_job("os:getpid", "interval", **steps, id=name, replace_existing=True, **options)


def export():
    """A long job, which Python waits for when the host is terminated."""
    record("ready")
    ledger = Ledger(os.environ["SHOP_LEDGER"])
    while not (ledger.entries("exported", host=int(os.environ["SHOP_HOST"])) or ledger.entries("closing")):
        threading.Event().wait(0.1)


def name_of(job_id):
    """Return the job's name. After a stall of the machine a run may be released as a separate job `ID@TIME`."""
    return job_id.partition("@")[0]


def record_run(run):
    record("ran", job=name_of(run.job_id), due=milliseconds(run.scheduled_run_time))


def recorded_reservation(timetable, moves, host, receipt, reserve=Timetable.reserve):
    times = [(datetime.fromisoformat(move.stored.value.due), move.last_run) for move in moves]
    spans = [(name_of(move.stored.id), *map(milliseconds, span)) for move, span in zip(moves, times, strict=True)]
    record("reserves", token=receipt.token, spans=spans)
    if not (revision := reserve(timetable, moves, host, receipt)):
        record("too late", token=receipt.token)
    return revision


def main():
    Timetable.reserve = recorded_reservation
    scheduler = make_scheduler()
    scheduler.add_listener(record_run, EVENT_JOB_EXECUTED)
    add_regular_jobs(scheduler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # A gunicorn worker exits in the same way.
    scheduler.start()
    atexit.register(scheduler.shutdown)
    scheduler.add_job(export, id="export", jobstore="own")
    while True:
        threading.Event().wait(0.1)


if __name__ == "__main__":
    main()
