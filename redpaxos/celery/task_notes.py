"""Remember when Celery's tasks were last sent, so that beat goes on from there on the next host.

    beat/LOCK/TASK       when the task was last sent; for a task that was never sent, since when its time counts
    beat/LOCK/##DIGEST   the timetables that the task has had lately

A daily task that moves to 16:00 is not due for yesterday's 16:00, nor is a task that comes back after weeks. But in a rolling deployment
hosts with the old and the new schedule take turns. So a timetable is only new if no host has had it for an hour.
"""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from hashlib import blake2b
from logging import getLogger
from typing import Any

import msgspec

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Condition, KeyValueStore, Put
from redpaxos.rpc.kv_messages import KEY_LENGTH

CLOCK_ERROR = timedelta(minutes=1)
"""The clocks of two hosts may differ by this much. What the faster one has sent must not be due again on the other."""
_DEPLOYMENT = timedelta(hours=1)
_NOTE_COUNT = 128
"""How many notes fit into one transaction."""
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")

_Timetables = dict[str, datetime | None]
"""A task's timetables, by their digests: None while hosts have the timetable, or when a host without it took over."""
_decode_timetables = msgspec.json.Decoder(_Timetables).decode

_log = getLogger(__name__)


class TaskNotes:
    """The notes about the tasks of one beat. They are written only while the lock is held."""

    def __init__(self, store: KeyValueStore, guard: Condition, lock: str) -> None:
        self._store = store
        self._guard = guard
        self._prefix = f"beat/{lock}/"

    def write(self, name: Any, sent_at: datetime) -> bool:
        """Note when this task was last sent. Returns False, and writes nothing, if the lock was lost."""
        return self._put({self._key_of(name): _text_of(sent_at)})

    def resume(self, schedule: dict[Any, Any], zone: tzinfo, now: datetime) -> bool:
        """Let the time of each of Celery's entries count from its note, and note what is new. Returns False if the lock was lost."""
        found = {item.key: item.value for item in self._store.items(self._prefix)}
        former = {key: _decode_timetables(value) for key, value in found.items() if self._has_timetables(key, value)}
        current = {self._key_of_timetables(name): _timetable_of(entry, zone) for name, entry in schedule.items()}
        changes: dict[str, bytes] = {}
        for name, entry in schedule.items():
            key, key_of_timetables = self._key_of(name), self._key_of_timetables(name)
            # Release 1 notes no timetables, so a task that has none is not new.
            is_new = key_of_timetables in former and current[key_of_timetables] not in _recent(former[key_of_timetables], now)
            noted = _time_in(found.get(key, b""))
            entry.last_run_at = (noted or _aware(entry.last_run_at)).astimezone(_zone_of(entry, zone))
            if _is_ahead(entry, now) or (is_new and _is_due(entry)):
                entry.last_run_at = now.astimezone(entry.last_run_at.tzinfo)
            if entry.last_run_at != noted:
                changes[key] = _text_of(entry.last_run_at)
        for key in former.keys() | current.keys():
            timetables = _after_takeover(former.get(key, {}), current.get(key), now)
            if timetables != former.get(key):
                changes[key] = msgspec.json.encode(timetables)
        return self._put(changes)

    def _put(self, notes: dict[str, bytes]) -> bool:
        operations = [Put(key, value) for key, value in notes.items()]
        return all(self._put_together(operations[start : start + _NOTE_COUNT]) for start in range(0, len(operations), _NOTE_COUNT))

    def _put_together(self, operations: list[Put]) -> bool:
        while True:
            try:
                return self._store.txn([self._guard], operations).succeeded
            except (NotDoneError, OutcomeUnknownError):
                continue  # Either the cluster comes back, or `redpaxos lock run` cannot keep the lock and ends this process.

    def _key_of(self, name: Any) -> str:
        """Return the key of a task's note, which has the digest of a name that is too long for a key or no text."""
        key = f"{self._prefix}{name}"
        is_key = isinstance(name, str) and len(key) <= KEY_LENGTH and key.encode(errors="replace").decode() == key
        return key if is_key else f"{self._prefix}#{_digest(name)}"

    def _key_of_timetables(self, name: Any) -> str:
        return f"{self._prefix}##{_digest(name)}"

    def _has_timetables(self, key: str, value: bytes) -> bool:
        """Return whether this is no note of a task whose name begins like the keys of timetables."""
        return key.startswith(f"{self._prefix}##") and value.startswith(b"{")


def _timetable_of(entry: Any, zone: tzinfo) -> str:
    """Return the digest of an entry's timetable. Celery pickles the same arguments, so they do not change with its version."""
    return _digest((entry.schedule.__reduce__()[:2], str(zone)))


def _recent(timetables: _Timetables, now: datetime) -> _Timetables:
    """Return the timetables that other hosts may still have. A time in the future is that of a wrong clock."""
    return {timetable: gone_at for timetable, gone_at in timetables.items() if gone_at is None or abs(now - gone_at) < _DEPLOYMENT}


def _after_takeover(timetables: _Timetables, current: str | None, now: datetime) -> _Timetables:
    """Return a task's timetables after a host took over that has the current one, or does not have the task."""
    others: _Timetables = {timetable: gone_at or now for timetable, gone_at in _recent(timetables, now).items()}
    return others if current is None else {**others, current: None}


def _zone_of(entry: Any, zone: tzinfo) -> tzinfo:
    """Return the time zone in which Celery evaluates the entry's timetable.

    Celery adds days to the time of the last run. With the offset of another zone or season the sum would be an hour off.
    """
    return (entry.schedule.nowfun and entry.default_now().tzinfo) or zone


def _is_ahead(entry: Any, now: datetime) -> bool:
    """Return whether the note is from a host whose clock was wrong, and log that."""
    is_ahead = bool(entry.last_run_at.astimezone(UTC) > now + CLOCK_ERROR)
    if is_ahead:
        _log.warning("task %.100s was last sent at %s, which is in the future: it counts as sent now", entry.name, entry.last_run_at)
    return is_ahead


def _is_due(entry: Any) -> bool:
    with suppress(Exception):  # Beat itself reports a timetable that cannot be evaluated.
        return bool(entry.is_due()[0])
    return False


def _time_in(note: bytes) -> datetime | None:
    """Return the time in a note, or None if there is none."""
    with suppress(ValueError):
        return _aware(datetime.fromisoformat(note.decode()))
    return None


def _aware(time: datetime) -> datetime:
    """Return the time with its zone, which is UTC if it has none, as in Celery."""
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def _text_of(time: datetime) -> bytes:
    return time.isoformat().encode()


def _digest(value: Any) -> str:
    """Return a short digest of what the value looks like, which is the same in every process."""
    return blake2b(_ADDRESS.sub("", repr(value)).encode(), digest_size=8).hexdigest()
