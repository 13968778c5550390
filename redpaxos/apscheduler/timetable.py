"""Keep jobs in the key-value store. Each change is one transaction, which fails if one of its jobs has changed since it was read.

apscheduler/NAME/job/ID               the job
apscheduler/NAME/due/TIME/ID          empty: these keys sort the jobs by their next run
apscheduler/NAME/last/ID              the time of the last run that was claimed; it stays for a week, even if the job is removed
apscheduler/NAME/due/TIME/ID/claim/N  ephemeral: a scheduler has reserved the job, at the time in this key's value
apscheduler/NAME/receipt/HOST         the last claim of a scheduler, for an hour

Release 3 uses the first three in the same way and skips the others, so its schedulers can share the jobs.
"""

import pickle
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from redpaxos.kv import (
    Branch,
    Condition,
    Delete,
    Expiring,
    Found,
    Get,
    Item,
    KeyValueStore,
    Operation,
    Put,
    Subject,
    Transaction,
)
from redpaxos.paxos.machines.kv.claims import claimed_key
from redpaxos.paxos.machines.kv.messages import (
    CLAIM_RELEASE,
    CLAIMABLE_LENGTH,
    OPERATION_COUNT,
    Claimed,
    ClaimFree,
    Free,
)
from redpaxos.rpc.kv_messages import expect

BATCH_COUNT = 30
"""So many jobs fit into one transaction: each takes four of its 128 operations, and the receipt one."""

_RESERVATION_SECONDS = 1.0
"""Any scheduler removes a reservation that is older, because its holder is dead, frozen or paused."""
_LAST_RUN_SECONDS = 7 * 24 * 60 * 60.0
_RECEIPT_SECONDS = 60 * 60.0
_PICKLE_PROTOCOL = 5
"""Fixed, so that hosts with different Pythons read each other's jobs."""


class Value(Struct, frozen=True):
    """A job as the store has it."""

    due: str  # The TIME in its key under due/; empty while the job is paused.
    pickled: bytes = msgspec.field(name="state")  # The job's state, pickled as in APScheduler's own stores.
    set_at: float = 0.0  # When a program set the next run, or 0 if a claim did. Release 3 skips this field.

    @classmethod
    def of(cls, state: dict[str, Any], set_at: float = 0.0) -> "Value":
        """Return the value for the state of a job."""
        return cls(
            text_of(state["next_run_time"]) if state["next_run_time"] else "",
            pickle.dumps(state, _PICKLE_PROTOCOL),
            set_at,
        )

    def state(self) -> Any:
        """Return the state of the job. This may import modules, and raise anything."""
        return pickle.loads(self.pickled)  # noqa: S301 - a job names a function to run in any case.


class Stored(Struct, frozen=True):
    """The keys job/ID and last/ID, as they were read."""

    id: str
    job: Item | None
    last: Item | None

    @property
    def value(self) -> Value | None:
        """Return the job, or None if there was none."""
        return value_of(self.job) if self.job else None

    @property
    def last_run(self) -> datetime | None:
        """Return the time of the last run that was claimed."""
        return datetime.fromisoformat(self.last.value.decode()) if self.last else None


class Due(NamedTuple):
    """A key under due/. These sort as their keys do."""

    time: str
    id: str
    created: int  # The revision that created the key. A scheduler that changes the job creates the key anew.


class Move(Struct, frozen=True):
    """The claim of a job's runs up to `last_run`. It replaces the job by `following`, or removes the job if that is None."""

    stored: Stored
    following: Value | None
    last_run: datetime


class Receipt(Struct, frozen=True):
    """What a scheduler writes with each claim."""

    token: str  # No other claim has the same.
    since: float  # Since when the scheduler has been looking for jobs without a break.
    until: float  # The time of the claim.


