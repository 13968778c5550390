"""A worker's copy of the keys of its streams, with which it writes only what has changed, and recognizes edits."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial

from redpaxos.consumers.failures import FailureLog
from redpaxos.consumers.job import Job
from redpaxos.consumers.keys import BATCH_COUNT, StreamKey
from redpaxos.consumers.redaction import gone_among, redacted
from redpaxos.consumers.shares import unsaved_in
from redpaxos.locks.holding import Holding
from redpaxos.machines.kv.consumers import Record, Straggler, Summary, Tally
from redpaxos.machines.kv.stored_consumers import StoredConsumer
from redpaxos.protocol.values import Entry
from redpaxos.rpc.refusals import OverQuotaError, TooLargeError

Changes = dict[str, Straggler | None]
type Edited = tuple[str, Straggler | None, Straggler]
"""A stream, before and after an edit."""


class Mirror:
    """The keys of one claim's shards, as far as that claim has read or written them."""

    def __init__(self, job: Job, claim: Holding, failure_log: FailureLog) -> None:
        self.unsaved: dict[str, Straggler] = {}  # As in the record.
        self.edit_count = -1  # That of the consumer when the keys were last read, or -1 if they are in doubt.
        self._edit_revision = 0  # That of the last of those edits.
        self._redactions: list[Edited] = []  # Those of the last commit, which the schedule has yet to follow.
        self._job = job
        self._claim = claim
        self._failure_log = failure_log
        self._keys: dict[int, dict[str, Straggler]] = defaultdict(dict)  # By shard.
        self._tallies: dict[int, Tally] = defaultdict(Tally)
        self._summaries: dict[int, Summary | None] = {}  # A shard is missing while its summary is out of date.
        self._batch_count = BATCH_COUNT

    def summary_of(self, number: int) -> Summary | None:
        """Return the summary of a shard's keys."""
        if number not in self._summaries:
            self._summaries[number] = self._tallies[number].summary()
        return self._summaries[number]

    def has_passed(self, record: Record, entry: Entry) -> bool:
        """Return whether the keys and this stored record prove that a new owner would begin after an entry."""
        name = record.kind.name_of(entry)
        number = record.shard_of(name)
        shard = record.shards[number]
        places = self._keys[number], record.unsaved, shard.stragglers
        position = max([each[name].position for each in places if name in each], default=shard.position)
        return self.edit_count >= 0 and position > entry.revision

    def read_edited(self, stored: StoredConsumer, shards: Collection[int]) -> list[StreamKey]:
        """Read the keys of these shards that may have been edited since the last update()."""
        keys = self._job.keys
        timeout = self._job.request_seconds
        if stored.edit_count == self.edit_count:
            return []
        names = keys.edited_names(stored, self.edit_count, self._edit_revision, timeout) if shards else set()
        if names is None:
            return list(keys.stream_keys(shards, timeout))
        return keys.named_keys(
            stored.record, [each for each in names if stored.record.shard_of(each) in shards], timeout
        )

    def update(self, stored: StoredConsumer, shards: Collection[int], found: Iterable[StreamKey]) -> list[Edited]:
        """Keep only these shards, and take the keys that were read. Return each changed stream, before and after."""
        record = stored.record
        for number in self._keys.keys() - shards:
            del self._keys[number]
            self._tallies.pop(number, None)
            self._summaries.pop(number, None)
        unsaved = unsaved_in(record, shards)
        pairs = self._redactions
        self._redactions = []
        pairs += [(name, self.unsaved.get(name), each) for name, each in unsaved.items()]
        pairs += [(each.name, self._set(record, each.name, each.straggler), each.straggler) for each in found]
        self.unsaved = unsaved
        self.edit_count = stored.edit_count
        self._edit_revision = stored.edit_revision
        return [(name, old, new) for name, old, new in pairs if old != new]

    def write(self, stored: StoredConsumer, changes: Changes) -> dict[str, Straggler] | None:
        """Write these keys, and return those for which there is no room. Return None if an edit came first."""
        record = stored.record
        keys = {name: self._keys[record.shard_of(name)].get(name) for name in changes}
        known = {name: key or self.unsaved.get(name) for name, key in keys.items()}
        new_errors = {name: each for name, each in changes.items() if each and _has_new_error(known[name], each)}
        redactions = redacted(new_errors, partial(gone_among, self._job.new_reader()))
        self._redactions += [(name, new_errors[name], each) for name, each in redactions.items()]
        changes = changes | redactions
        # At the limit of hidden records, a transaction is refused as a whole if it creates a key.
        existing = [name for name, key in keys.items() if key is not None and key != changes[name]]
        missing = [name for name, key in keys.items() if key is None and changes[name] is not None]
        with suppress(OverQuotaError):
            if not (self._write(stored, existing, changes, known) and self._write(stored, missing, changes, known)):
                return None
        self._log_parked(record, missing, changes, known)
        return {name: each for name in missing if (each := changes[name]) is not None}

    def _write(self, stored: StoredConsumer, names: list[str], changes: Changes, known: Changes) -> bool:
        """Write the keys of these streams, and remove each name from the list once that is done."""
        while names:
            batch = {name: changes[name] for name in names[: self._batch_count]}
            try:
                if not self._job.keys.write_keys(stored, batch, self._claim, self._job.request_seconds):
                    return False
            except TooLargeError:
                if len(batch) == 1:
                    raise
                self._batch_count = len(batch) // 2
                continue
            except BaseException:
                # A deleted key would not show when the keys are read again, and deleting it twice does no harm.
                for name in [name for name, each in batch.items() if each is None]:
                    self._doubt(stored.record, name)
                raise
            for name, each in batch.items():
                self._set(stored.record, name, each)
            self._log_parked(stored.record, batch, changes, known)
            del names[: len(batch)]
        return True

    def _doubt(self, record: Record, name: str) -> None:
        """Forget a key that may have been deleted. If it still exists, the next update() finds it."""
        self._set(record, name, None)
        self.edit_count = -1

    def _set(self, record: Record, name: str, straggler: Straggler | None) -> Straggler | None:
        """Note what a key holds, and return what it held."""
        number = record.shard_of(name)
        keys = self._keys[number]
        tally = self._tallies[number]
        if (old := keys.pop(name, None)) is not None:
            tally.add(old, -1)
        if straggler is not None:
            keys[name] = straggler
            tally.add(straggler)
        self._summaries.pop(number, None)
        return old

    def _log_parked(self, record: Record, names: Iterable[str], changes: Changes, known: Changes) -> None:
        """Log the streams that have just been parked. Only now can an operator follow the advice."""
        for name in names:
            old = known[name]
            new = changes[name]
            was_parked = old is not None and new is not None and old.error and old.position == new.position
            if new is not None and new.error and not was_parked:
                stream = record.stream_of(name)
                self._failure_log.note_parked(stream, new.position, new.error, kind=record.kind)


def _has_new_error(old: Straggler | None, new: Straggler) -> bool:
    return old is None or (old.position, old.error, old.is_active) != (new.position, new.error, new.is_active)
