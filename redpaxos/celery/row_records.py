"""Record when each django-celery-beat row was last sent, so that beat can resume on another host.

    beat/LOCK/#row/ID   the record of the row with this primary key, as JSON
    beat/LOCK/#tables   the state of the tables when beat last read them, as JSON

The records take precedence over the tables, because a database cannot reject writes from a host that lost the lock.
"""

from datetime import datetime, timedelta, tzinfo
from typing import Any

import msgspec
from celery.schedules import schedstate

from redpaxos.celery.failures import Failures
from redpaxos.celery.records import Records
from redpaxos.celery.scheduler import TaskEntry
from redpaxos.celery.timetables import CLOCK_ERROR, digest, is_ahead, is_due, timetable_of, zone_of
from redpaxos.rpc.futures import FOREVER_SECONDS

_SECOND = timedelta(seconds=1)


class Row(msgspec.Struct, frozen=True):
    """A periodic task as read from its table. All times are in UTC. A one-off row is sent once, and then disabled."""

    id: int
    changed_at: datetime
    is_one_off: bool = False
    has_run: bool = False
    last_run_at: datetime | None = None
    starts_at: datetime | None = None
    expires_at: datetime | None = None
    task: dict[str, Any] | None = None  # The arguments of its entry. None if the row is disabled or cannot be read.
    version: dict[str, Any] = {}  # The column values that an update compares to check that the row is unchanged.


class Reading(msgspec.Struct, frozen=True):
    """The state of the tables just before beat read the rows.

    Beat compares two readings to determine when a row was edited, and whether it is new.
    """

    edited_at: datetime  # The last edit of any table.
    last_id: int  # A row with a higher primary key is new.


