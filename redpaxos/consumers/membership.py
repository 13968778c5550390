"""A worker's time with one claim: decide when to call the handler, to fetch and to commit.

Everything that a worker knows is valid only while its claim lasts. After losing the claim, it discards this object.
"""

import logging
import math
from collections import Counter
from collections.abc import Iterator
from time import monotonic
from typing import NamedTuple

from redpaxos.consumers.failures import Failures, place_of
from redpaxos.consumers.feed import Feed
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.shares import deaths_at, park, rebalance, share_of
from redpaxos.consumers.waiting import alarm, wait_for_any
from redpaxos.errors import RejectedError, TrimmedError
from redpaxos.locks.claims import await_change
from redpaxos.locks.holding import Holding
from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, SHARED, Progress, Record, Shard, StoredConsumer, shard_of
from redpaxos.paxos.machines.kv.messages import encode
from redpaxos.paxos.values import Entry
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.log_reader import LogReader
from redpaxos.rpc.selection_reader import SelectionReader

log = logging.getLogger("redpaxos.consumers")

COMMIT_COUNT = 1000
"""The most calls between two commits, and so the most that a lost worker repeats."""
_COMMIT_SECONDS = 1.0


class ClaimEndedError(Exception):
    """The worker's claim has ended, so others may have taken over."""


class Job(NamedTuple):
    """What a worker is to do."""

    keys: ConsumerKeys
    log_reader: LogReader
    prefix: str
    attempts: int
    end_revision: float  # The run ends when the whole consumer reaches this revision, which may be infinite.
    request_seconds: float

    def read(self, timeout: float) -> tuple[StoredConsumer, int]:
        """Return the consumer and the store's revision. Raises RejectedError unless it exists with this prefix."""
        stored, revision = self.keys.read(timeout)
        if stored.record.prefix != self.prefix:
            problem = f"consumer {stored.name!r} has the prefix {stored.record.prefix!r}, not {self.prefix!r}"
            raise RejectedError(f"{problem}: use another name, or delete the consumer")
        return stored, revision


