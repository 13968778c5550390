"""Call parked entries again in rounds, for `retry_parked`. A stream stays parked until its probe has succeeded."""

from collections import deque
from contextlib import suppress

from redpaxos.consumers.failures import AbandonedCallError, describe, is_safe_to_repeat, log, log_failure, place_of
from redpaxos.consumers.job import Job
from redpaxos.consumers.shares import Share
from redpaxos.consumers.waiting import alarm, cancel
from redpaxos.errors import TrimmedError
from redpaxos.paxos.machines.kv.consumers import Record, Straggler
from redpaxos.paxos.values import ERASED, Entry
from redpaxos.rpc.futures import Reply


class Probes:
    """The probes of one membership. Without `retry_parked`, no round is ever due."""

    def __init__(self, job: Job) -> None:
        self.waiting: deque[Entry] = deque()
        self.running: set[str] = set()  # Streams.
        self.alarm: Reply[None] = Reply()  # Done once the interval after a round is over.
        self._job = job
        self._owes_round = bool(job.options.retry_seconds)  # The first round for a shard needs no interval.
        self._is_in_round = False
        self._outcomes: dict[Entry, Straggler] = {}  # What the next commit stores for the streams of these entries.

    @property
    def is_busy(self) -> bool:
        """Whether there are probes that a run without `follow` must await."""
        return self._owes_round or bool(self.waiting or self.running)

    @property
    def is_due(self) -> bool:
        """Whether a round should begin."""
        return self._owes_round or self.alarm.done()

    def begin_round(self, record: Record, share: Share) -> None:
        """Read the parked entries of the share."""
        streams = share.parked - self.running - {entry.stream for entry in self.waiting}
        parked = [record.stragglers[stream] for stream in streams]
        reader = self._job.new_reader()
        for revision in sorted(each.position for each in parked if is_safe_to_repeat(each.error)):
            with suppress(TrimmedError):  # The stream stays parked, and `consumer ls` reports the trim.
                for entry in reader.log(revision, prefix="", since=0, limit=1, follow=False):
                    if entry.value == ERASED:
                        self._outcomes[entry] = Straggler(entry.revision + 1)
                    else:
                        self.waiting.append(entry)
        cancel(self._job.keys.thread, self.alarm)
        self.alarm = Reply()
        self._owes_round = False
        self._is_in_round = True

    def start(self) -> Entry:
        """Return the entry of the next probe, which then runs."""
        self.running.add(self.waiting[0].stream)
        return self.waiting.popleft()

    def end(self, entry: Entry, error: BaseException | None) -> None:
        """Note the outcome of a probe."""
        name = self._job.keys.name
        self.running.discard(entry.stream)
        if error is None:
            self._outcomes[entry] = Straggler(entry.revision + 1)
            log.info("consumer %s: a retry succeeded for the parked %s", name, place_of(entry))
            return
        if isinstance(error, AbandonedCallError):
            self._outcomes[entry] = Straggler(entry.revision, describe(error))
        log_failure(name, f"a retry failed for the parked {place_of(entry)}", error, with_traceback=False)

    def store_outcomes(self, record: Record) -> None:
        """Put the outcomes into the record, unless an operator has skipped their entries meanwhile."""
        for entry, outcome in self._outcomes.items():
            straggler = record.stragglers.get(entry.stream)
            if straggler is not None and straggler.position == entry.revision:
                record.stragglers[entry.stream] = outcome

    def adopt(self, record: Record, share: Share, *, has_new_shards: bool) -> None:
        """Continue from a successful commit."""
        self._outcomes = {}
        streams = {stream for stream in share.parked if is_safe_to_repeat(record.stragglers[stream].error)}
        self.waiting = deque(entry for entry in self.waiting if entry.stream in streams)
        if has_new_shards and self._job.options.retry_seconds:
            self._owes_round = True
        if self._is_in_round and not self.is_busy:  # The interval begins only now, so slow probes cannot fill it.
            self._is_in_round = False
            self.alarm = alarm(self._job.keys.thread, self._job.options.retry_seconds)
