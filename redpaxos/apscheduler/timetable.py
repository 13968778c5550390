"""Keep APScheduler's jobs in the key-value store. Each change of a job is one transaction, which fails if the job has changed.

apscheduler/NAME/job/ID        the job
apscheduler/NAME/due/TIME/ID   empty: these keys sort the jobs by their next run
apscheduler/NAME/last/ID       the time of the last run that was started; it outlasts the job, for a week
"""

import pickle
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from redpaxos.kv import Condition, Delete, Expiring, Item, KeyValueStore, Operation, Put, Subject

_LAST_RUN_SECONDS = 7 * 24 * 60 * 60.0
_PICKLE_PROTOCOL = 5
"""Fixed, so that hosts with different Pythons read each other's jobs."""


class _Value(msgspec.Struct, frozen=True):
    """A job as the store has it."""

    due: str  # The TIME in its key under due/; empty while the job is paused.
    state: bytes  # Pickled, as in APScheduler's own stores.


class Stored(msgspec.Struct, frozen=True):
    """What the store had of one job id, at one moment."""

    id: str
    job: Item | None
    last: Item | None

    @property
    def last_run(self) -> datetime | None:
        """Return the time of the last run that was started."""
        return datetime.fromisoformat(self.last.value.decode()) if self.last else None


class Timetable:
    """The jobs under one name."""

    def __init__(self, store: KeyValueStore, name: str) -> None:
        self._store = store
        self._jobs, self._due, self._last = (f"apscheduler/{name}/{part}/" for part in ("job", "due", "last"))

    def read(self, job_id: str) -> Stored:
        """Return what the store has of a job. The two reads may differ in time, which replace() notices."""
        return Stored(job_id, self._store.get(self._jobs + job_id), self._store.get(self._last + job_id))

    def jobs(self) -> Iterator[Item]:
        """Yield all jobs."""
        return self._store.items(self._jobs)

    def ids(self) -> list[str]:
        """Return the ids of all jobs."""
        return [item.key.removeprefix(self._jobs) for item in self.jobs()]

    def due_ids(self, now: datetime) -> list[str]:
        """Return the ids of the jobs that are due, the earliest first."""
        keys: list[str] = []
        while True:
            page = self._store.ls(self._due, end=self._after(now), after=keys[-1] if keys else None)
            keys += [item.key for item in page.items]
            if not page.more:
                return [key.removeprefix(self._due).partition("/")[2] for key in keys]

    def next_run(self, after: datetime) -> datetime | None:
        """Return the first time after this one at which a job is due."""
        first = self._store.ls(self._due, after=self._after(after), limit=1).items
        return datetime.fromisoformat(first[0].key.removeprefix(self._due).partition("/")[0]) if first else None

    def replace(self, stored: Stored, state: dict[str, Any] | None, *, started: datetime | None = None) -> bool:
        """Write the state of a job, or delete the job, and note the run that is `started`. Returns False if `stored` is outdated."""
        job_key, last_key = self._jobs + stored.id, self._last + stored.id
        writes: list[Operation] = []
        if stored.job and (former := _value_of(stored.job).due):
            writes.append(Delete(f"{self._due}{former}/{stored.id}"))
        if state is None:
            writes.append(Delete(job_key))
        else:
            due = _text_of(state["next_run_time"]) if state["next_run_time"] else ""
            writes.append(Put(job_key, msgspec.msgpack.encode(_Value(due, pickle.dumps(state, _PICKLE_PROTOCOL)))))
            writes += [Put(f"{self._due}{due}/{stored.id}", b"")] if due else []
        if started:
            writes.append(Expiring(Put(last_key, _text_of(started).encode()), _LAST_RUN_SECONDS))
        return self._store.txn([_unchanged(job_key, stored.job), _unchanged(last_key, stored.last)], writes).succeeded

    def _after(self, time: datetime) -> str:
        """Return a key between those of this time and those of any later one."""
        return self._due + _text_of(time.astimezone(UTC) + timedelta.resolution)


def state_of(job: Item) -> Any:
    """Return the state of a job. This may import modules, and raise anything."""
    return pickle.loads(_value_of(job).state)  # noqa: S301 - a job names a function to run in any case.


def _value_of(job: Item) -> _Value:
    return msgspec.msgpack.decode(job.value, type=_Value)


def _unchanged(key: str, item: Item | None) -> Condition:
    return Condition(key, Subject.REVISION, "=", item.revision if item else 0)


def _text_of(time: datetime) -> str:
    """Return a text that sorts as the time does."""
    return time.astimezone(UTC).isoformat(timespec="microseconds")
