"""Read and update the tables of django-celery-beat. Django has to be set up before this module is imported.

Every update is one statement that sets only beat's own columns. So a host that was frozen cannot undo an edit, or bring a row back.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from logging import getLogger
from typing import Any

from django.conf import settings
from django.db import Error, close_old_connections, connections
from django.db.models import F
from django.utils import timezone
from django_celery_beat.models import PeriodicTask, PeriodicTasks
from django_celery_beat.schedulers import ModelEntry

from redpaxos.celery.row_notes import Row
from redpaxos.celery.timetables import aware

_NEVER = datetime(1970, 1, 1, tzinfo=UTC)

_log = getLogger(__name__)


@contextmanager
def logging_errors() -> Iterator[None]:
    """Log an error of the database instead of raising it. The next statement connects again."""
    try:
        yield
    except Error as error:
        _log.error("the database failed, and beat goes on with the rows that it has: %s", " ".join(str(error).split()))
        connections.close_all()


def last_edit() -> datetime:
    """Return when a row of any table was last saved or deleted."""
    close_old_connections()
    return _local(PeriodicTasks.last_change()) or _NEVER


def add(name: str, fields: dict[str, Any], app: Any) -> None:
    """Write a task of the settings into its row. A task that no row can hold is logged."""
    try:
        ModelEntry.from_entry(name, app=app, **fields)
    except Error:
        raise
    except Exception as error:
        _log.error("task %.100s of the settings is left out: %r", name, error)


def read(app: Any) -> list[Row]:
    """Return all rows but the one-off rows that are disabled, which pile up."""
    models = PeriodicTask.objects.exclude(one_off=True, enabled=False).select_related("interval", "crontab", "solar", "clocked")
    return [_row_of(model, app) for model in models]


def count_run(row: Row, sent_at: datetime) -> None:
    """Show in the row that it was sent."""
    PeriodicTask.objects.filter(pk=row.id).update(last_run_at=_stored(sent_at), total_run_count=F("total_run_count") + 1)


def disable_spent(row: Row, sent_at: datetime | None) -> bool:
    """Disable a one-off row that was sent. Returns False, and leaves the row alone, if it was edited since it was read."""
    unchanged = PeriodicTask.objects.filter(pk=row.id, **row.version)
    return bool(unchanged.update(enabled=False, total_run_count=0, last_run_at=sent_at and _stored(sent_at)))


def disable_expired(row: Row) -> None:
    """Disable a row whose time is over, unless it was edited since it was read."""
    PeriodicTask.objects.filter(pk=row.id, **row.version).update(enabled=False)


def _row_of(model: Any, app: Any) -> Row:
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
        task=_task_of(model, app) if model.enabled else None,
        version=version,
    )


def _task_of(model: Any, app: Any) -> dict[str, Any] | None:
    """Return the arguments of the row's entry, as django-celery-beat reads them. A row that it cannot read is logged."""
    try:
        entry = ModelEntry(model, app=app)
    except Error:
        raise
    except Exception as error:
        _log.error("task %.100s is left out, because its row cannot be read: %r", model.name, error)
        return None
    # ModelEntry logs and disables a row whose arguments are no JSON.
    return {name: getattr(entry, name) for name in ("name", "task", "schedule", "args", "kwargs", "options")} if model.enabled else None


def _local(time: datetime | None) -> datetime | None:
    """Return a time that Django wrote in UTC. Without USE_TZ it wrote the time of TIME_ZONE."""
    return time and (time if time.tzinfo else time.replace(tzinfo=timezone.get_default_timezone())).astimezone(UTC)


def _stored(time: datetime) -> datetime:
    return time if settings.USE_TZ else time.astimezone(UTC).replace(tzinfo=None)
