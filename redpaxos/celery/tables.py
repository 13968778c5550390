"""Read and update the tables of django-celery-beat. Django has to be set up before this module is imported.

Every update is one statement that sets only beat's own columns. So a host that was frozen cannot undo an edit, or bring a row back.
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
from redpaxos.celery.row_notes import Row
from redpaxos.celery.timetables import aware, one_line

_NEVER = datetime(1970, 1, 1, tzinfo=UTC)
_OF_NO_ROW = (InterfaceError, InternalError, OperationalError, ProgrammingError)
"""The errors that the database has as a whole. Any other error comes from the values of a row."""
_UNREADABLE = "is left out, because its row cannot be read"

_log = getLogger(__name__)


@contextmanager
def logging_errors() -> Iterator[None]:
    """Log an error of the database instead of raising it. The next statement connects again."""
    try:
        yield
    except Error as error:
        _log.error("the database failed, and beat goes on with the rows that it has: %s", one_line(error))
        connections.close_all()


def last_edit() -> datetime:
    """Return when a row of any table was last saved or deleted."""
    close_old_connections()
    return _local(PeriodicTasks.last_change()) or _NEVER


def last_id() -> int:
    """Return the highest primary key of all rows."""
    return PeriodicTask.objects.aggregate(last=Max("pk"))["last"] or 0


def add(name: str, fields: dict[str, Any], app: Any, failures: Failures) -> None:
    """Write a task of the settings into its row. A task that no row can hold is logged."""
    with failures.contain(name, "of the settings is left out", but_not=_OF_NO_ROW):
        ModelEntry.from_entry(name, app=app, **fields)


def read(app: Any, failures: Failures) -> list[Row]:
    """Return all rows but the one-off rows that are disabled, which pile up. A row that cannot be read is logged, and has no task."""
    models = PeriodicTask.objects.exclude(one_off=True, enabled=False).select_related(
        "interval", "crontab", "solar", "clocked"
    )
    return _rows_of(models.order_by("pk"), app, failures)


def count_run(row: Row, sent_at: datetime) -> None:
    """Show in the row that it was sent."""
    PeriodicTask.objects.filter(pk=row.id).update(
        last_run_at=_stored(sent_at), total_run_count=F("total_run_count") + 1
    )


def disable_spent(row: Row, sent_at: datetime | None) -> bool:
    """Disable a one-off row that was sent. Returns False, and leaves the row alone, if it was edited since it was read."""
    unchanged = PeriodicTask.objects.filter(pk=row.id, **row.version)
    return bool(unchanged.update(enabled=False, total_run_count=0, last_run_at=sent_at and _stored(sent_at)))


def disable_expired(row: Row) -> None:
    """Disable a row whose time is over, unless it was edited since it was read."""
    PeriodicTask.objects.filter(pk=row.id, **row.version).update(enabled=False)


def _rows_of(models: Any, app: Any, failures: Failures) -> list[Row]:
    """Return the rows of a query. One value, such as an unknown time zone, makes Django fail the whole query, which is then halved."""
    try:
        return [_row_of(model, app, failures) for model in models.all()]
    except _OF_NO_ROW:
        raise
    except Exception:
        found = list(models.values_list("pk", "name"))
        if len(found) == 1:
            with failures.contain(found[0][1], _UNREADABLE):
                raise
    if len(found) <= 1:
        return [Row(id=row_id, changed_at=_NEVER) for row_id, _ in found]
    middle = found[len(found) // 2][0]
    return _rows_of(models.filter(pk__lt=middle), app, failures) + _rows_of(
        models.filter(pk__gte=middle), app, failures
    )


def _row_of(model: Any, app: Any, failures: Failures) -> Row:
    # Before ModelEntry fills in `last_run_at`.
    version = {"date_changed": model.date_changed, "last_run_at": model.last_run_at}
    return Row(
        id=model.pk,
        is_one_off=model.one_off or model.clocked_id is not None,
        has_run=model.total_run_count > 0,
        # Without USE_TZ, django-celery-beat takes these three for UTC.
        last_run_at=model.last_run_at and aware(model.last_run_at),
        starts_at=model.start_time and aware(model.start_time),
        expires_at=model.expires and aware(model.expires),
        changed_at=_local(model.date_changed) or _NEVER,
        task=_task_of(model, app, failures) if model.enabled else None,
        version=version,
    )


def _task_of(model: Any, app: Any, failures: Failures) -> dict[str, Any] | None:
    """Return the arguments of the row's entry, as django-celery-beat reads them. A row that it cannot read is logged."""
    with failures.contain(model.name, _UNREADABLE):
        entry = ModelEntry(model, app=app)
        # ModelEntry logs and disables a row whose arguments are no JSON.
        if model.enabled:
            return {name: getattr(entry, name) for name in ("name", "task", "schedule", "args", "kwargs", "options")}
    return None


def _local(time: datetime | None) -> datetime | None:
    """Return a time that Django wrote in UTC. Without USE_TZ it wrote the time of TIME_ZONE."""
    return time and (time if time.tzinfo else time.replace(tzinfo=timezone.get_default_timezone())).astimezone(UTC)


def _stored(time: datetime) -> datetime:
    return time if settings.USE_TZ else time.astimezone(UTC).replace(tzinfo=None)
