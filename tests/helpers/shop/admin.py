"""Create the tables, add a batch of rows for each beat that starts, and edit a row twenty times a second."""

import os
import time
from datetime import timedelta
from itertools import cycle
from random import Random

import django
from django.core.management import call_command
from django.db import transaction
from django.utils import timezone

from tests.helpers.shop.batches import batch_of
from tests.helpers.shop.ledger import Ledger, record

django.setup()
from django_celery_beat.models import ClockedSchedule, CrontabSchedule, IntervalSchedule, PeriodicTask  # noqa: E402


def add(name, kind):
    """Add a row that is due now, and never again during a test."""
    now = timezone.now()
    columns = {"one_off": kind in ("clocked", "one-off"), "last_run_at": now - timedelta(days=800)}
    if kind == "clocked":
        columns["clocked"] = ClockedSchedule.objects.create(clocked_time=now)
    elif kind == "crontab":
        day = now - timedelta(days=40)
        columns["crontab"] = CrontabSchedule.objects.create(minute=0, hour=0, day_of_month=1, month_of_year=day.month)
    elif kind == "never":
        columns["crontab"] = CrontabSchedule.objects.create(day_of_month=30, month_of_year=2)
    else:
        columns["interval"] = IntervalSchedule.objects.create(every=1, period="days")
    return PeriodicTask.objects.create(name=name, task=name, enabled=kind != "disabled", **columns)


call_command("migrate", run_syncdb=True, verbosity=0)
ledger, chance = Ledger(os.environ["SHOP_LEDGER"]), Random(os.environ["SHOP_SEED"])
rows, batch_count = [add(kind, kind) for kind in ("disabled", "never")], 0
record("migrated")
while True:
    with transaction.atomic():
        for ready in ledger.entries("ready")[batch_count:]:
            rows += map(add, batch_of(ready.host), cycle(("interval", "crontab", "clocked", "one-off")))
            batch_count += 1
        row = chance.choice(rows[-24:])
        row.description += "."
        row.save(update_fields=["description", "date_changed"])
    time.sleep(0.05)
