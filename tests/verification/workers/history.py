"""What the handler and the operator have seen, and the rules that this must obey. It knows nothing of a schedule.

A *lane* is a stream, a single entry of an unordered consumer, or the whole log of a serial one. An entry is *finished*
once it is handled, taken as a dead letter, skipped or erased.

loss       No stored position is beyond an unfinished entry.
order      A call follows the earlier entries of its lane. Until something fails, a lone worker keeps the log's order.
overlap    A lane has one call at a time, unless a worker is lost or an operator skips a running call.
repeats    Only the recent successes of a lost worker are repeated, and only a bounded number.
attempts   Failures count across workers, and Retry, GiveUp and a skip are obeyed.
parking    Only an entry without attempts left is parked, or becomes a dead letter.
deaths     A killer costs few deaths, few deaths park nothing, and a killer gets no quick innocent entry parked.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import takewhile
from math import inf

import msgspec

from redpaxos import GiveUp, Retry
from redpaxos.consumers.failures import DEATHS
from redpaxos.machines.kv.consumers import STREAM_KEYS, Kind, Straggler
from redpaxos.machines.kv.stored_consumers import consumers_in

RECENT_SECONDS = 2.5
"""How long a worker may take to commit an outcome, or to follow an operator."""
LONG_SECONDS = 3.0
"""A longer pause is no lag."""
ALONE_SECONDS = 1.0
"""How long a suspect runs alone."""

_decode_straggler = msgspec.msgpack.Decoder(Straggler).decode


@dataclass(eq=False)
class Call:
    """One call of the handler, or of `dead_letter`. That of a dead worker ends with it."""

    worker: object
    claim: object
    revisions: list
    attempt: int  # 0 for a dead letter.
    began: float
    ended: float = inf
    error: BaseException | None = None
    is_done: bool = False  # Whether it has returned or raised.


class History:
    def __init__(self, loop, options, commit_count):
        self.lanes = defaultdict(list)  # The revisions of each.
        self.lane_of = {}
        self.calls = defaultdict(list)  # By revision.
        self.running = []
        self.finished = set()
        self.erased_at = {}
        self.skipped_at = {}  # This is infinite until the operator has the answer.
        self.retried_at = defaultdict(lambda: -inf)  # By stream, likewise.
        self.lost_at = {}  # By claim.
        self.death_count = 0  # The lost claims of workers that were not stopping.
        self.accident_count = 0  # Those of them that no entry has caused.
        self.is_shared = False  # Whether two workers have divided the shards. A dead one counts for its ttl.
        self.has_failed = False  # Whether a call has failed or has been overdue.
        self.killers = set()  # The revisions of the entries that may kill.
        # As stored: the revisions of the suspects, the lanes that have failed, and whether a worker is blocked.
        self.suspects = set()
        self.failing = set()
        self.is_blocked = False
        self._loop = loop
        self._require = loop.require
        self._options = options
        self._repeat_count = commit_count + options.concurrency * (options.batch or 1)
        self._streams = {}
        self._repeats = Counter()  # By claim.
        self._kills = Counter()  # By revision.

    def add(self, entry):
        lanes = {Kind.ORDERED: entry.stream, Kind.UNORDERED: f"{entry.revision}/{entry.stream}", Kind.SERIAL: "*"}
        lane = lanes[self._options.kind]
        self.lanes[lane].append(entry.revision)
        self.lane_of[entry.revision] = lane
        self._streams[entry.revision] = "*" if lane == "*" else entry.stream

    def unfinished(self, lane):
        return [each for each in self.lanes[lane] if each not in self.finished and each not in self.skipped_at]

    def is_final(self, revision):
        """Return whether an entry may have to wait for an operator, because it has given up."""
        return any(isinstance(call.error, GiveUp) for call in self.calls[revision])

    def is_counted(self, lane):
        """Return whether a lane's count is exact. It is too high after an erasure."""
        return self.erased_at.keys().isdisjoint(self.lanes[lane])

    # ---- calls -------------------------------------------------------------------------------------------------------

    def begin(self, worker, revisions, attempt):
        call = Call(worker, worker.claim, revisions, attempt, self._loop.now)
        self._require(len(revisions) <= (self._options.batch or 1), "order", f"the batch {revisions} is too long")
        self._require(call.claim.exists, "overlap", f"{revisions} is called without a claim")
        for index, revision in enumerate(revisions):
            self._check_order(revision, revisions[:index])
            self._check_overlap(call, revision)
            self._check_repeat(revision)
            self._check_attempt(call, revision)
            self.calls[revision].append(call)
        self.running.append(call)
        return call

    def end(self, call, error):
        self.running.remove(call)
        call.ended, call.error, call.is_done = self._loop.now, error, True
        self.has_failed |= error is not None or self.is_overdue(call)
        if error is None:
            self.finished.update(call.revisions)

    def note_exit(self, worker):
        for call in [each for each in self.running if each.worker is worker]:
            self.running.remove(call)
            call.ended = self._loop.now

    def note_kill(self, revision, killing_call):
        """Count a death that an entry has caused. An operator's retry, or a call that ends, lets it begin again.

        So does a call that a deploy has ended, because the next worker takes that for no death, and records nothing.
        An overdue call counts as ended, so the death that it causes is the last of the former count.
        """
        calls = [call for call in self.calls[revision] if call is not killing_call]
        ended = [call for call in calls if call.is_done or self.is_overdue(call) or call.worker.stopped_at < inf]
        key = revision, self.retried_at[self._streams[revision]], len(ended)
        self._kills[key] += 1
        most = min(self._options.attempts + 2, 4)
        self._require(self._kills[key] <= most, "deaths", f"{revision} has killed over {most} workers")

    def _check_order(self, revision, earlier):
        has_failed = self.has_failed or self.lost_at or any(map(self.is_overdue, self.running))
        is_lone = self._options.concurrency == 1 and not (self.is_shared or has_failed or self.is_blocked)
        for lane in self.lanes if is_lone else [self.lane_of[revision]]:
            passed = [each for each in self.unfinished(lane) if each < revision and each not in earlier]
            self._require(not passed, "order", f"{revision} is called before {passed}")

    def _check_overlap(self, call, revision):
        for other in self.running:
            shared = [each for each in other.revisions if self.lane_of[each] == self.lane_of[revision]]
            is_lost = not other.claim.exists
            # An abandoned call holds only its own entries. A loss repeats earlier ones, and a skip passes it.
            is_passed = any(each in self.skipped_at for each in shared) or (is_lost and revision not in shared)
            is_allowed = not shared or (is_lost and other.worker is not call.worker)
            is_allowed |= is_passed and self.is_overdue(other)
            self._require(is_allowed, "overlap", f"{revision} is called during the call for {other.revisions}")

    def _check_repeat(self, revision):
        last = self.calls[revision][-1] if self.calls[revision] else None
        if last is None or not last.is_done or last.error is not None:
            return
        self._repeats[last.claim] += not self.is_overdue(last)
        self._require(self._may_be_forgotten(last), "repeats", f"{revision} has succeeded at {last.ended:.3f} s")
        self._require(self._repeats[last.claim] <= self._repeat_count, "repeats", "a loss repeats too many entries")

    def _check_attempt(self, call, revision):
        calls, now = self.calls[revision], self._loop.now
        self._require(now < self.skipped_at.get(revision, inf) + RECENT_SECONDS, "attempts", f"{revision} is skipped")
        if not call.attempt:
            self._require(any(map(self._is_last, calls)), "parking", f"the dead letter {revision} has attempts left")
            is_erased = all(self.erased_at.get(revision, inf) < each.ended for each in calls if each.attempt)
            self._require(not is_erased, "parking", f"the dead letter {revision} is erased")
            return
        since = self.retried_at[self._streams[revision]] + RECENT_SECONDS
        # An entry that is repeated after its success begins again.
        recent = takewhile(lambda each: each.began > since and (each.error or not each.is_done), reversed(calls))
        failed = [each for each in recent if each.error and each.attempt and not self._may_be_forgotten(each)]
        if not failed or len(failed[0].revisions) > 1:
            self._require(call.attempt <= len(calls) + 1, "attempts", f"{revision} has attempt {call.attempt}")
            return
        last = failed[0]
        counted = last.attempt - (isinstance(last.error, Retry) and not last.error.counts)
        is_next = counted < call.attempt <= counted + len(calls) - calls.index(last)
        self._require(is_next, "attempts", f"{revision} has attempt {call.attempt} after {last.attempt}")
        # A hang parks an entry that has attempts left, and each retry of a parked entry is its last attempt.
        has_hung = any(self.is_overdue(each) and each.ended > since - RECENT_SECONDS for each in calls)
        has_given_up = isinstance(last.error, GiveUp) and not any(map(self._may_be_forgotten, calls))
        if self._options.dead_letter is None or has_given_up or not (has_hung or self._is_last(last)):
            pause_seconds = inf if isinstance(last.error, GiveUp) else getattr(last.error, "after", 0.0)
            self._require(now >= last.ended + pause_seconds, "attempts", f"{revision} ignores {last.error!r}")

    def is_overdue(self, call):
        return 0 < self._options.limit_seconds <= min(call.ended, self._loop.now) - call.began + 0.05

    def _is_last(self, call):
        """Return whether a call may have used up the attempts of its entries."""
        was_last = call.attempt >= self._options.attempts or isinstance(call.error, GiveUp)
        return self.is_overdue(call) or (call.error is not None and len(call.revisions) == 1 and was_last)

    def _may_be_forgotten(self, call):
        """Return whether the outcome of a call may have been lost with its worker."""
        has_left = self.is_overdue(call) and not call.claim.exists
        return has_left or self.lost_at.get(call.claim, inf) < call.ended + RECENT_SECONDS

    # ---- the stored state --------------------------------------------------------------------------------------------

    def check_stored(self, items):
        """Check the keys after a write. Any write may be the last of its worker."""
        (stored,) = consumers_in(item for key, item in sorted(items.items()) if key < STREAM_KEYS)
        record = stored.record
        self.suspects = {revision for shard in record.shards for revision in shard.suspects}
        self.is_blocked = stored.blocked_count > 0
        pairs = [
            (key.removeprefix(STREAM_KEYS).split("/", 2)[2], _decode_straggler(item.value))
            for key, item in items.items()
            if key > STREAM_KEYS
        ]
        pairs += [*record.unsaved.items(), *(pair for shard in record.shards for pair in shard.stragglers.items())]
        self.failing = {lane for lane, straggler in pairs if straggler.failure is not None}
        positions = {}
        for lane, straggler in pairs:
            positions[lane] = max(positions.get(lane, 0), straggler.position)
            self._check_parked(straggler)
        kept = record.next_revision
        for lane in self.lanes:
            if left := self.unfinished(lane):
                position = positions.get(lane, record.shards[record.shard_of(lane)].position)
                self._require(position <= left[0], "loss", f"{lane} is stored at {position}, beyond {left[0]}")
                self._require(kept <= left[0], "loss", f"retention keeps only {kept}, and not {left[0]}")

    def _check_parked(self, straggler):
        revision = straggler.position
        if straggler.error.startswith(DEATHS):
            least = min(self._options.attempts + 2, 4)
            self._require(self.death_count >= least, "deaths", f"{self.death_count} deaths have parked {revision}")
            is_long = any(min(each.ended, self._loop.now) > each.began + ALONE_SECONDS for each in self.calls[revision])
            may_be_blamed = revision in self.killers or self.accident_count or is_long
            self._require(may_be_blamed, "deaths", f"the innocent {revision} is parked as a killer")
        elif straggler.error:
            self._require(any(map(self._is_last, self.calls[revision])), "parking", f"{revision} has attempts left")
