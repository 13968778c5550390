"""Decide which part of the shards a worker wants, from its load and the others' marks. This performs no I/O."""

from msgspec.structs import replace

from redpaxos.consumers import shares
from redpaxos.consumers.backlog import Call
from redpaxos.consumers.dispatcher import Dispatcher
from redpaxos.consumers.load import Load
from redpaxos.machines.kv.consumers import Kind, Marks, Record
from redpaxos.machines.kv.stored_consumers import StoredConsumer


class Part:
    """One claim's side of the sharing. All methods need the dispatcher's lock."""

    def __init__(self, dispatcher: Dispatcher, token: int) -> None:
        self._dispatcher = dispatcher
        self._schedule = dispatcher.schedule
        self._options = dispatcher.job.options
        self._token = token
        self._load = Load(dispatcher.schedule)
        # Set only at a look. The workers look at different times, so they do not all write the record at once.
        self._wants_mention = False

    def look(self, stored: StoredConsumer, now: float) -> bool:
        """Look at the load, and return whether the record should change. This is due every LOOK_SECONDS."""
        if self._options.kind is Kind.SERIAL:  # No entry can start beside a running call.
            return False
        is_other_hungry = self._is_other_hungry(stored)
        has_part = self.surplus_count(stored) >= 0
        self._load.look(now, is_full=self._dispatcher.is_full(now), has_part=has_part, is_other_hungry=is_other_hungry)
        self._wants_mention = self._load.is_hungry and not is_other_hungry
        return self._should_give_way(stored, now) != self._load.gives_way or self.hungry(stored) != stored.record.hungry

    def surplus_count(self, stored: StoredConsumer) -> int:
        """Return how many shards the worker has beyond its part. That is negative if it has too few."""
        return shares.surplus_count(stored.record, self._token, stored.workers)

    def should_return(self, now: float) -> bool:
        """Return whether the worker gives way, although it has a free call again."""
        return self._load.gives_way and not self._dispatcher.is_full(now)

    def hungry(self, stored: StoredConsumer) -> int:
        """Return the hungry worker for the record. One is enough, and each write of the record wakes all."""
        if self._is_other_hungry(stored):
            return stored.record.hungry
        is_named = self._wants_mention or stored.record.hungry == self._token
        is_staying = self._token in shares.staying(stored.record, stored.workers)
        return self._token if is_named and is_staying and self._load.is_hungry and len(stored.workers) > 1 else 0

    def release(self, stored: StoredConsumer, now: float, *, is_stopping: bool) -> tuple[Record, list[int]]:
        """Return the record with the worker's marks, and the shards to release. Their running calls are reserved."""
        self._load.gives_way = self._should_give_way(stored, now)
        marks = self._marks(stored, is_stopping=is_stopping)
        stored = stored._replace(record=shares.with_marks(stored.record, self._token, marks, stored.workers))
        released = shares.release(self._schedule, self.surplus_count(stored), self._spared(stored, marks, now), now)
        marks = self._marks(stored, is_stopping=is_stopping)
        record = shares.with_marks(stored.record, self._token, marks, stored.workers)
        return replace(record, hungry=self.hungry(stored)), released

    def _marks(self, stored: StoredConsumer, *, is_stopping: bool) -> Marks:
        schedule = self._schedule
        is_stuck = 0 < self._options.max_calls <= len(schedule.abandoned) and len(stored.workers) > 1
        slow = [
            (call.entries[0].stream, call.entries[0].revision, schedule.epoch + call.started_at)
            for call in self._dispatcher.slow_calls
        ]
        return replace(
            self._dispatcher.own_marks(),
            is_leaving=is_stuck or is_stopping or self._load.gives_way,
            is_blocked=schedule.is_blocked,
            slow=tuple(slow),
            gives_way=self._load.gives_way and not (is_stuck or is_stopping),
        )

    def _spared(self, stored: StoredConsumer, marks: Marks, now: float) -> list[Call]:
        """Return the calls that keep their shards, because a move would cost more than it gains."""
        if not shares.staying(stored.record, stored.workers):
            return list(self._schedule.running)
        quick = self._load.quick_calls(now) if marks.is_leaving else []
        return quick[-1:] if marks.gives_way else quick  # One busy stream of quick calls would move back and forth.

    def _should_give_way(self, stored: StoredConsumer, now: float) -> bool:
        return bool(self._others(stored)) and self._load.should_give_way(
            now,
            len(stored.workers),
            is_full=self._dispatcher.is_full(now),
            has_part=self.surplus_count(stored) >= 0,
            is_other_hungry=self._is_other_hungry(stored),
        )

    def _is_other_hungry(self, stored: StoredConsumer) -> bool:
        return stored.record.hungry in self._others(stored)

    def _others(self, stored: StoredConsumer) -> list[int]:
        """Return the other workers that want shards."""
        return [each for each in shares.staying(stored.record, stored.workers) if each != self._token]
