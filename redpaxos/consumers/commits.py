"""Store a worker's positions under its claim, and watch for the writes of others.

A progress key has only a worker's lowest position. The record can hold its exact state, with each backlog as a
straggler. But writing the record wakes every worker and makes their writes fail, so the progress key is preferred.
"""

import math

from msgspec.structs import replace

from redpaxos.consumers.job import Job
from redpaxos.consumers.waiting import cancel
from redpaxos.locks.claims import await_change
from redpaxos.locks.holding import Holding
from redpaxos.paxos.machines.kv.consumers import SHARED, Progress, Record, StoredConsumer
from redpaxos.paxos.machines.kv.messages import encode
from redpaxos.rpc.futures import Reply


class ClaimEndedError(Exception):
    """The worker's claim has ended, so others may have taken over."""


def copy_of(record: Record) -> Record:
    """Return a copy for a commit to change. It shares the parked stragglers, which a commit only replaces."""
    resumed = {stream: replace(each) for stream, each in record.stragglers.items() if not each.error}
    return replace(
        record,
        shards=[replace(shard) for shard in record.shards],
        stragglers=record.stragglers | resumed,
        recorded=record.recorded.copy(),
        suspects=record.suspects.copy(),
    )


class Commits:
    """The reads and writes of one tenure. A write returns False if another came first."""

    def __init__(self, job: Job, claim: Holding) -> None:
        self.stored: StoredConsumer | None = None  # As of the last commit; None if it must be read again.
        self.changed: Reply[None] = Reply()  # Done once the keys may have changed.
        self.is_unsure = False  # Whether a write had an unknown outcome, and might still be executed.
        self._job = job
        self._claim = claim

    def begin(self, *, watches_progress: bool) -> StoredConsumer:
        """Return the consumer for a commit to change. Until that commit succeeds, no copy is kept."""
        stored = self.stored
        self.stored = None
        if stored is not None and not self.changed.done() and not watches_progress:
            return stored
        stored, revision = self._job.read(self._job.request_seconds)
        if self._claim.token not in stored.workers:
            raise ClaimEndedError
        keys = self._job.keys
        cancel(keys.thread, self.changed)
        self.changed = Reply()
        watched = keys.root + ("/" if watches_progress else SHARED)
        keys.thread.start(self.changed, await_change, keys.thread.engine, watched, revision, math.inf)
        return stored

    def write_record(self, stored: StoredConsumer) -> bool:
        """Store the record. That also invalidates any write whose outcome is unknown."""
        was_unsure = self.is_unsure
        self.is_unsure = True
        revision = self._job.keys.write_record(stored, self._claim, self._job.request_seconds)
        self.is_unsure = was_unsure and not revision
        return self._keep(stored, revision)

    def write_progress(self, stored: StoredConsumer, progress: Progress) -> bool:
        """Store the progress, unless it changes nothing. The outcomes of all earlier writes must be known."""
        before = encode(stored.record)
        stored.record.advance(progress)
        if encode(stored.record) == before:
            return self._keep(stored, stored.revision)
        self.is_unsure = True
        revision = self._job.keys.write_progress(stored, self._claim, progress, self._job.request_seconds)
        self.is_unsure = False
        return self._keep(stored, revision)

    def _keep(self, stored: StoredConsumer, revision: int) -> bool:
        if revision:
            self.stored = stored._replace(revision=revision)
        return bool(revision)