class RowEntry(TaskEntry):
    """The task of an enabled row. It is due only between the row's start and its expiry."""

    def __init__(self, *arguments: Any, row: Row, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.row = row

    def is_due(self) -> Any:
        """Return whether to send the task now, and the number of seconds until the next check."""
        now = self.app.now().timestamp()
        if self.row.starts_at and now < self.row.starts_at.timestamp():
            return schedstate(is_due=False, next=self.row.starts_at.timestamp() - now)
        if self.row.expires_at and now >= self.row.expires_at.timestamp():
            return schedstate(is_due=False, next=FOREVER_SECONDS)
        return super().is_due()


class _RowRecord(msgspec.Struct, frozen=True):
    """Beat's stored record of one row."""

    timetable: str  # A digest; empty while the row is disabled.
    # When the row was last sent, or got its timetable. None for an interval that waits for its start.
    since: datetime | None
    is_spent: bool = False  # Whether the row is one-off and was sent, so that beat only needs to disable it.


class RowRecords:
    """The records of all rows. They are read only once, because only the lock holder writes them."""

    def __init__(self, records: Records, failures: Failures) -> None:
        self._records = records
        self._failures = failures
        self._prefix = f"{records.prefix}#row/"
        self._known = {
            int(key.removeprefix(self._prefix)): msgspec.json.decode(value, type=_RowRecord)
            for key, value in records.read(self._prefix).items()
        }
        self._before_sending: dict[int, _RowRecord | None] = {}  # The record replaced by the last write_sent().
        self._key_of_reading = f"{records.prefix}#tables"
        # Release 3 has recorded none.
        recorded_reading = records.read(self._key_of_reading).get(self._key_of_reading, b"null")
        self._reading = msgspec.json.decode(recorded_reading, type=Reading | None)

    def resume(self, rows: list[Row], reading: Reading, app: Any, now: datetime) -> dict[str, RowEntry] | None:
        """Return the entries of the enabled rows, scheduled from their records, and record any changes.

        Returns None if the lock was lost.
        """
        records: dict[int, _RowRecord | None] = dict.fromkeys(self._known)  # A record that stays None is deleted.
        entries = {}
        for row in rows:
            known = self._known.get(row.id)
            # This record preserves the row's time if the row is disabled or cannot be scheduled. One-off rows need
            # none, because they are sent again once enabled, and there may be many of them.
            if not row.is_one_off:
                records[row.id] = _RowRecord(timetable="", since=known.since if known else row.last_run_at)
            if row.task:
                with self._failures.contain(
                    row.task["name"], "is skipped, because its next run time cannot be computed"
                ):
                    entry = RowEntry(app=app, row=row, **row.task)
                    # An edit with no timestamp, or with one in the future, counts as made now.
                    edited_at = min(now, self._edit_of(row, reading) or now)
                    records[row.id] = self._resume(entry, app.timezone, now, edited_at)
                    entries[entry.name] = entry
        # Write the reading last, so that if beat dies here, its successor sees the same edits.
        changes = {} if reading == self._reading else {self._key_of_reading: msgspec.json.encode(reading)}
        self._reading = reading
        is_written = self._write(records) and self._records.write(changes)
        return entries if is_written else None

    def write_sent(self, row: Row, now: datetime) -> bool:
        """Record that the row's task is being sent. Returns False, and writes nothing, if the lock was lost."""
        known = self._known[row.id]
        self._before_sending = {row.id: known}
        return self._write({row.id: _RowRecord(known.timetable, since=now, is_spent=row.is_one_off)})

    def revert(self) -> None:
        """Restore the record replaced by the last write_sent(), because the broker refused the task."""
        self._write(self._before_sending)

    def forget(self, row: Row) -> None:
        """Delete the record of a one-off row that is now disabled."""
        self._write({row.id: None})

    def since(self, row: Row) -> datetime | None:
        """Return the time from which an enabled row's next run is computed."""
        return self._known[row.id].since

    def is_spent(self, row: Row) -> bool:
        """Return whether an enabled row is a one-off row that has already been sent."""
        return self._known[row.id].is_spent

    def _edit_of(self, row: Row, reading: Reading) -> datetime | None:
        """Return the latest time at which a changed row may have been edited, or None if no edit was recorded."""
        former = self._reading
        if former and row.changed_at > former.edited_at:
            return row.changed_at  # The row itself was saved since the last reading.
        if former and former.edited_at == reading.edited_at:
            return None  # No table was edited since the last reading.
        # An edit of the row's timetable, or an action of Django's admin, leaves only the last edit time of any table.
        return max(reading.edited_at, row.changed_at)

    def _is_enabled_again(self, row: Row) -> bool:
        """Return whether the row is a one-off row that was disabled and has been re-enabled."""
        known = self._known.get(row.id)
        if known is None:
            # Of the rows that existed at the last reading, only the disabled one-off rows have no record.
            return self._reading is not None and row.id <= self._reading.last_id
        # A beat may have disabled the row, and died before it deleted the record. Disabling leaves these two values.
        was_disabled_by_beat = not row.has_run and row.last_run_at == known.since
        return known.is_spent and was_disabled_by_beat

    def _resume(self, entry: RowEntry, zone: tzinfo, now: datetime, edited_at: datetime) -> _RowRecord:
        """Set the entry's last run time, and return the row's new record.

        If the row has changed since its last record, `edited_at` is the time of the edit.
        """
        row = entry.row
        is_enabled_again = self._is_enabled_again(row)
        known = None if is_enabled_again else self._known.get(row.id)
        # A different start time, or a switch between one-off and recurring, also counts as a new timetable.
        timetable = digest((timetable_of(entry, zone), row.starts_at and row.starts_at.timestamp(), row.is_one_off))
        has_new_timetable = known is not None and known.timetable != timetable
        since = _counts_since(entry, known, now)
        _count_from(entry, since, zone)
        if is_enabled_again or (has_new_timetable and is_due(entry)):
            # A row that was edited or enabled is not due for the times before the edit.
            since = edited_at if since is None else max(since, edited_at)
            _count_from(entry, since, zone)
        # Without a record, the row's run count shows whether it was sent. With a record, a new timetable allows a
        # one-off row to be sent again.
        if known is None:
            return _RowRecord(timetable, since, is_spent=row.is_one_off and row.has_run)
        return _RowRecord(timetable, since, is_spent=known.is_spent and not has_new_timetable)

    def _write(self, records: dict[int, _RowRecord | None]) -> bool:
        """Store the changed records, and delete those that are None. Returns False if the lock was lost."""
        changes = {row_id: record for row_id, record in records.items() if record != self._known.get(row_id)}
        encoded = {
            f"{self._prefix}{row_id}": msgspec.json.encode(record) if record else b""
            for row_id, record in changes.items()
        }
        if not self._records.write(encoded):
            return False
        for row_id, record in changes.items():
            if record is None:
                del self._known[row_id]
            else:
                self._known[row_id] = record
        return True


def _counts_since(entry: RowEntry, known: _RowRecord | None, now: datetime) -> datetime | None:
    """Return the time from which the row's next run is computed.

    That is when the row was last sent, or when it was saved if it was never sent. Returns None for an interval row that
    has a start time and was never sent.
    """
    row = entry.row
    times = []
    if known and known.since:
        times.append(known.since)
    # Django's own scheduler may have sent the row, before this scheduler or in between.
    if row.last_run_at and row.last_run_at <= now + CLOCK_ERROR:
        times.append(row.last_run_at)
    # Of Celery's timetables, only an interval has `run_every`.
    is_interval_with_start = row.starts_at is not None and hasattr(entry.schedule, "run_every")
    if not times and is_interval_with_start:
        return None
    since = max(times, default=row.changed_at)
    # A time in the future comes from a wrong clock, and must not delay the row.
    return now if is_ahead(entry.name, since, now) else since


def _count_from(entry: RowEntry, since: datetime | None, zone: tzinfo) -> None:
    """Set the entry's last run time to `since`, from which Celery computes the next run.

    A row with a start time gets an earlier last run time until its task has been sent. An interval is then first due
    at the start time, and a crontab at the first matching time from then on.
    """
    start = entry.row.starts_at
    if start and (since is None or since < start):
        since = start - getattr(entry.schedule, "run_every", _SECOND)
    assert since is not None
    entry.last_run_at = since.astimezone(zone_of(entry, zone))