class Timetable:
    """The jobs under one name."""

    def __init__(self, store: KeyValueStore, name: str) -> None:
        self._store = store
        self._jobs, self._due, self._last, self._receipts = (
            f"apscheduler/{name}/{part}/" for part in ("job", "due", "last", "receipt")
        )

    def read(self, job_id: str) -> Stored:
        """Return what the store has of a job. If the job changes between the two reads, a write that builds on them fails."""
        return Stored(job_id, self._store.get(self._jobs + job_id), self._store.get(self._last + job_id))

    def start_reading(self, job_ids: Sequence[str]) -> Callable[[], list[Stored]]:
        """Begin to read these jobs. The returned function waits for as many of them as fit into one answer, and at least one."""
        if len(job_ids) <= 1:
            return lambda: list(map(self.read, job_ids))  # Unlike a transaction, this adds nothing to the log.
        gets = tuple(Get(prefix + job_id) for job_id in job_ids for prefix in (self._jobs, self._last))
        answer = self._store.submit(Transaction((), gets, ()))

        def finish() -> list[Stored]:
            results = expect(answer.result(), Branch).results
            items = [next(iter(found.items), None) for result in results if not (found := expect(result, Found)).more]
            return list(map(Stored, job_ids, items[::2], items[1::2])) or [self.read(job_ids[0])]

        return finish

    def jobs(self) -> Iterator[Item]:
        """Yield all jobs."""
        return self._store.items(self._jobs)

    def ids(self) -> list[str]:
        """Return the ids of all jobs."""
        return [item.key.removeprefix(self._jobs) for item in self.jobs()]

    def due(self, now: datetime) -> list[Due]:
        """Return the jobs that are due, the earliest first. This also removes the reservations that are too old."""
        items: list[Item] = []
        while True:
            page = self._store.ls(self._due, end=self._after(now), after=items[-1].key if items else None)
            items += page.items
            if not page.more:
                break
        # A reservation from the future is from a host whose clock is wrong.
        self.release(
            [item.key for item in items if item.value and abs(time.time() - float(item.value)) > _RESERVATION_SECONDS]
        )
        return [self._due_of(item) for item in items if not item.value]

    def start_reserving(self, offer: Sequence[Due], count: int) -> Callable[[], tuple[dict[Due, str], int]]:
        """Begin to reserve the first `count` jobs that are still due and not reserved, from the first job of the offer to its last.

        The returned function waits for the answer. It returns each job with the key of its reservation, and how many jobs of the offer
        the cluster has got through. A job that cannot be reserved comes with an empty key, and schedulers may race for it.
        """
        if not offer or self._store.release < CLAIM_RELEASE:
            return lambda: (dict.fromkeys(offer[:count], ""), len(offer[:count]))
        first, last = (f"{self._due}{due.time}/{due.id}" for due in (offer[0], offer[-1]))
        if not _is_reservable(first):  # The cluster passes over such a job, so it is the first of a later offer.
            return lambda: ({offer[0]: ""}, 1)
        answer = self._store.submit(
            ClaimFree(Free(first, f"{last[:CLAIMABLE_LENGTH]}\0", count), str(time.time()).encode())
        )

        def finish() -> tuple[dict[Due, str], int]:
            reserved = {self._due_of(one.item): one.claim.key for one in expect(answer.result(), Claimed).keys}
            return reserved, bisect_right(offer, max(reserved)) if len(reserved) == count else len(offer)

        return finish

    def release(self, reservations: Sequence[str]) -> None:
        """Remove reservations, without waiting for the answer. If that fails, due() removes them later."""
        for first in range(0, len(reservations), OPERATION_COUNT):
            self._store.submit(Transaction((), tuple(map(Delete, reservations[first : first + OPERATION_COUNT])), ()))

    def next_run(self, after: datetime) -> datetime | None:
        """Return the first time after this one at which a job is due."""
        first = self._store.ls(self._due, after=self._after(after), limit=1).items
        return datetime.fromisoformat(first[0].key.removeprefix(self._due).partition("/")[0]) if first else None

    def receipts(self) -> list[Receipt]:
        """Return the last receipt of each scheduler."""
        return [msgspec.msgpack.decode(item.value, type=Receipt) for item in self._store.items(self._receipts)]

    def replace(self, stored: Stored, value: Value | None) -> bool:
        """Write a job, or delete it. Returns False if `stored` is outdated."""
        unchanged = [_is_as_read(self._jobs + stored.id, stored.job), _is_as_read(self._last + stored.id, stored.last)]
        return self._store.txn(unchanged, self._writes(stored.id, stored.value, value)).succeeded

    def claim(self, moves: Sequence[Move], host: str, receipt: Receipt) -> int:
        """Make all moves and return their revision, or make none and return 0.

        A caller that got no answer may call again. If its first call succeeded, the second finds the receipt and returns the revision.
        """
        key, text = self._receipts + host, msgspec.msgpack.encode(receipt)
        writes: list[Operation] = [Expiring(Put(key, text), _RECEIPT_SECONDS)]
        for move in moves:
            writes += [
                *self._writes(move.stored.id, move.stored.value, move.following),
                self._note(move.stored.id, move.last_run),
            ]
        # Every write of last/ID also writes or deletes job/ID, so that key alone tells whether another scheduler was faster.
        branch = self._store.txn(
            [_is_as_read(self._jobs + move.stored.id, move.stored.job) for move in moves], writes, [Get(key)]
        )
        if branch.succeeded:
            return branch.revision
        return next((item.revision for item in expect(branch.results[0], Found).items if item.value == text), 0)

    def undo(self, move: Move, revision: int) -> bool:
        """Take back a move that was made at this revision. Returns False if the job has changed since."""
        job_id, last_run = move.stored.id, move.stored.last_run
        conditions = [_has(self._jobs + job_id, revision if move.following else 0), _has(self._last + job_id, revision)]
        note = self._note(job_id, last_run) if last_run else Delete(self._last + job_id)
        return self._store.txn(conditions, [*self._writes(job_id, move.following, move.stored.value), note]).succeeded

    def _due_of(self, item: Item) -> Due:
        due_time, _, job_id = item.key.removeprefix(self._due).partition("/")
        return Due(due_time, job_id, item.created)

    def _writes(self, job_id: str, former: Value | None, value: Value | None) -> list[Operation]:
        writes: list[Operation] = [
            Put(self._jobs + job_id, msgspec.msgpack.encode(value)) if value else Delete(self._jobs + job_id)
        ]
        if former and former.due:
            writes.append(Delete(f"{self._due}{former.due}/{job_id}"))
        if value and value.due:
            writes.append(Put(f"{self._due}{value.due}/{job_id}", b""))
        return writes

    def _note(self, job_id: str, last_run: datetime) -> Operation:
        return Expiring(Put(self._last + job_id, text_of(last_run).encode()), _LAST_RUN_SECONDS)

    def _after(self, moment: datetime) -> str:
        """Return a key that sorts after the jobs that are due at this moment, and before all later ones."""
        return self._due + text_of(moment.astimezone(UTC) + timedelta.resolution)


def value_of(job: Item) -> Value:
    """Return the value of a job's key."""
    return msgspec.msgpack.decode(job.value, type=Value)


def text_of(moment: datetime) -> str:
    """Return a text that sorts as the time does."""
    return moment.astimezone(UTC).isoformat(timespec="microseconds")


def _is_reservable(key: str) -> bool:
    """Return whether the cluster can reserve this key: not if it is very long, or looks like a reservation itself."""
    return len(key) <= CLAIMABLE_LENGTH and claimed_key(key) == key


def _is_as_read(key: str, item: Item | None) -> Condition:
    return _has(key, item.revision if item else 0)


def _has(key: str, revision: int) -> Condition:
    return Condition(key, Subject.REVISION, "=", revision)
