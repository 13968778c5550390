"""Decide when streams are parked, and whether a limit prevents it.

Each write stores the whole record. So once the record is *crowded* with parked streams, further errors are shortened,
and several streams share a write. Until that write, a stream is *held*: it gets no calls, and all others pass it.
"""

from collections.abc import Collection
from functools import partial
from time import monotonic

from redpaxos.consumers import shares
from redpaxos.consumers.backlogs import Backlogs
from redpaxos.consumers.failures import Failures, log, log_parked, shorten
from redpaxos.consumers.job import Job
from redpaxos.consumers.redaction import is_value_gone, redact
from redpaxos.consumers.streaks import Streak
from redpaxos.paxos.machines.kv.consumers import Record, Straggler
from redpaxos.paxos.machines.kv.messages import encode
from redpaxos.paxos.values import Entry
from redpaxos.rpc.survey import survey

CROWDED_COUNT = 100
_PARKED_BYTES = 240 * 1024  # The backlogs and the shards need the rest of the default `value_bytes`.
_HELD_COUNT = 100
_BURST_SECONDS = 0.5
_STREAMS_PER_SECOND = 200  # After a write with this many parked streams, further ones are held for a second.


class Parking:
    """Parks the streams of one tenure."""

    def __init__(self, job: Job, token: int, backlogs: Backlogs, streak: Streak) -> None:
        self.held: set[str] = set()
        self.refused: set[str] = set()  # A limit keeps these streams from being parked, so their attempts continue.
        self._job = job
        self._token = token
        self._backlogs = backlogs
        self._streak = streak
        self._parked_count = 0
        self._parked_at = 0.0
        self._held_at = 0.0
        self._retried: set[int] = set()  # As in the record.
        self._limit_bytes = 0  # This is unknown until the record is crowded.
        self._limit = ""  # The reason for the last refusal.
        self._logged_state = False, False  # Whether a stream was refused, and whether the worker was blocked.

    @property
    def is_due(self) -> bool:
        """Whether there are held streams that should be parked now."""
        if not self.held:
            return False
        if not self.is_crowded or len(self.held) >= _HELD_COUNT or self._backlogs.is_full:
            return True
        return monotonic() >= self._parked_at + self._parked_count / _STREAMS_PER_SECOND

    @property
    def is_crowded(self) -> bool:
        """Whether the record was crowded at the last commit."""
        return self._parked_count >= CROWDED_COUNT

    @property
    def is_burst_over(self) -> bool:
        """Whether no further stream has been held for a while."""
        return monotonic() >= self._held_at + _BURST_SECONDS

    @property
    def is_blocked(self) -> bool:
        """Whether the refused streams keep the worker from reading new entries."""
        return self._backlogs.is_blocked_by(len(self.refused))

    def attempts_of(self, entry: Entry) -> int:
        """Return how many attempts an entry gets. The pauses of many retried entries would delay all new ones."""
        is_one_of_many = len(self._retried) > CROWDED_COUNT and entry.revision in self._retried
        return 1 if is_one_of_many else self._job.options.attempts

    def hold(self, failures: Failures) -> bool:
        """Hold the stream of an entry that has had all its attempts. Return False if the next commit must decide."""
        if failures.is_final or self.refused or not self._extend_streak(failures):
            return False
        self.held.add(failures.entry.stream)
        self._held_at = monotonic()
        return True

    def keep(self, streams: Collection[str]) -> None:
        """Forget all other streams."""
        self.held.intersection_update(streams)
        self.refused.intersection_update(streams)

    def park(self, record: Record, exhausted: list[Failures]) -> list[Entry]:
        """Park the streams of these entries within the limits, and return the parked entries."""
        if not exhausted:
            return []
        room = _Room(record)
        self._streak.parked &= room.streams | self.held
        parked = []
        for each in exhausted:
            stream = each.entry.stream
            # After a success the outage may be over, so a refused entry gets another attempt first.
            may_recover = stream in self.refused and stream not in self._streak.failed and not each.is_final
            if may_recover and self.is_blocked and self._has_room(room, stream):
                self._backlogs.end_pause(stream)
            if may_recover or not shares.waits_at(record, self._token, each.entry):
                self._release(each)
            elif self._has_room(room, stream) and (stream in self.held or self._extend_streak(each)):
                self._store(record, room, each.entry, shorten(each.error) if room.is_crowded else each.error)
                parked.append(each.entry)
            else:
                self.refused.add(stream)
                self._release(each)
        return parked

    def mark(self, record: Record, tokens: Collection[int]) -> None:
        """Store whether this worker is blocked, and remove the marks of those that are not among `tokens`."""
        blocked = set(record.blocked) - {self._token}
        if self.is_blocked:
            blocked.add(self._token)
        record.blocked = sorted(blocked.intersection(tokens))

    def adopt(self, record: Record, parked: list[Entry]) -> None:
        """Continue from a successful commit, which has parked these entries."""
        self._parked_count = len(record.parked)
        self._retried = set(record.retried)
        for entry in parked:
            self._parked_at = monotonic()
            if self._streak.may_log("parked"):
                log_parked(self._job.keys.name, entry, record.stragglers[entry.stream].error)
        state = bool(self.refused), self.is_blocked
        if state > self._logged_state:
            self._log_limit()
        self._logged_state = state

    def _extend_streak(self, failures: Failures) -> bool:
        """Count a stream that would wait for an operator. Return False if too many were parked in a row."""
        was_parked = failures.entry.revision in self._retried  # Old bad entries fail in a row even without an outage.
        if (self._job.options.retry_seconds or was_parked) and not failures.is_final:
            return True
        parked = self._streak.parked
        if failures.entry.stream not in parked and len(parked) >= shares.STRAGGLER_COUNT:
            self._limit = f"it has parked {len(parked)} in a row that only an operator can resume"
            return False
        parked.add(failures.entry.stream)
        return True

    def _has_room(self, room: "_Room", stream: str) -> bool:
        if not room.is_crowded or stream in room.streams:
            return True
        if not self._limit_bytes:
            thread = self._job.keys.thread
            value_bytes = thread.run(survey, thread.engine.connection).value_bytes
            self._limit_bytes = min(_PARKED_BYTES, value_bytes // 4) if value_bytes else _PARKED_BYTES
        if room.used_bytes >= self._limit_bytes:
            self._limit = f"the consumer has no room for more than its {len(room.streams)}"
            return False
        return True

    def _store(self, record: Record, room: "_Room", entry: Entry, error: str) -> None:
        shares.park(record, entry, error)
        straggler = record.stragglers[entry.stream]
        redact(straggler, partial(is_value_gone, self._job.new_reader()))
        room.add(entry.stream, straggler)
        self.refused.discard(entry.stream)

    def _release(self, failures: Failures) -> None:
        """Have the attempts continue for a stream that was not parked."""
        stream = failures.entry.stream
        if stream in self.held:
            self.held.remove(stream)
            self._backlogs.pause(failures.entry, monotonic() + failures.pause_seconds)

    def _log_limit(self) -> None:
        name = self._job.keys.name
        text = (
            f"cannot park more streams, because {self._limit}: fix the cause and run `redpaxos consumer retry {name}`, "
            f"or drop the parked entries with `redpaxos consumer skip {name} --all`"
        )
        if self.is_blocked:
            log.error("consumer %s: a worker has stopped handling new entries; it %s", name, text)
        else:
            log.warning("consumer %s: a worker %s", name, text)


class _Room:
    """What the parked streams occupy in a record."""

    def __init__(self, record: Record) -> None:
        parked = record.parked
        self.streams = set(parked)
        self.used_bytes = len(encode(Record("", [], parked)))

    @property
    def is_crowded(self) -> bool:
        return len(self.streams) >= CROWDED_COUNT

    def add(self, stream: str, straggler: Straggler) -> None:
        self.streams.add(stream)
        self.used_bytes += len(stream.encode()) + len(encode(straggler))
