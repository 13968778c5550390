"""The recent changes to the key-value store, in order. Watches read them, and digests are computed from them.

Watches are indexed by prefix, so the cost of a change depends only on the watches that it affects.

Compaction shortens the history to keep snapshots small (replica/execution/compaction.py). The replica keeps the
compacted changes in memory, only for watches. They are not part of its state and are lost on restart. A wipe removes
their values. It keeps their keys, so that only a watch that needs one of those changes fails.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import accumulate, repeat
from operator import attrgetter

from redpaxos.machines.kv.dropped import DroppedKeys
from redpaxos.machines.kv.hidden import is_hidden
from redpaxos.machines.kv.keys import Runs
from redpaxos.machines.kv.snapshot import as_change
from redpaxos.paxos.machines.port import Waiter
from redpaxos.protocol.messages.keys import PAGE_BYTES, PAGE_COUNT, Change, Changed, Changes, Item, encode

CHANGE_BYTES = 32
"""The memory overhead of a change, excluding its key and value."""


class History:
    """Keeps the most recent changes, limited to `max_count` and about `max_bytes`, plus 25% slack."""

    def __init__(self, max_count: int, max_bytes: int) -> None:
        # In order. A write is stored as its item, a deletion as a Change.
        self.changes: list[Item | Change] = []
        # Changes below this revision may have been dropped.
        self.start = 1
        self.dropped = DroppedKeys()
        # The high-water marks. When one is exceeded, the history drops a batch of changes, down to the configured
        # limits.
        self.max_count = max_count * 5 // 4
        self.max_bytes = max_bytes * 5 // 4
        # The size of all changes.
        self.kept_bytes = 0
        # The configured limits, which serve as low-water marks.
        self._count = max_count
        self._bytes = max_bytes
        # The compacted changes, which end directly before `start`.
        self._compacted: History | None = None
        # The compacted changes below this revision have lost their values.
        self._wiped_end = 0

    @property
    def revision(self) -> int:
        """The revision of the last change, or `start - 1` if the history is empty."""
        return self.changes[-1].revision if self.changes else self.start - 1

    def restore(self, start: int, changes: Iterable[Item | Change]) -> None:
        """Replace the history with these changes, whose revisions must be at least `start`."""
        self._start_at(start)
        self.dropped.forget(start)
        self.changes = list(changes)
        self.kept_bytes = sum(map(change_bytes, self.changes))

    def record(self, change: Item | Change) -> None:
        """Append a change, and drop old ones if a limit is exceeded."""
        self.changes.append(change)
        self.kept_bytes += change_bytes(change)
        if len(self.changes) > self.max_count or self.kept_bytes > self.max_bytes:
            self.drop_oldest()

    def record_deletions(self, revision: int, removed: Runs) -> None:
        """Record the deletion of these keys, with the same result as calling record() for each.

        One command may delete millions of keys, so a Change is created only for the deletions that remain in the
        history.
        """
        # Skip the deletions in the middle that cannot affect the final history.
        keys = removed.without(self.max_count, self.max_count + self._skippable_count(removed))
        lengths = list(accumulate(map(len, keys), initial=0))
        indexes = range(len(lengths))

        def bytes_before(index: int) -> int:
            return lengths[index] + index * CHANGE_BYTES

        # The deletions of keys[first:end] count as added. Each iteration advances to the next deletion after which
        # record() would drop changes.
        first = 0
        end = 0
        while True:
            # The values of `end` at which the history would exceed its count limit and its byte limit.
            full_by_count = first + self.max_count - len(self.changes) + 1
            limit_bytes = bytes_before(first) + self.max_bytes - self.kept_bytes
            full_by_bytes = bisect_right(indexes, limit_bytes, key=bytes_before)
            end = max(end + 1, min(full_by_count, full_by_bytes))
            if end > len(keys):
                break
            # Earlier changes are dropped first. They keep only the space not needed by the deletions up to `end`.
            self._drop_beyond(self._count - end, self._bytes - bytes_before(end), min_count=0)
            # Then the oldest deletions are dropped until the rest fit both limits. The last one is always kept.
            first_by_bytes = bisect_left(indexes, bytes_before(end) - self._bytes, key=bytes_before)
            first = max(first, end - self._count, min(first_by_bytes, end - 1))
        # Some of these deletions were dropped, so the history no longer has all changes of their revision.
        if first:
            self._start_at(revision + 1)
            self.dropped.record_deletions(revision, removed)
        self.changes += map(Change, repeat(revision), keys[first:], repeat(None))
        self.kept_bytes += bytes_before(len(keys)) - bytes_before(first)

    def _skippable_count(self, removed: Runs) -> int:
        """Return how many deletions after the first `max_count` can be skipped without changing the result.

        The first `max_count` deletions evict all earlier changes, and the last `max_count` evict everything before
        them. In between, the history's length follows a cycle of `period` deletions, so whole cycles can be skipped.
        That holds only if the keys are too short to reach the byte limit.
        """
        if (self.max_count + 1) * (removed.longest + CHANGE_BYTES) > self._bytes:
            return 0
        # The history grows from `_count` changes to one more than `max_count`, and then drops back to `_count`.
        period = self.max_count + 1 - self._count
        return max(0, removed.count - 2 * self.max_count) // period * period

    def drop_oldest(self) -> None:
        """Drop the oldest changes that exceed the limits, but never the last change."""
        self._drop_beyond(self._count, self._bytes, min_count=1)

    def _drop_beyond(self, max_count: int, max_bytes: int, *, min_count: int) -> None:
        """Drop the oldest changes that exceed these limits, but keep the last `min_count` regardless of size."""
        dropped = max(0, len(self.changes) - max(0, max_count))
        self.kept_bytes -= sum(map(change_bytes, self.changes[:dropped]))
        while self.kept_bytes > max_bytes and dropped < len(self.changes) - min_count:
            self.kept_bytes -= change_bytes(self.changes[dropped])
            dropped += 1
        if dropped:
            self._start_at(self.changes[dropped - 1].revision + 1)
            self.dropped.record_changes(self.changes[:dropped])
            del self.changes[:dropped]

    def _start_at(self, revision: int) -> None:
        """Start the history at this revision. Discard the compacted changes, because a gap would now follow them."""
        self.start = revision
        self._compacted = None

    def forget_before(self, revision: int) -> None:
        """Compact all changes below this revision, including the most recent change."""
        count = self._index_of(revision)
        if not count:
            return
        compacted = History(self._count, self._bytes)
        if self._compacted is None:
            compacted.restore(self.start, self.changes[:count])
            compacted.dropped = self.dropped.copy()
        else:
            compacted.restore(self._compacted.start, self._compacted.changes + self.changes[:count])
            compacted.dropped = self._compacted.dropped
            compacted.drop_oldest()
        self._drop_beyond(len(self.changes) - count, self.kept_bytes, min_count=0)
        self._compacted = compacted

    def wipe_compacted(self) -> None:
        """Remove the values of the compacted changes, which watches then report as lost."""
        if self._compacted is not None:
            self._compacted.changes = [Change(each.revision, each.key, None) for each in self._compacted.changes]
            self._wiped_end = self.start

    def start_for(self, kept_bytes: int) -> int:
        """Return the earliest revision whose changes, together with all later ones, fit in `kept_bytes`."""
        for change in reversed(self.changes):
            kept_bytes -= change_bytes(change)
            if kept_bytes < 0:
                return change.revision + 1
        return self.start

    def since(self, revision: int) -> list[Item | Change]:
        """Return the retained changes at or after this revision."""
        return self.changes[self._index_of(revision) :]

    def has_lost(self, prefix: str, revision: int) -> bool:
        """Return whether a change to a key with this prefix may have been dropped at or after this revision."""
        return revision < self.start and self.dropped.may_affect(prefix, revision)

    def page(self, question: Changes) -> Changed:
        """Return a page of changes."""
        first = question.first_revision
        # `skip` counts the changes of all keys, so it is meaningless once part of its revision may have been dropped.
        has_lost_position = question.skip > 0 and first < self.start
        if has_lost_position or self.has_lost(question.prefix, first):
            return self._compacted_page(question)
        start = self._index_of(first)
        # Only changes of the first revision are skipped.
        if start < len(self.changes) and self.changes[start].revision == first:
            start += max(0, question.skip)
        limit = max(1, min(question.limit, PAGE_COUNT))
        found: list[Change] = []
        size = 0
        prefix = question.prefix
        # This loop must be fast: many watches may read a long history for keys that are never written.
        for position, change in enumerate(self.changes[start:], start):
            if change.key.startswith(prefix) and not is_hidden(change.key, prefix):
                if len(found) >= limit or size >= PAGE_BYTES:
                    # The next page begins at this change, and skips the earlier changes of the same revision.
                    return Changed(tuple(found), change.revision, position - self._index_of(change.revision))
                found.append(as_change(change))
                size += change_bytes(change)
        # The watch may have read part of a revision from another replica. If this replica has not executed that
        # revision yet, keep the position.
        return Changed(tuple(found), max(self.revision + 1, first), question.skip if first > self.revision else 0)

    def _compacted_page(self, question: Changes) -> Changed:
        """Return a page for a query that starts before `start`."""
        page = None if self._compacted is None else self._compacted.page(question)
        if page is None or any(change.revision < self._wiped_end for change in page.changes):
            return Changed((), question.first_revision, question.skip, lost=True)
        if page.changes or page.lost:
            return page
        # An empty page would imply that there are no later changes either.
        return self.page(Changes(question.prefix, self.start, 0, question.limit))

    def _index_of(self, revision: int) -> int:
        """Return the index of the first change at or after this revision."""
        return bisect_left(self.changes, revision, key=attrgetter("revision"))


def change_bytes(change: Item | Change) -> int:
    """Return the approximate memory size of a change."""
    return len(change.key) + len(change.value or b"") + CHANGE_BYTES


class Watch:
    """A waiter that returns the changes matching a query, or b"" while there are none."""

    def __init__(self, history: History, question: Changes) -> None:
        self._history = history
        self.question = question
        self.prefix = question.prefix
        # Whether this watch has seen every matching change so far.
        self._is_caught_up = False

    def __call__(self) -> bytes:
        found = self._history.page(self.question)
        if found.changes or found.lost:
            return encode(found)
        # No change so far matches this watch, so the next call can skip them all.
        self.question = Changes(self.prefix, found.next_revision, found.next_skip, self.question.limit)
        self._is_caught_up = True
        return b""

    def notify(self, revision: int) -> bool:
        """Notify the watch of a change that may affect it, and return whether the watch must be called.

        `revision` is the revision of the first such change since the watch was last called.
        """
        # If the watch was caught up, no earlier change matches it, so it can skip them.
        if self._is_caught_up:
            self._skip_to(revision)
        # A watch that begins at a later revision has still missed nothing.
        self._is_caught_up = self._is_caught_up and revision < self.question.first_revision
        return not self._is_caught_up

    def so_far(self) -> bytes:
        """Return an empty page with the current position, or b"" if the watch has unread changes."""
        if not self._is_caught_up:
            return b""
        self._skip_to(max(self.question.first_revision, self._history.revision + 1))
        return encode(Changed((), self.question.first_revision, self.question.skip))

    def _skip_to(self, revision: int) -> None:
        """Advance to this revision, unless the watch has already reached it."""
        if revision > self.question.first_revision:
            self.question = Changes(self.prefix, revision, 0, self.question.limit)


class Watches:
    """A store's waiters, indexed by watched prefix. A node creates a new instance when it restarts its roles."""

    def __init__(self, history: History, make: Callable[[bytes], Waiter]) -> None:
        self._history = history
        self._make = make
        self._by_prefix: dict[str, dict[Watch, None]] = {}
        history.dropped.watched = self._by_prefix
        # The number of watched prefixes of each length.
        self._lengths: Counter[int] = Counter()
        # roused() has processed the changes up to this revision.
        self._revision = 0

    def waiter(self, question: bytes) -> Waiter:
        """Return a new waiter for this query.

        For a Changes query, the waiter stays registered until dismiss(), and roused() returns it after each change.
        """
        watch = self._make(question)
        if isinstance(watch, Watch):
            if not self._by_prefix:
                # No watch was waiting for the earlier changes, so roused() can skip them.
                self._revision = self._history.revision
            if watch.prefix not in self._by_prefix:
                self._by_prefix[watch.prefix] = {}
                self._lengths[len(watch.prefix)] += 1
            self._by_prefix[watch.prefix][watch] = None
        return watch

    def dismiss(self, waiter: Waiter) -> None:
        """Unregister a waiter."""
        # Only watches are registered. Other waiters return their result immediately.
        if not isinstance(waiter, Watch):
            return
        prefix = waiter.prefix
        del self._by_prefix[prefix][waiter]
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
            self._lengths[len(prefix)] -= 1
            if not self._lengths[len(prefix)]:
                del self._lengths[len(prefix)]

    def roused(self) -> list[Watch]:
        """Return the watches affected by the changes since the last call."""
        first = self._revision + 1
        self._revision = self._history.revision
        if not self._by_prefix:
            return []
        found: dict[Watch, None] = {}
        if first < self._history.start:
            # Some of these changes were dropped. Watches that may have missed one report the loss.
            prefixes = [prefix for prefix in self._by_prefix if self._history.has_lost(prefix, first)]
            watches = [watch for prefix in prefixes for watch in self._by_prefix[prefix]]
            found = {watch: None for watch in watches if watch.notify(max(first, watch.question.first_revision))}
        for change in self._history.since(first):
            # A key has one prefix of each length, so one lookup per watched length is enough.
            for length in self._lengths:
                for watch in self._by_prefix.get(change.key[:length], ()):
                    if watch.notify(change.revision):
                        found[watch] = None
        return list(found)

    def so_far(self, waiter: Waiter) -> bytes:
        """Return an empty page with the position at which to resume, or b"" if there may be changes."""
        return waiter.so_far() if isinstance(waiter, Watch) and self._revision == self._history.revision else b""
