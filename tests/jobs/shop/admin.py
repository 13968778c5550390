"""Make the tables, and edit them as the test asks in the list `edits`: each entry has names of rows, with what to do."""

import json
from datetime import timedelta

import django
from django.core.management import call_command
from django.db import transaction
from django.utils import timezone

from tests.jobs.shop.tasks import broker, tell

django.setup()
from django_celery_beat.models import ClockedSchedule, CrontabSchedule, IntervalSchedule, PeriodicTask  # noqa: E402


def add(name, kind):
    """Add a row that is due now, and never again during a test."""
    now = timezone.now()
    columns = {"one_off": kind in ("clocked", "one-off"), "last_run_at": now - timedelta(days=800)}
    if kind == "clocked":
        columns["clocked"] = ClockedSchedule.objects.create(clocked_time=now)
    elif kind == "crontab":
        day = now - timedelta(days=30)
        columns["crontab"] = CrontabSchedule.objects.create(minute=0, hour=0, day_of_month=1, month_of_year=day.month)
    else:
        columns["interval"] = IntervalSchedule.objects.create(every=1, period="days")
    PeriodicTask.objects.create(name=name, task="receive", args=json.dumps([name]), enabled=kind != "disabled", **columns)


def edit(name, what):
    if what == "describe":
        row = PeriodicTask.objects.get(name=name)
        row.description = "edited"
        row.save(update_fields=["description", "date_changed"])
    else:
        add(name, what)


call_command("migrate", run_syncdb=True, verbosity=0)
while True:
    edits = json.loads(broker.blpop("edits")[1])
    with transaction.atomic():
        for name, what in edits.items():
            edit(name, what)
    tell("edited", None)
