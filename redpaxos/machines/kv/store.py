"""The key-value store: put, get, delete, range, compare-and-set, transactions, counters, claims and watches.

- Keys are strings, sorted by code point. Values are bytes.
- Every command that changes anything gets the next revision: 1, 2, 3 … A key has the revision of its latest write.
- An ephemeral key is deleted when the session that last wrote it ends. Once a key's time to live has passed, a tick
  deletes the key.
- A transaction checks its conditions, and then atomically executes one of two lists of operations.
- A command that would grow the state beyond the quota is rejected as a whole (quota.py).
- Results have a size limit. A larger result is truncated and flagged as such.
"""

import operator
import re
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate, chain
from math import ceil
from typing import assert_never
from zlib import crc32

from msgspec.structs import replace

from redpaxos.machines.kv.claims import FreeKeys, FreeWatch, SparingWatches
from redpaxos.machines.kv.conditions import NO_WRITE, all_hold, problem_of
from redpaxos.machines.kv.consumers import STREAM_KEYS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX, hidden_at, record_prefixes_at
from redpaxos.machines.kv.history import CHANGE_BYTES, History, Watch, Watches, change_bytes
from redpaxos.machines.kv.items import KEY_OVERHEAD_BYTES, Items, SessionKeys, checksum_of, item_bytes
from redpaxos.machines.kv.keys import Runs
from redpaxos.machines.kv.lifetimes import Lifetime, Lifetimes
from redpaxos.machines.kv.quota import Quota
from redpaxos.machines.kv.snapshot import FrozenKeys, StoreState, from_parts, load_keys, to_parts
from redpaxos.machines.kv.stored_consumers import StoredConsumer, consumers_in
from redpaxos.machines.kv.traits import traits_of
from redpaxos.machines.kv.usage import usage_page
from redpaxos.paxos.machines.port import LARGE_BYTES, Waiter
from redpaxos.protocol.messages.keys import (
    CLAIM_MARK,
    DECODING_ERRORS,
    Add,
    Append,
    BoundedRestore,
    Branch,
    Change,
    Changes,
    Claimed,
    ClaimedKey,
    ClaimFree,
    CompareAndSet,
    Delete,
    Deleted,
    Expiring,
    Found,
    Free,
    Get,
    GetTtl,
    GetUsage,
    Item,
    KeepTtl,
    KeyValueCommand,
    KeyValueResult,
    Malformed,
    Operation,
    Put,
    Range,
    Refused,
    Restoration,
    Restore,
    SetQuota,
    TimeLeft,
    Transaction,
    Written,
    appended_key,
    decode_command,
    encode,
    question_decoder,
)
from redpaxos.protocol.releases import ALL_COMMANDS_RELEASE, CHECKSUM_RELEASE, FIRST_RELEASE, ID_JUMP_RELEASE

_HISTORY_COUNT = 100_000
_HISTORY_BYTES = 64 * 1024 * 1024
# The approximate limit on the size of the items in a transaction's results.
_BRANCH_BYTES = 2 * 1024 * 1024
# A digest covers this many recent changes. That takes negligible time, and most clusters see fewer changes between two
# digests.
_DIGESTED_COUNT = 4000
_DIGESTED_BYTES = 4 * 1024 * 1024
# The sum of checksums grows without limit, so snapshots and digests keep only these bits.
_CHECKSUM_MASK = (1 << 62) - 1
# This tuple has the same encoding as a Change, and is much cheaper to create.
_change_fields = operator.attrgetter("revision", "key", "value")
# Results must be the same on every replica and after every restart, so these texts never change.
_NO_COMMAND = "this is no command of the key-value store"
_RESTORING = "a backup is being restored into this cluster: wait until redpaxos restore has finished, or run it again"
_OTHER_DATA = "the cluster has other data than the earlier steps of this restore"
_USED_LOG = "the cluster has other data (log entries): restore into a new one, and keep clients away until that begins"
# Python converts up to 640 digits under any configuration.
_NUMBER = re.compile(rb"-?[0-9]{1,600}")
# The key of an id generator, whose version is the last id (redpaxos/recipes/counters.py).
IDS_KEY = re.compile(r"ids/.+/#", re.DOTALL)


