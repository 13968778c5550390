"""Schedule the tasks in the tables of django-celery-beat on any number of hosts. Each run is sent at most once.

    redpaxos lock run beat -- celery -A shop beat -S redpaxos.celery:DatabaseScheduler

Beat sends a task in the same way as with `Scheduler`. It records the run in the cluster while it holds the lock, and
then hands the task to the broker. The row's `last_run_at` is updated last. Before each task, beat checks whether the
tables were edited, unless it has just read the tables.

A one-off row is *spent* once it has been sent.
"""

import time
from datetime import datetime, timedelta
from typing import Any

from celery.schedules import crontab

from redpaxos.celery.records import Records
from redpaxos.celery.row_records import Reading, RowEntry, RowRecords
from redpaxos.celery.scheduler import Scheduler
from redpaxos.rpc.futures import FOREVER_SECONDS

_REREAD_SECONDS = 300.0
"""How often beat rereads the rows unconditionally, because `QuerySet.update()` and raw SQL leave no trace."""
_REST_FACTOR = 3
"""After reading the rows, beat ignores edits for this multiple of the read time, to leave time for sending."""
_LONGEST_REST = timedelta(seconds=15)
"""Caps the time for which beat ignores edits after a slow read."""


class DatabaseScheduler(Scheduler):
    """Send the tasks of django-celery-beat's tables from one of many hosts, each run at most once.

    It replaces django-celery-beat's own scheduler, and is started like `Scheduler`. Name it with `-S
    redpaxos.celery:DatabaseScheduler`, or in Django's settings::

        CELERY_BEAT_SCHEDULER = "redpaxos.celery:DatabaseScheduler"

    Interval, crontab, solar and clocked rows work, with their time zones, start times and expiry. A row that is enabled
    or rescheduled is not sent for times before that edit, except that a re-enabled clocked row is sent immediately. A
    one-off row is disabled once it is sent. Renaming a row or resetting its `last_run_at` does not repeat a run. While
    the database is unreachable, beat continues with the rows that it has read.

    Edits take effect in about five seconds, or five minutes after `QuerySet.update()`. At each start, beat overwrites
    the rows of the tasks in `beat_schedule`.
    """

    max_interval = 5.0  # An edit therefore takes effect within five seconds.
    _edited_at: datetime  # The last edit of the tables before the rows were read.
    _reread_at = 0.0  # The monotonic time of the next unconditional reread.
    _rest_from: datetime  # From this time until `_rest_until`, beat ignores edits.
    _rest_until: datetime
    _is_sent = False  # Whether the broker may have received the task of this tick.

    def install_default_entries(self, data: Any) -> None:
        """Write Celery's built-in task to its row, as django-celery-beat does."""
        if self.app.conf.result_expires:  # The task deletes expired results, on django-celery-beat's schedule.
            cleanup = {
                "task": "celery.backend_cleanup",
                "schedule": crontab(minute="0", hour="4"),
                "options": {"expire_seconds": 12 * 3600},
            }
            self.update_from_dict({"celery.backend_cleanup": cleanup})

    def update_from_dict(self, tasks: dict[str, Any]) -> None:
        """Write tasks from the settings into their rows."""
        for name, fields in tasks.items():
            self._tables.add(name, fields, self.app, self._failures)

    def schedules_equal(self, old: Any, new: Any) -> bool:
        """Return True, so that beat does not compare all entries in each tick.

        This scheduler rebuilds its agenda itself when the entries change.
        """
        return True

    def apply_entry(self, entry: RowEntry, producer: Any = None) -> None:
        """Send a due task, and record the run in its row."""
        self._is_sent = False
        super().apply_entry(entry, producer)
        # The call above has set the flag, by _record_sent() and _record_refused().
        if not self._is_sent:
            return
        if entry.row.is_one_off:
            self._retire(entry)
        # The record now holds the time of this send.
        elif sent_at := self._row_records.since(entry.row):
            # This is not retried, so the row's `total_run_count` falls behind while the database is unreachable.
            with self._tables.logging_errors():
                self._tables.count_run(entry.row, sent_at)

    def _open(self, records: Records) -> None:
        """Prepare the tables and the row records. The import is deferred until Django is set up."""
        from redpaxos.celery import tables

        self._tables = tables
        self._row_records = RowRecords(records, self._failures)
        # This is read before the tasks of the settings are written, because that writing counts as an edit.
        self._edited_at = tables.last_edit()

    def _record_sent(self, entry: RowEntry) -> bool:
        """Record that the row is being sent. Returns False if the lock was lost."""
        self._is_sent = True
        return self._row_records.write_sent(entry.row, self._now())

    def _record_refused(self, entry: RowEntry) -> None:
        """Revert the record that the row was sent, because the broker refused the task."""
        self._is_sent = False
        self._row_records.revert()

    def _follow_changes(self) -> None:
        """Reread the rows if they may have changed, or if the clock was set back."""
        if self._rest_from <= self._now() < self._rest_until:
            return  # Beat has just read the rows; see _REST_FACTOR.
        with self._tables.logging_errors():
            edited_at = self._tables.last_edit()
            may_have_changed = edited_at != self._edited_at or time.monotonic() >= self._reread_at
            if may_have_changed or self._was_clock_ahead():
                self._edited_at = edited_at
                self._reread_at = 0.0  # Makes the next tick retry if the database fails during this read.
                self._resume()

    def _resume(self) -> None:
        """Schedule each enabled row from the time at which any host last sent it."""
        begin = self._now()
        # Capture the tables' state before reading the rows, so that new and edited rows can be detected.
        reading = Reading(self._edited_at, self._tables.last_id())
        rows = self._tables.read(self.app, self._failures)
        self._reread_at = time.monotonic() + _REREAD_SECONDS
        now = self._now()
        self._ticked_at = now  # Ensures that setting the clock back causes only one reread.
        entries = self._row_records.resume(rows, reading, self.app, now)
        if entries is None:
            raise SystemExit("beat is stopping: the lock was lost")
        self.schedule = entries
        for entry in entries.values():
            if self._row_records.is_spent(entry.row):
                self._retire(entry)
            elif entry.row.expires_at and entry.row.expires_at <= now:
                with self._tables.logging_errors():
                    self._tables.disable_expired(entry.row)
        self._agenda = self._new_agenda()
        end = self._now()
        # Ignore edits for a while, so that frequent edits cannot keep beat from sending.
        self._rest_from = end
        self._rest_until = end + min(_REST_FACTOR * (end - begin), _LONGEST_REST)

    def _retire(self, entry: RowEntry) -> None:
        """Disable a one-off row that was sent. Until that succeeds, the row's record prevents a second send."""
        # The entry stays in the schedule, because the agenda has its name. With this `retry_at` it is never due.
        self.schedule[entry.name].retry_at = time.monotonic() + FOREVER_SECONDS
        with self._tables.logging_errors():
            if self._tables.disable_spent(entry.row, self._row_records.since(entry.row)):
                self._row_records.forget(entry.row)
                return
        # The row was edited, or the database failed. The next read of the rows retries.
        self._reread_at = time.monotonic() + self.max_interval
