"""Read and update the tables of django-celery-beat. Django has to be set up before this module is imported.

Every update is one statement that sets only beat's own columns. So a host that was frozen cannot undo an edit, or bring
a row back.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from logging import getLogger
from typing import Any

from django.conf import settings
from django.db import (
    Error,
    InterfaceError,
    InternalError,
    OperationalError,
    ProgrammingError,
    close_old_connections,
    connections,
)
from django.db.models import F, Max
from django.utils import timezone
from django_celery_beat.models import PeriodicTask, PeriodicTasks
from django_celery_beat.schedulers import ModelEntry

from redpaxos.celery.failures import Failures
from redpaxos.celery.row_records import Row
from redpaxos.celery.timetables import aware, one_line

_NEVER = datetime(1970, 1, 1, tzinfo=UTC)
"""The placeholder for a missing edit time. It is earlier than any real time."""
_DATABASE_ERRORS = (InterfaceError, InternalError, OperationalError, ProgrammingError)
"""Errors that affect the whole database. Any other error is caused by the values of a row."""
_UNREADABLE = "is skipped, because its row cannot be read"

_log = getLogger(__name__)


@contextmanager
def logging_errors() -> Iterator[None]:
    """Log a database error instead of raising it. The next statement reconnects."""
    try:
        yield
    except Error as error:
        _log.error("the database failed; beat continues with the cached schedule: %s", one_line(error))
        connections.close_all()


def last_edit() -> datetime:
    """Return when a row of any table was last saved or deleted."""
    close_old_connections()  # Django does this between requests, which beat does not have.
    return _in_utc(PeriodicTasks.last_change()) or _NEVER


def last_id() -> int:
    """Return the highest primary key of all rows."""
    return PeriodicTask.objects.aggregate(last=Max("pk"))["last"] or 0


def add(name: str, fields: dict[str, Any], app: Any, failures: Failures) -> None:
    """Write a task from the settings to its row. Logs a task that cannot be stored in a row."""
    with failures.contain(name, "from the settings is skipped", but_not=_DATABASE_ERRORS):
        ModelEntry.from_entry(name, app=app, **fields)


def read(app: Any, failures: Failures) -> list[Row]:
    """Return all rows except the disabled one-off rows, which accumulate.

    An unreadable row is logged, and returned without a task.
    """
    models = PeriodicTask.objects.exclude(one_off=True, enabled=False)
    with_timetables = models.select_related("interval", "crontab", "solar", "clocked")
    return _rows_of(with_timetables.order_by("pk"), app, failures)


def count_run(row: Row, sent_at: datetime) -> None:
    """Update the row's last run time and run count."""
    PeriodicTask.objects.filter(pk=row.id).update(
        last_run_at=_for_column(sent_at), total_run_count=F("total_run_count") + 1
    )


def disable_spent(row: Row, sent_at: datetime | None) -> bool:
    """Disable a one-off row that was sent. Returns False, and changes nothing, if the row was edited meanwhile."""
    unchanged = PeriodicTask.objects.filter(pk=row.id, **row.version)  # `version` has columns as they were read.
    # RowRecords recognises a row that beat has disabled by this count and this time.
    return bool(unchanged.update(enabled=False, total_run_count=0, last_run_at=sent_at and _for_column(sent_at)))


def disable_expired(row: Row) -> None:
    """Disable an expired row, unless it was edited since it was read."""
    PeriodicTask.objects.filter(pk=row.id, **row.version).update(enabled=False)


def _rows_of(models: Any, app: Any, failures: Failures) -> list[Row]:
    """Return the rows of a query, which is ordered by primary key.

    One bad value, such as an unknown time zone, makes Django fail the whole query. The query is then bisected to
    isolate the bad row. That row is logged, and returned without a task.
    """
    try:
        return [_row_of(model, app, failures) for model in models.all()]
    except _DATABASE_ERRORS:
        raise
    except Exception:
        found = list(models.values_list("pk", "name"))
        if len(found) == 1:
            _, name = found[0]
            with failures.contain(name, _UNREADABLE):  # This logs and suppresses the error.
                raise
    if len(found) <= 1:  # `found` is empty if the bad row was deleted meanwhile.
        return [Row(id=row_id, changed_at=_NEVER) for row_id, _ in found]
    middle_id, _ = found[len(found) // 2]
    first_half = _rows_of(models.filter(pk__lt=middle_id), app, failures)
    second_half = _rows_of(models.filter(pk__gte=middle_id), app, failures)
    return first_half + second_half


def _row_of(model: Any, app: Any, failures: Failures) -> Row:
    """Convert a Django PeriodicTask to a Row."""
    # The version is taken first, because _task_of() makes a ModelEntry, which fills in an empty `last_run_at`.
    version = {"date_changed": model.date_changed, "last_run_at": model.last_run_at}
    return Row(
        id=model.pk,
        is_one_off=model.one_off or model.clocked_id is not None,  # A clocked row has only one time.
        has_run=model.total_run_count > 0,
        # Without USE_TZ, django-celery-beat treats these three as UTC.
        last_run_at=model.last_run_at and aware(model.last_run_at),
        starts_at=model.start_time and aware(model.start_time),
        expires_at=model.expires and aware(model.expires),
        changed_at=_in_utc(model.date_changed) or _NEVER,
        task=_task_of(model, app, failures) if model.enabled else None,
        version=version,
    )


def _task_of(model: Any, app: Any, failures: Failures) -> dict[str, Any] | None:
    """Return the arguments for the row's entry, as django-celery-beat reads them.

    If django-celery-beat cannot read the row, the error is logged and the result is None.
    """
    with failures.contain(model.name, _UNREADABLE):
        entry = ModelEntry(model, app=app)
        # ModelEntry logs and disables a row whose arguments are not valid JSON.
        if model.enabled:
            return {name: getattr(entry, name) for name in ("name", "task", "schedule", "args", "kwargs", "options")}
    return None


def _in_utc(time: datetime | None) -> datetime | None:
    """Convert a timestamp written by Django to UTC. Without USE_TZ, Django writes naive times in TIME_ZONE."""
    if time is None:
        return None
    if time.tzinfo is None:
        time = time.replace(tzinfo=timezone.get_default_timezone())
    return time.astimezone(UTC)


def _for_column(time: datetime) -> datetime:
    """Convert a time to the form that django-celery-beat uses for `last_run_at`. Without USE_TZ, that is naive UTC."""
    return time if settings.USE_TZ else time.astimezone(UTC).replace(tzinfo=None)