class KeyValue:
    """The key-value store of one replica."""

    # Every command has a result, so an exception is a bug in this code, and stops the node.
    never_raises = True

    def __init__(self, history_count: int = _HISTORY_COUNT, history_bytes: int = _HISTORY_BYTES) -> None:
        self._items = Items()
        self.quota = Quota(self._items)
        # The session whose commands are being executed.
        self._session = 0
        self._session_keys = SessionKeys()
        self._history = History(history_count, history_bytes)
        self._free_keys = FreeKeys(self._items, self._history)
        # Keys deleted by the current command that are not in the history yet. They are added as one batch, so that the
        # history can skip those that it would not keep.
        self._pending_deletions = Runs()
        # The revision of the last finished command that changed anything.
        self._revision = 0
        # The same revision, or the next one once the current command has changed something.
        self._latest_revision = 0
        self._release = FIRST_RELEASE
        # Whether digests and snapshots include the checksums of all keys.
        self._shares_checksums = False
        # Whether a restore makes the ids jump.
        self._advances_ids = False
        # The prefixes that ranges and prefix deletions skip.
        self._hidden: tuple[str, ...] = ()
        self.lifetimes = Lifetimes()
        # Returns the log clock at the slot being executed. Set by the executor.
        self.log_clock: Callable[[], int] = lambda: 0
        # The backup that was loaded into this store.
        self.restoration: Restoration | None = None
        # Whether steps of that backup are still missing.
        self.is_restoring = False
        # Returns whether the log has entries, which prevent a restore. Set by the executor.
        self.is_log_used: Callable[[], bool] = lambda: False
        # Called with the session after each valid step of a restore. Set by the executor.
        self.on_restore_step: Callable[[int], None] = lambda session: None

    @property
    def revision(self) -> int:
        """The revision of the last change."""
        return self._revision

    def consumers(self) -> list[StoredConsumer]:
        """Return the named consumers of the log."""
        keys = self._items.keys.between(CONSUMER_PREFIX, STREAM_KEYS, None)
        return list(consumers_in(self._items.by_key[key] for key in keys))

    def value_of(self, key: str) -> bytes:
        """Return a key's value, which is empty if the key does not exist."""
        item = self._items.find(key)
        return item.value if item else b""

    def keys_between(self, first: str, end: str) -> Iterator[str]:
        """Return the keys of a range in order, including hidden ones."""
        return self._items.keys.between(first, end)

    def write(self, key: str, value: bytes | None) -> None:
        """Write a hidden key regardless of the quota, or delete it for a value of None.

        This takes no revision and leaves no history, which would keep erased values, and crowd out the users' changes.
        """
        item = self._items.find(key)
        if value is not None:
            self._items.put(Item(key, value, 1, 1, item.version + 1 if item else 1))
        elif item:
            self._items.remove(key)

    def turn_to(self, release: int) -> None:
        """Enable the commands of this release."""
        self._release = release
        self._advances_ids = release >= ID_JUMP_RELEASE
        self._hidden = hidden_at(release)
        self.quota.hidden = self._hidden
        self._items.count_records_under(record_prefixes_at(release))
        if release >= CHECKSUM_RELEASE and not self._shares_checksums:
            self._shares_checksums = True
            # Until now, each replica summed from its own last snapshot. Restart all sums from the current keys.
            self._items.free_leftovers(self._items.leftover_count)
            self._items.count_written_from(self._items.checksum)

    def execute(self, command: bytes) -> bytes:
        """Execute one command and return its KeyValueResult."""
        return self._execute_command(decode_command(command))

    def execute_some(self, commands: Sequence[bytes]) -> list[bytes]:
        """Execute commands in order and return their results.

        Plain puts, which are the most frequent, are executed together. Once the results are large, the remaining
        commands are left to the caller's next call.
        """
        if len(commands) == 1:
            return [self._execute_command(decode_command(commands[0]))]
        results: list[bytes] = []
        puts: list[Put] = []
        size = 0
        record_prefixes = self._items.record_prefixes
        for command in commands:
            decoded = decode_command(command)
            if type(decoded) is Put and not (
                decoded.previous or decoded.ephemeral or decoded.key.startswith(record_prefixes)
            ):
                puts.append(decoded)
                continue
            if puts:
                results += self._put_all(puts)
                puts = []
            results.append(self._execute_command(decoded))
            size += len(results[-1])
            if size >= LARGE_BYTES:
                break
        return results + self._put_all(puts) if puts else results

    def enter_session(self, session: int) -> None:
        """Set the session that subsequent commands belong to."""
        self._session = session

    def end_session(self, session: int) -> None:
        """Delete the ephemeral keys of a closed session, all at one revision."""
        removed = self._session_keys.end(session)
        for keys in removed.lists:
            self._items.keys.remove_all(keys)
        self._discard(removed)
        if removed.count:
            self._record_pending_deletions()
        self._revision = self._latest_revision

    def tick(self, revision: int, clock: int) -> None:
        """Start the TTLs of writes up to this revision, and delete all expired keys at one revision."""
        # No TTL starts or expires during a restore, because the keys may still be incomplete.
        ended = () if self.is_restoring else self.lifetimes.tick(revision, clock)
        for key in ended:
            self._delete(Delete(key))
        self._revision = self._latest_revision

    def compact(self, first_revision: int) -> bool:
        """Drop the changes below this revision and the TTLs of deleted keys. Return False if more TTLs remain."""
        self._history.forget_before(first_revision)
        self._items.free_leftovers(self._items.leftover_count)
        return self.lifetimes.remove_orphans(self._items.by_key)

    def wipe_history(self) -> None:
        """Keep watches from reading the compacted changes."""
        self._history.wipe_compacted()

    def has_history_before(self, revision: int) -> bool:
        """Return whether a snapshot would include a change below this revision."""
        changes = self._history.changes
        return bool(changes) and changes[0].revision < revision

    def history_start_for(self, kept_bytes: int) -> int:
        """Return the earliest revision whose changes, together with all later ones, fit in `kept_bytes`."""
        return self._history.start_for(kept_bytes)

    def freeze(self, clock: int) -> FrozenKeys:
        """Return a point-in-time view of the keys, for a backup."""
        return FrozenKeys(self._revision, clock, self._items, self.lifetimes)

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current keys and times to live (machines/checksums.py)."""
        return chain(self._items.verify(), self.lifetimes.verify())

    def leftover_count(self) -> int:
        """Return the number of deleted keys awaiting cleanup."""
        return self._items.leftover_count

    def free_leftovers(self, count: int) -> None:
        """Free the items of at most `count` deleted keys."""
        self._items.free_leftovers(count)

    def query(self, question: bytes, present_clock: Callable[[], int | None] = lambda: None) -> bytes:
        """Return the result of an encoded KeyValueQuestion.

        Between slots, only the leader knows the log clock. Without the clock, a GetTtl query returns b"".
        """
        try:
            decoded = question_decoder.decode(question)
        except DECODING_ERRORS as error:
            return encode(Malformed(str(error)))
        match decoded:
            case Get() | Range():
                return encode(self._items.read(decoded, self._revision, hidden=self._hidden))
            case GetTtl(key):
                clock = present_clock()
                return b"" if clock is None else encode(self._time_left(key, clock))
            case GetUsage():
                return encode(usage_page(self._items, decoded))
            case Changes():
                return encode(self._history.page(decoded))
            case Free():
                # Unlike a command, this query is not gated by the store's release. A new cluster reports its release to
                # clients before the first slot has upgraded the store to it.
                return encode(self._free_keys.read(decoded))
            case _:
                assert_never(decoded)

    def waiter(self, question: bytes) -> Waiter:
        """Return a function that computes the query's result.

        For a Changes or Free query, the function returns b"" while there is nothing to report.
        """
        try:
            decoded = question_decoder.decode(question)
        except DECODING_ERRORS:
            decoded = None
        if isinstance(decoded, Free):
            # The watch gets a function, because a restore replaces `_free_keys`.
            return FreeWatch(self._history, decoded, lambda: self._free_keys)
        return Watch(self._history, decoded) if isinstance(decoded, Changes) else partial(self.query, question)

    def watched(self) -> Watches:
        """Return a new registry for waiters."""
        return SparingWatches(self._history, self.waiter)

    def digest(self) -> int:
        """Return a checksum by which replicas compare their state.

        It covers the latest changes, the store's size, and the quota if there is one. If any key has a lifetime, it
        covers the number of lifetimes and their next expiry. Since CHECKSUM_RELEASE it also covers every write and
        every lifetime.
        """
        latest = self._history.changes[-_DIGESTED_COUNT:]
        if self._history.kept_bytes > _DIGESTED_BYTES:
            # Include only as many recent changes as fit the byte limit, but at least one.
            sizes = list(accumulate(map(change_bytes, reversed(latest))))
            latest = latest[-max(1, bisect_right(sizes, _DIGESTED_BYTES)) :]
        ends = (len(self.lifetimes.by_key), self.lifetimes.due_at()) if self.lifetimes.by_key else ()
        quota = (self.quota.limit_bytes,) if self.quota.limit_bytes else ()
        changes = list(map(_change_fields, latest))
        written = self._written_checksum()
        checksums = (written, self.lifetimes.checksum & _CHECKSUM_MASK) if written else ()
        head = (self._revision, self._history.start, len(self._items.keys))
        return crc32(encode((*head, changes, *ends, *quota, *checksums)))

    def _written_checksum(self) -> int:
        return self._items.written_checksum & _CHECKSUM_MASK if self._shares_checksums else 0

    def snapshot(self) -> Iterator[bytes]:
        """Return the whole store in parts.

        It includes the history, so a watch can continue after a restart of its node.
        """
        state = StoreState(
            revision=self._revision,
            history_start=self._history.start,
            items=self._items.snapshot(),
            changes=self._history.changes.copy(),
            lifetimes=list(self.lifetimes.by_key.values()),
            write_count=self.lifetimes.write_count,
            restoration=self.restoration,
            quota_bytes=self.quota.limit_bytes,
            written_checksum=self._written_checksum(),
        )
        return to_parts(state, self._items.checksum, self.lifetimes.checksum)

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load the store from the parts of a snapshot."""
        state = from_parts(parts)
        self._revision = state.revision
        self._latest_revision = state.revision
        self._history.restore(state.history_start, state.changes)
        self._replace_items(Items(state.items))
        self._items.count_written_from(state.written_checksum)
        self.quota.set_limit(state.quota_bytes)
        self._free_keys = FreeKeys(self._items, self._history)
        self.lifetimes = Lifetimes(state.lifetimes, state.write_count)
        self.restoration = state.restoration
        self.is_restoring = state.restoration is not None and not state.restoration.is_done
        for item in state.items:
            self._session_keys.add(item)

    def _replace_items(self, items: Items) -> None:
        items.count_records_under(self._items.record_prefixes)
        self._items = items
        self.quota.items = items

    def _execute_command(self, command: KeyValueCommand | None) -> bytes:
        """Execute one decoded command, at one revision, and return its encoded result.

        A command that needs a later release than the log's is rejected as undecodable, as a replica of that release
        rejects it.
        """
        is_old_log = self._release < ALL_COMMANDS_RELEASE
        is_too_new = is_old_log and command is not None and traits_of(command).release > self._release
        if command is None or is_too_new:
            # Do not use the decoder's message, which may differ between replicas.
            return encode(Malformed(_NO_COMMAND))
        may_not_fit = self._items.used_bytes > self.quota.safe_bytes and not self.is_restoring
        if may_not_fit and not self.quota.admits(command, self._revision + 1):
            return encode(Malformed(self.quota.rejection))
        if may_not_fit and not self.quota.admits_records(command, self._revision + 1):
            return encode(Malformed(self.quota.record_rejection))
        result = encode(self._execute(command))
        if self._pending_deletions.count:
            self._record_pending_deletions()
        self._revision = self._latest_revision
        return result

    def _execute(self, command: KeyValueCommand) -> KeyValueResult:
        """Dispatch a command. During a restore, reject everything except Restore and SetQuota."""
        match command:
            case Put() if not self.is_restoring:
                return self._put(command)
            case Restore():
                return self._load(command)
            case SetQuota(limit_bytes):
                self.quota.set_limit(limit_bytes)
                return Found((), self._revision)
            case _ if self.is_restoring:
                return Malformed(_RESTORING)
            case Put() | Append() | Delete() | Get() | GetTtl() | Range():
                return self._operate(command)
            case CompareAndSet():
                return self._compare_and_set(command)
            case Transaction(_, then, otherwise):
                problem = problem_of(then) or problem_of(otherwise)
                return Malformed(problem) if problem else self._transact(command)
            case Expiring(write):
                # A compare-and-set without a value deletes its key, so a TTL cannot apply.
                return Malformed(NO_WRITE) if write.value is None else self._write_expiring(command)
            case KeepTtl(write):
                return Malformed(NO_WRITE) if write.value is None else self._write_keeping(write)
            case Add():
                return self._add(command)
            case ClaimFree():
                return self._claim(command)
            case _:
                assert_never(command)

    def _operate(self, operation: Operation) -> Written | Deleted | Found:
        """Execute one operation, alone or as part of a transaction."""
        match operation:
            case Put():
                # Only transactions reach this case.
                return self._put(operation, self._lowest_version(operation.key))
            case Append(prefix, value, ephemeral):
                return self._put(Put(appended_key(prefix, self._revision + 1), value, ephemeral=ephemeral))
            case Delete():
                return self._delete(operation)
            case Get() | Range():
                return self._items.read(operation, self._revision, hidden=self._hidden)
            case Expiring():
                # Only transactions reach this case. Their write is a put or an append, which cannot be refused.
                self._write_expiring(operation)
                return Written(self._latest_revision)
            case KeepTtl(write):
                self._write_keeping(write)  # As above, this is a put.
                return Written(self._latest_revision)
            case GetTtl(key):
                return self._time_left(key, self.log_clock())
            case _:
                assert_never(operation)

    def _time_left(self, key: str, clock: int) -> TimeLeft:
        """Return a key's item and its remaining time to live at this log clock time."""
        item = self._items.find(key)
        if item is None:
            return TimeLeft((), self._revision)
        return TimeLeft((item,), self._revision, ttl=self.lifetimes.seconds_left(key, clock))

    def _write_keeping(self, write: Put | CompareAndSet) -> KeyValueResult:
        """Execute a write and, if it succeeds, give the key its previous lifetime back."""
        # The lifetime of a missing key is an orphan, which must not expire the new key.
        kept = self.lifetimes.by_key.get(write.key) if self._items.find(write.key) else None
        result = self._execute(write)
        if kept is not None and isinstance(result, Written):
            self.lifetimes.add(kept)
        return result

    def _write_expiring(self, command: Expiring) -> KeyValueResult:
        """Execute a write and, if it succeeds, set the key's time to live."""
        write = command.write
        result = self._execute(write)
        if isinstance(result, Written):
            key = appended_key(write.prefix, result.revision) if isinstance(write, Append) else write.key
            self.lifetimes.add(Lifetime(key, result.revision, ceil(command.ttl * 1000)))
            # Each such write lets the next tick handle one more key, so that ticks keep up with writes.
            self.lifetimes.write_count += 1
        return result

    def _load(self, command: Restore) -> Written | Malformed:
        """Execute the next step of a restore. Repeating a step has no effect."""
        is_blank = self.restoration is None and not self._items.keys
        # The first step clears garbage and orphaned lifetimes, and continues from the backup's revision.
        if is_blank and command.step == 0:
            if self.is_log_used():
                return Malformed(_USED_LOG)
            self._replace_items(Items())
            self.lifetimes = Lifetimes()
            self._latest_revision = max(self._revision, command.revision)
            self.restoration = Restoration(command.backup, revision=self._latest_revision if self._advances_ids else 0)
            self._history.restore(self._latest_revision + 1, ())
        if self.restoration is None or self.restoration.backup != command.backup:
            return Malformed(_OTHER_DATA)
        # An earlier step is missing.
        if command.step > self.restoration.step_count:
            return Malformed(_OTHER_DATA)
        if isinstance(command, BoundedRestore) and not self.restoration.is_done:
            self.restoration = replace(self.restoration, revision=command.ids_above)
        if command.step == self.restoration.step_count and not self.restoration.is_done:
            load_keys(command.keys, self._items, self.lifetimes)
            self._free_keys = FreeKeys(self._items, self._history)  # These keys are not in the history.
            self.restoration = replace(self.restoration, step_count=command.step + 1, is_done=command.is_last)
            self.is_restoring = not command.is_last
        self.on_restore_step(self._session)
        return Written(self._latest_revision)

    def _transact(self, command: Transaction) -> Branch:
        """Execute the branch that the conditions select. Reads that exceed the size limit return no items.

        Write results omit their `previous` item, because the size limit does not count those items.
        """
        succeeded = all_hold(command, self._items)
        budget = _BRANCH_BYTES
        results: list[Written | Deleted | Found] = []
        for operation in command.then if succeeded else command.otherwise:
            result = self._operate(operation)
            match result:
                case Written(revision):
                    results.append(Written(revision))
                case Deleted(revision, count):
                    results.append(Deleted(revision, count))
                case Found(items):
                    budget -= sum(map(item_bytes, items))
                    results.append(result if budget >= 0 else replace(result, items=(), more=True))
                case _:
                    assert_never(result)
        return Branch(succeeded, self._latest_revision, tuple(results))

    def _compare_and_set(self, command: CompareAndSet) -> KeyValueResult:
        """Write the key, or delete it for a value of None, if it has the expected revision.

        A missing key has revision 0.
        """
        current = self._items.find(command.key)
        if (current.revision if current else 0) != command.revision:
            return Refused(current)
        if command.value is None:
            return self._delete(Delete(command.key))
        return self._put(Put(command.key, command.value, ephemeral=command.ephemeral))

    def _add(self, command: Add) -> Found | Refused:
        """Add the amount to a key's value, and return the new item. Refuse a value that is not a number."""
        current = self._items.find(command.key)
        if current is not None and not _NUMBER.fullmatch(current.value):
            return Refused(current)
        former = int(current.value) if current else 0
        written = self._put(Put(command.key, b"%d" % (former + command.amount)))
        return self._items.read(Get(command.key), written.revision)

    def _claim(self, command: ClaimFree) -> Claimed:
        """Write a claim for each free key that the command asks for."""
        claimed: list[ClaimedKey] = []
        for free, attachment in self._free_keys.find(command):
            # This is not a put, because the key keeps its session and its time to live.
            item = replace(free, revision=self._revision + 1, version=free.version + 1)
            self._items.put(item)
            self._record(item)
            key = appended_key(item.key + CLAIM_MARK, item.revision)
            self._put(Put(key, command.holder, ephemeral=True))
            claimed.append(ClaimedKey(item, self._items.by_key[key], attachment))
        return Claimed(tuple(claimed), self._latest_revision)

    def _put_all(self, puts: Sequence[Put]) -> list[bytes]:
        """Execute a batch of puts, each as a separate command. None of them may write a record.

        This is a hot path on every replica, so the loop makes as few calls as possible.
        """
        # The loop below would treat garbage as an existing key, and cannot reject a put.
        if self._items.leftover_count or self.is_restoring or self._items.used_bytes > self.quota.safe_bytes:
            return list(map(self._execute_command, puts))
        items = self._items.by_key
        keys = self._items.keys
        history = self._history
        revision = self._revision
        changes = history.changes
        kept_bytes = history.kept_bytes
        expiring = self.lifetimes.by_key
        growth_bytes = 0
        written: list[Item] = []
        replaced: list[Item] = []
        for put in puts:
            revision += 1
            key = put.key
            value = put.value
            if key in expiring:
                self.lifetimes.remove(key)
            previous = items.get(key)
            if previous is None:
                keys.add(key)
                growth_bytes += len(key) + len(value) + KEY_OVERHEAD_BYTES
                item = Item(key, value, revision, revision, 1)
            else:
                if previous.session:
                    self._session_keys.remove(previous)
                growth_bytes += len(value) - len(previous.value)
                item = Item(key, value, revision, previous.created, previous.version + 1)
                replaced.append(previous)
            items[key] = item
            written.append(item)
            # This inlines History.record().
            changes.append(item)
            kept_bytes += len(key) + len(value) + CHANGE_BYTES
            if len(changes) > history.max_count or kept_bytes > history.max_bytes:
                history.kept_bytes = kept_bytes
                history.drop_oldest()
                kept_bytes = history.kept_bytes
        self._items.used_bytes += growth_bytes
        self._items.written_checksum += checksum_of(written)
        self._items.freed_checksum += checksum_of(replaced)
        first = self._revision + 1
        self._revision = revision
        self._latest_revision = revision
        history.kept_bytes = kept_bytes
        return list(map(encode, map(Written, range(first, revision + 1))))

    def _lowest_version(self, key: str) -> int:
        """Return the lowest version that a transaction's put may give this key.

        An id never exceeds the revision at which it is issued. So ids above the revision of a restore exceed those
        issued after the backup, even by a generator that the backup does not contain. An operator may give a
        smaller number instead.
        """
        if self.restoration is None or not IDS_KEY.fullmatch(key):
            return 1
        return self.restoration.revision + 1

    def _put(self, command: Put, lowest_version: int = 1) -> Written:
        """Write a key, clearing its previous time to live and session."""
        previous = self._items.find(command.key)
        revision = self._revision + 1
        if previous is not None and previous.session:
            self._session_keys.remove(previous)
        if command.key in self.lifetimes.by_key:
            self.lifetimes.remove(command.key)
        session = self._session if command.ephemeral else 0
        created, version = (revision, 1) if previous is None else (previous.created, previous.version + 1)
        item = Item(command.key, command.value, revision, created, version, session)
        self._items.put(item)
        # This is a second write, because Items recognizes a new key by its version 1.
        if version < lowest_version:
            item = replace(item, version=lowest_version)
            self._items.put(item)
        if session:
            self._session_keys.add(item)
        self._record(item)
        return Written(revision, previous if command.previous else None)

    def _delete(self, command: Delete) -> Deleted:
        """Delete one key, or all keys with a prefix. If nothing is deleted, the revision does not change."""
        if command.prefix:
            return self._delete_prefix(command.key)
        item = self._items.find(command.key)
        if item is None:
            return Deleted(self._revision, 0)
        if item.key in self.lifetimes.by_key:
            self.lifetimes.remove(item.key)
        self._items.remove(item.key)
        self._session_keys.remove(item)
        self._record(Change(self._revision + 1, item.key, None))
        return Deleted(self._revision + 1, 1, item if command.previous else None)

    def _delete_prefix(self, prefix: str) -> Deleted:
        """Delete the prefix's keys, except hidden ones. Their TTLs are left behind, because there may be millions."""
        keys = self._items.keys
        spared = [hidden for hidden in self._hidden if hidden.startswith(prefix) and hidden != prefix]
        # The records leave both indexes for a moment, so that the other keys can be removed in bulk.
        records = [self._items.by_key[key] for hidden in spared for key in keys.remove_prefix(hidden)]
        for record in records:
            self._session_keys.remove(record)
        removed = keys.remove_prefix(prefix)
        self._session_keys.remove_prefix(prefix, removed, self._items.by_key)
        for record in records:
            keys.add(record.key)
            self._session_keys.add(record)
        self._discard(removed)
        revision = self._revision + 1 if removed.count else self._revision
        return Deleted(revision, removed.count)

    def _discard(self, removed: Runs) -> None:
        """Finish deleting keys that were removed from the index: advance the revision, and mark their items as garbage.

        There may be millions of keys, so this does not iterate over them.
        """
        if removed.count:
            self._latest_revision = self._revision + 1
            self._pending_deletions.extend(removed)
            self._items.discard(removed)

    def _record(self, change: Item | Change) -> None:
        """Add a change of the current command to the history."""
        self._latest_revision = change.revision
        # The command's earlier deletions come before this change in the history.
        if self._pending_deletions.count:
            self._record_pending_deletions()
        self._history.record(change)

    def _record_pending_deletions(self) -> None:
        """Add the pending deletions to the history. There must be at least one."""
        self._history.record_deletions(self._latest_revision, self._pending_deletions)
        self._pending_deletions = Runs()