class Membership:
    """One claim's work. An exception may interrupt any method, and leave() is still correct afterwards."""

    def __init__(self, job: Job, claim: Holding) -> None:
        self.call: tuple[Entry, float] | None = None  # The running call's entry and start time.
        self._job = job
        self._claim = claim
        self._thread = job.keys.thread
        self._reader = SelectionReader(
            self._thread, job.log_reader, node="", needs_quorum=True, timeout=job.request_seconds
        )
        self._feed = Feed(self._reader, Record(job.prefix, [Shard(1)] * SHARD_COUNT), claim.token)
        self._failures: Failures | None = None

        self._stored: StoredConsumer | None = None  # As of the last commit; None if it must be read again.
        self._changed: Reply[None] = Reply()  # Done once the keys may have changed.
        self._is_unsure = False  # Whether a write had an unknown outcome, and might still be executed.
        self._committed_position = 0
        self._uncommitted_count = 0
        self._commit_due = alarm(self._thread, _COMMIT_SECONDS)

        self._lost_owners: dict[int, int] = {}  # For each of this worker's shards whose calls are recorded.
        self._recorded_counts: Counter[int] = Counter()  # The successful recorded calls, by lost owner.
        self._recorded_call: dict[int, int] = {}  # As in Progress.calls.

    # ---- calling -----------------------------------------------------------------------------------------------------

    def prepare(self) -> bool:
        """Wait until a call may start. Return False if the job is done. Raises ClaimEndedError."""
        self.call = None
        while True:
            pause = self._pause()
            if monotonic() >= self._claim.sure_until():
                self._confirm_claim()
            elif self._stored is None or self._needs_commit():
                self._commit(is_leaving=False)
            elif self._awaits_others() and self._stored.record.position >= self._job.end_revision:
                return False
            elif pause is not None:
                wait_for_any(self._changed, pause)
            elif self._feed.entries:
                return True
            elif self._feed.share.shards:
                self._fetch()
            else:
                wait_for_any(self._changed)

    def ready(self, stopped: Reply[None]) -> Iterator[Entry]:
        """Yield entries until prepare() is needed again. An entry counts as handled once the next one is requested."""
        entries = self._feed.entries
        sure_until = self._claim.sure_until()
        while entries and not stopped.outcomes:
            now = monotonic()
            if now >= sure_until:
                return
            self.call = entries[0], now
            yield entries[0]
            entries.popleft()
            self._uncommitted_count += 1
            if self._lost_owners:
                self._recorded_counts.update(self._lost_owners[number] for number in self._recorded_call)
                return
            if self._uncommitted_count >= COMMIT_COUNT or self._commit_due.outcomes or self._changed.outcomes:
                return

    def fail(self, error: Exception) -> None:
        """Count a failed call for the entry that ready() has last yielded."""
        self._failures = self._next_failures() or Failures(self._job.keys, self._feed.entries[0])
        self._failures.add(error)
        self._stored = None  # The commit that follows may park the stream.

    def leave(self) -> None:
        """Commit the finished calls, and release all shards. Raises ClaimEndedError."""
        self.call = None
        if self._stored is not None and not self._feed.share.shards:
            return
        while not self._commit(is_leaving=True):
            pass

    def stop_watching(self) -> None:
        """End the watch of the keys, without waiting."""
        self._thread.post(self._thread.engine.loop.cancel, self._changed)

    def _next_failures(self) -> Failures | None:
        """Return the failures of the next entry, if it has any."""
        failures = self._failures
        return failures if failures and self._feed.entries and failures.entry.revision == self._feed.position else None

    def _pause(self) -> Reply[None] | None:
        """Return the end of the pause for which the next entry waits, if any."""
        failures = self._next_failures()
        return failures.pause if failures and not failures.pause.done() else None

    def _awaits_others(self) -> bool:
        """Return whether the run is to end as soon as the other workers have reached its end too."""
        end = self._job.end_revision
        return end < math.inf and (self._feed.position >= end or not self._feed.share.shards)

    def _confirm_claim(self) -> None:
        if not self._claim.holds(self._job.request_seconds):
            raise ClaimEndedError

    def _fetch(self) -> None:
        deadlines = [self._commit_due] if self._feed.position > self._committed_position else []
        try:
            self._feed.fetch(self._changed, *deadlines)
        except TrimmedError:
            self._confirm_claim()  # Retention does not wait for a lost worker.
            raise

    # ---- committing --------------------------------------------------------------------------------------------------

    def _needs_commit(self) -> bool:
        position = self._feed.position
        is_due = self._commit_due.done() or self._uncommitted_count >= COMMIT_COUNT
        return (
            self._changed.done()
            or (is_due and position > self._committed_position)
            or self._committed_position < self._job.end_revision <= position
            or self._call_to_record() != self._recorded_call
        )

    def _call_to_record(self) -> dict[int, int]:
        """Return the shard and revision of the call that is about to start, if it must be recorded."""
        if not self._feed.entries or self._pause() is not None:
            return {}
        number = shard_of(self._feed.entries[0].stream)
        return {number: self._feed.position} if number in self._lost_owners else {}

    def _commit(self, *, is_leaving: bool) -> bool:
        """Store the progress, and bring the share up to date. Return False if another write came first."""
        job = self._job
        token = self._claim.token
        share = self._feed.share
        stored = self._take_stored()
        record = stored.record
        progress = Progress(token, self._feed.position, share.shards, share.resumed, self._call_to_record())
        committed = encode(record)
        record.advance(progress)
        advanced = encode(record)
        has_parked = not is_leaving and self._park_if_hopeless(record)
        self._end_recording(record)
        self._seek_start(record)
        is_done = is_leaving or record.position >= job.end_revision
        rebalance(record, token, [] if is_done else list(stored.workers))

        # The progress of a new feed can be lower than the old feed's, so the record must absorb the old progress.
        # Writing the record also invalidates any write whose outcome is unknown.
        was_unsure = self._is_unsure
        needs_new_feed = was_unsure or share_of(record, token) != share
        revision = stored.revision
        self._is_unsure = True
        if needs_new_feed or encode(record) != advanced:
            revision = job.keys.write_record(stored, self._claim, job.request_seconds)
        elif advanced != committed:
            revision = job.keys.write_progress(stored, self._claim, progress, job.request_seconds)
        self._is_unsure = was_unsure and not revision
        if not revision:
            return False

        if has_parked:
            place = place_of(self._feed.entries[0])
            log.error("consumer %s has parked %s: see `redpaxos consumer ls`", stored.name, place)
        if needs_new_feed:
            self._feed = Feed(self._reader, record, token)
        self._adopt(stored._replace(revision=revision))
        return True

    def _take_stored(self) -> StoredConsumer:
        """Return the consumer for a commit to change. Until that commit succeeds, the worker keeps no copy."""
        stored = self._stored
        self._stored = None
        if stored is not None and not self._changed.done() and not self._awaits_others():
            return stored
        stored, revision = self._job.read(self._job.request_seconds)
        if self._claim.token not in stored.workers:
            raise ClaimEndedError
        self.stop_watching()
        self._changed = Reply()
        watched = self._job.keys.root + ("/" if self._awaits_others() else SHARED)
        self._thread.start(self._changed, await_change, self._thread.engine, watched, revision, math.inf)
        return stored

    def _park_if_hopeless(self, record: Record) -> bool:
        """Park the next entry's stream if the entry has had all its attempts. Return whether that was done."""
        if not self._feed.entries:
            return False
        entry = self._feed.entries[0]
        failures = self._next_failures()
        if failures and failures.count >= self._job.attempts:
            return park(record, self._claim.token, entry, failures.error)
        if (count := deaths_at(record, entry)) >= self._job.attempts:
            return park(record, self._claim.token, entry, f"workers lost while handling this entry: {count}")
        return False

    def _end_recording(self, record: Record) -> None:
        """Stop recording the calls of shards that are past everything that their lost owner can have called."""
        for number, lost_owner in self._lost_owners.items():
            shard = record.shards[number]
            is_past = self._feed.has_caught_up or self._recorded_counts[lost_owner] >= COMMIT_COUNT
            if is_past and shard.owner == self._claim.token:
                shard.lost_owner = 0
                shard.calling = 0

    def _seek_start(self, record: Record) -> None:
        """Move a new consumer to the start of the log.

        Retention may have proposed a trim just before it saw the record. That trim precedes this worker's claim in the
        log, so the start cannot move again.
        """
        if record.seeks_start:
            first = self._job.log_reader.first_revision(node="", needs_quorum=True, timeout=self._job.request_seconds)
            record.shards = [Shard(first) for _ in record.shards]
            record.seeks_start = False

    def _adopt(self, stored: StoredConsumer) -> None:
        """Continue from a successful commit."""
        share = self._feed.share
        own = {number: stored.record.shards[number] for number in share.shards}
        self._lost_owners = {number: shard.lost_owner for number, shard in own.items() if shard.lost_owner}
        self._recorded_counts = Counter({owner: self._recorded_counts[owner] for owner in self._lost_owners.values()})
        self._recorded_call = {number: shard.calling for number, shard in own.items() if shard.calling}
        if self._failures is not None:
            stream = self._failures.entry.stream
            if stream in share.parked or shard_of(stream) not in own:
                self._failures = None
        self._committed_position = self._feed.position
        self._uncommitted_count = 0
        if self._commit_due.done():
            self._commit_due = alarm(self._thread, _COMMIT_SECONDS)
        self._stored = stored
