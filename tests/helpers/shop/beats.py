"""The application of a beat in a ledger test.

Each host that gets the lock brings a batch of tasks, each of which is due once.
"""

import os
import select
import signal
from datetime import UTC, datetime, timedelta
from itertools import count
from random import Random

from celery import Celery, signals
from celery.schedules import schedule

from tests.helpers.shop.batches import batch_of
from tests.helpers.shop.ledger import Ledger, record


class Broken(schedule):
    def is_due(self, last_run_at):
        raise RuntimeError("this time never comes")


ledger = Ledger(os.environ["SHOP_LEDGER"])
chance = Random(f"{os.environ['SHOP_SEED']}/{os.environ['SHOP_HOST']}")
faulty_number, numbers = chance.randrange(6), count()
record("ready")

app = Celery("shop", broker=os.environ["SHOP_BROKER"])
app.conf.update(beat_max_loop_interval=0.1, result_expires=None)
if "DJANGO_SETTINGS_MODULE" not in os.environ:
    for name in (name for ready in ledger.entries("ready") for name in batch_of(ready.host)):
        app.conf.beat_schedule[name] = {
            "task": name,
            "schedule": timedelta(days=1),
            "last_run_at": datetime.now(UTC) - timedelta(days=2),
        }
    app.conf.beat_schedule["never"] = {"task": "never", "schedule": Broken(60)}


@signals.beat_init.connect
def report_start(**_):
    record("began")


@signals.before_task_publish.connect
def request_fault(sender, **_):
    """Request a fault at the worst moment: after a task is recorded, and before it reaches the broker.

    Most hosts wait there for the signal.
    """
    if next(numbers) != faulty_number:
        return
    woken, waking = os.pipe()
    os.set_blocking(waking, False)
    signal.set_wakeup_fd(waking)
    signal.signal(signal.SIGCONT, lambda *_: None)
    waits = chance.random() < float(os.environ["SHOP_WAITING_SHARE"])
    record("sending", task=sender, waits=waits)
    while waits and not ledger.entries("calm") and not select.select([woken], [], [], 0.05)[0]:
        continue
