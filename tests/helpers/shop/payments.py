"""A Celery worker with a queue of its own, which pays through `once` and `OnceTask`, and records that in the ledger."""

import os
import threading

from celery import Celery, signals

from redpaxos.celery import OnceTask
from redpaxos.errors import LockLostError, NotDoneError
from redpaxos.once import current_token, once
from tests.helpers.shop.ledger import Ledger, record

TTL_SECONDS = 1

app = Celery("payments", broker=os.environ["REDPAXOS_REDIS"])
app.conf.task_default_queue = f"host-{os.environ['SHOP_HOST']}"


def pay(job):
    """Return the token of this run, as soon as the test lets it end."""
    record("began", job=job, token=current_token())
    ledger = Ledger(os.environ["SHOP_LEDGER"])
    while not ledger.entries("may end", job=job):
        threading.Event().wait(0.05)
    return current_token()


def call(job):
    """Call a function under `once` until there is an outcome, as the broker delivers a task until then."""
    while True:
        try:
            return once(key="{job}", if_died=job.split("/")[1], ttl=TTL_SECONDS)(pay)(job)
        except LockLostError:
            record("dropped", job=job)
        except NotDoneError:
            continue


for if_died in ("repeat", "raise"):
    app.task(name=f"task/{if_died}", base=OnceTask, once_if_died=if_died, once_ttl=TTL_SECONDS)(pay)
    app.task(name=f"function/{if_died}")(call)


@signals.task_postrun.connect
def record_outcome(args, retval, state, **_):
    if state != "REJECTED":
        record("got", job=args[0], outcome=retval if state == "SUCCESS" else type(retval).__name__)
    elif isinstance(retval.reason, LockLostError):
        record("dropped", job=args[0])


@signals.worker_ready.connect
def record_ready(**_):
    record("ready")
