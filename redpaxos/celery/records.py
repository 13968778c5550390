"""Keep beat's records in the key-value store, so that beat can resume from them on another host.

    beat/LOCK/TASK       when the task was last sent; for a task that was never sent, when its schedule started
    beat/LOCK/##DIGEST   the task's recent timetables

Beat writes records only while it holds its lock. The records are exempt from the quota, because there are at most two
per task.

A new timetable does not apply to the past. A daily task that is moved to 16:00 is not due for yesterday's 16:00, and
neither is a task that is added back after weeks. In a rolling deployment, however, hosts with the old and the new
schedule take turns. A timetable therefore counts as new only if no host has used it for an hour.
"""

from contextlib import suppress
from datetime import datetime, timedelta, tzinfo
from logging import getLogger
from typing import Any

import msgspec

from redpaxos.celery.failures import Failures
from redpaxos.celery.timetables import aware, digest, is_ahead, is_due, timetable_of, zone_of
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Condition, Delete, KeyValueStore, Operation, Put
from redpaxos.recipes.exemption import QuotaExemption
from redpaxos.rpc.kv_messages import KEY_LENGTH

_NOTE_COUNT = 128
"""The number of records that fit in one transaction."""
_DEPLOYMENT = timedelta(hours=1)
"""How long hosts with an old and a new schedule may alternate."""

_Timetables = dict[str, datetime | None]
"""Maps the digest of each timetable of a task to when a host without it took over, or to None while in use."""
_decode_timetables = msgspec.json.Decoder(_Timetables).decode


class Records:
    """The records shared by the beat processes that use one lock."""

    def __init__(self, store: KeyValueStore, guard: Condition, lock: str) -> None:
        self._store = store
        self._guard = guard
        self._exemption = QuotaExemption(getLogger(__name__))
        self.prefix = f"beat/{lock}/"

    def read(self, prefix: str) -> dict[str, bytes]:
        """Return the records whose keys begin with `prefix`."""
        return {item.key: item.value for item in self._store.items(prefix)}

    def write(self, records: dict[str, bytes]) -> bool:
        """Write these records, deleting those with empty values. Returns False if the lock was lost."""
        operations: list[Operation] = [Put(key, value) if value else Delete(key) for key, value in records.items()]
        return all(
            self._write_together(operations[start : start + _NOTE_COUNT])
            for start in range(0, len(operations), _NOTE_COUNT)
        )

    def _write_together(self, operations: list[Operation]) -> bool:
        """Write in one transaction, retrying until the cluster responds. Returns False if the lock was lost."""
        while True:
            try:
                return self._exemption.txn(self._store, [self._guard], operations).succeeded
            except NotDoneError, OutcomeUnknownError:
                # Either the cluster recovers, or `redpaxos lock run` loses the lock and terminates this process.
                continue


class TaskRecords:
    """The records of the tasks in `beat_schedule`. They are written only while the lock is held."""

    def __init__(self, records: Records, failures: Failures) -> None:
        self._records = records
        self._failures = failures
        self._prefix = records.prefix

    def write(self, name: Any, sent_at: datetime) -> bool:
        """Record when this task was last sent. Returns False, and writes nothing, if the lock was lost."""
        return self._records.write({self._key_of(name): _text_of(sent_at)})

    def resume(self, schedule: dict[Any, Any], zone: tzinfo, now: datetime) -> bool:
        """Restore each Celery entry's last run time from its record, and record any changes.

        An entry whose timetable raises an error is removed from the schedule. Returns False if the lock was lost.
        """
        found = self._records.read(self._prefix)
        # Both are keyed by beat/LOCK/##DIGEST: `former` has the recorded timetables, and `current` has this host's.
        former = {key: _decode_timetables(value) for key, value in found.items() if self._has_timetables(key, value)}
        current: dict[str, str] = {}
        changes: dict[str, bytes] = {}
        for name in list(schedule):
            # The last line of the block puts the entry back, so an error leaves it out.
            entry = schedule.pop(name)
            key = self._key_of(name)
            key_of_timetables = self._key_of_timetables(name)
            with self._failures.contain(name, "is skipped, because its next run time cannot be computed"):
                timetable = timetable_of(entry, zone)
                current[key_of_timetables] = timetable
                is_new = _is_new(timetable, former.get(key_of_timetables), now)
                recorded = _time_in(found.get(key, b""))
                entry.last_run_at = (recorded or aware(entry.last_run_at)).astimezone(zone_of(entry, zone))
                # A task counts as sent now if its record is in the future, or if only a new timetable makes it due.
                if is_ahead(name, entry.last_run_at, now) or (is_new and is_due(entry)):
                    entry.last_run_at = now.astimezone(entry.last_run_at.tzinfo)
                # A task without a record also gets one, so that its interval does not restart on each host.
                if entry.last_run_at != recorded:
                    changes[key] = _text_of(entry.last_run_at)
                schedule[name] = entry
        return self._records.write(changes | _changed_timetables(former, current, now))

    def _key_of(self, name: Any) -> str:
        """Return the key of a task's record.

        A name that is not valid text, or is too long, is replaced by its digest.
        """
        key = f"{self._prefix}{name}"
        is_text = isinstance(name, str) and key.encode(errors="replace").decode() == key
        return key if is_text and len(key) <= KEY_LENGTH else f"{self._prefix}#{digest(name)}"

    def _key_of_timetables(self, name: Any) -> str:
        return f"{self._prefix}##{digest(name)}"

    def _has_timetables(self, key: str, value: bytes) -> bool:
        """Return whether this record lists timetables.

        The key alone is ambiguous, because a task name can also begin with ##.
        """
        return key.startswith(f"{self._prefix}##") and value.startswith(b"{")


def _is_new(timetable: str, former: _Timetables | None, now: datetime) -> bool:
    """Return whether no host has recently used this timetable for the task."""
    if former is None:
        return False  # Release 1 of redpaxos records no timetables, so the task may have had this one.
    return timetable not in _recent(former, now)


def _changed_timetables(former: dict[str, _Timetables], current: dict[str, str], now: datetime) -> dict[str, bytes]:
    """Return the timetable records that change when a host with the `current` timetables takes over."""
    changes = {}
    for key in former.keys() | current.keys():
        timetables = _after_takeover(former.get(key, {}), current.get(key), now)
        if timetables != former.get(key):
            changes[key] = msgspec.json.encode(timetables)
    return changes


def _recent(timetables: _Timetables, now: datetime) -> _Timetables:
    """Return only those timetables that other hosts might still be using.

    A timetable that was retired long ago is left out. So is one whose retirement time is far in the future, because
    that time must come from a wrong clock.
    """
    return {
        timetable: gone_at
        for timetable, gone_at in timetables.items()
        if gone_at is None or abs(now - gone_at) < _DEPLOYMENT
    }


def _after_takeover(timetables: _Timetables, current: str | None, now: datetime) -> _Timetables:
    """Return a task's timetables after this host takes over, with all except `current` marked as retired.

    `current` is None if this host does not have the task.
    """
    others: _Timetables = {timetable: gone_at or now for timetable, gone_at in _recent(timetables, now).items()}
    return others if current is None else {**others, current: None}


def _time_in(record: bytes) -> datetime | None:
    """Return the time in a record, or None if there is none."""
    with suppress(ValueError):
        return aware(datetime.fromisoformat(record.decode()))
    return None


def _text_of(time: datetime) -> bytes:
    return time.isoformat().encode()
