"""Remember when the rows of django-celery-beat were last sent, so that beat goes on from there on the next host.

    beat/LOCK/#row/ID   the note of the row with this primary key, as JSON

The notes decide, not the tables: no database can refuse the write of a host that has lost the lock.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta, tzinfo
from typing import Any

import msgspec
from celery.schedules import schedstate

from redpaxos.celery.notes import Notes
from redpaxos.celery.scheduler import TaskEntry
from redpaxos.celery.timetables import CLOCK_ERROR, digest, is_ahead, is_due, timetable_of, zone_of
from redpaxos.rpc.futures import FOREVER_SECONDS

_SECOND = timedelta(seconds=1)


class Row(msgspec.Struct, frozen=True):
    """A periodic task as its table had it. All times are in UTC."""

    id: int
    is_one_off: bool
    has_run: bool
    last_run_at: datetime | None
    changed_at: datetime
    starts_at: datetime | None
    expires_at: datetime | None
    task: dict[str, Any] | None  # The arguments of its entry. None if the row is disabled or cannot be read.
    version: dict[str, Any]  # The values of columns by which an update knows that the row is unchanged.


class RowEntry(TaskEntry):
    """The task of an enabled row. It is due only between the row's start and its expiry."""

    def __init__(self, *arguments: Any, row: Row, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.row = row

    def is_due(self) -> Any:
        """Return whether to send the task now, and after how many seconds to ask again."""
        now = self.app.now().timestamp()
        if self.row.starts_at and now < self.row.starts_at.timestamp():
            return schedstate(False, self.row.starts_at.timestamp() - now)
        if self.row.expires_at and now >= self.row.expires_at.timestamp():
            return schedstate(False, FOREVER_SECONDS)
        return super().is_due()


class _Note(msgspec.Struct, frozen=True):
    """What beat knows of a row."""

    timetable: str  # A digest; empty while the row is disabled.
    since: datetime | None  # When the row was last sent, or got its timetable. None for an interval that waits for its start.
    is_spent: bool = False  # Whether the row is one-off and was sent, so that beat has only to disable it.


class RowNotes:
    """The notes about the rows. They are read once, since no other beat writes them while this one holds the lock."""

    def __init__(self, notes: Notes) -> None:
        self._notes = notes
        self._prefix = f"{notes.prefix}#row/"
        self._known = {
            int(key.removeprefix(self._prefix)): msgspec.json.decode(value, type=_Note) for key, value in notes.read(self._prefix).items()
        }
        self._before_sending: dict[int, _Note | None] = {}

    def resume(self, rows: Iterable[Row], entries: Iterable[RowEntry], zone: tzinfo, now: datetime, edited_at: datetime) -> bool:
        """Let the time of each entry count from its note, and note what has changed. Returns False if the lock was lost.

        `edited_at` is the time of the last edit of any table.
        """
        notes: dict[int, _Note | None] = dict.fromkeys(self._known)
        for row in rows:
            # A one-off row that is enabled again is sent again. So it needs no note, and there may be many.
            if not row.is_one_off:
                known = self._known.get(row.id)
                notes[row.id] = _Note("", known.since if known else row.last_run_at)
        for entry in entries:
            notes[entry.row.id] = _resume(entry, self._known.get(entry.row.id), zone, now, edited_at)
        return self._write(notes)

    def write_sent(self, row: Row, now: datetime) -> bool:
        """Note that the row is sent. Returns False, and writes nothing, if the lock was lost."""
        known = self._known[row.id]
        self._before_sending = {row.id: known}
        return self._write({row.id: _Note(known.timetable, now, row.is_one_off)})

    def take_back(self) -> None:
        """Take back the last write_sent()."""
        self._write(self._before_sending)

    def forget(self, row: Row) -> None:
        """Delete the note of a one-off row that is disabled now."""
        self._write({row.id: None})

    def since(self, row: Row) -> datetime | None:
        """Return since when the time of an enabled row counts."""
        return self._known[row.id].since

    def is_spent(self, row: Row) -> bool:
        """Return whether an enabled row is one-off, and was sent."""
        return self._known[row.id].is_spent

    def _write(self, notes: dict[int, _Note | None]) -> bool:
        changes = {row_id: note for row_id, note in notes.items() if note != self._known.get(row_id)}
        if not self._notes.write(
            {f"{self._prefix}{row_id}": msgspec.json.encode(note) if note else b"" for row_id, note in changes.items()}
        ):
            return False
        for row_id, note in changes.items():
            if note is None:
                del self._known[row_id]
            else:
                self._known[row_id] = note
        return True


def _resume(entry: RowEntry, known: _Note | None, zone: tzinfo, now: datetime, edited_at: datetime) -> _Note:
    """Set the entry's time of the last run, and return its note."""
    row = entry.row
    timetable = digest((timetable_of(entry, zone), row.starts_at and row.starts_at.timestamp(), row.is_one_off))
    # Django's own scheduler may have sent the row, before this one or in between.
    times = [known.since if known else None, row.last_run_at if row.last_run_at and row.last_run_at <= now + CLOCK_ERROR else None]
    since = max(filter(None, times), default=None)
    if since is None and not (row.starts_at and hasattr(entry.schedule, "run_every")):
        since = row.changed_at
    if since and is_ahead(entry.name, since, now):
        since = now
    _count_from(entry, since, zone)
    if known and known.timetable != timetable and is_due(entry):
        # A row that was edited or enabled is not due for the times before.
        since = max(filter(None, (since, min(now, max(edited_at, row.changed_at)))))
        _count_from(entry, since, zone)
    is_spent = known.is_spent and known.timetable == timetable if known else row.is_one_off and row.has_run
    return _Note(timetable, since, is_spent)


def _count_from(entry: RowEntry, since: datetime | None, zone: tzinfo) -> None:
    """Set the entry's time of the last run. An interval is first due at the row's start, a crontab at its first time from then on."""
    start = entry.row.starts_at
    if start and (since is None or since < start):
        since = start - getattr(entry.schedule, "run_every", _SECOND)
    assert since is not None
    entry.last_run_at = since.astimezone(zone_of(entry, zone))
