"""The latest changes to the key-value store, in order. Watches read them, and digests are made of them.

Watches are grouped so that a change only costs the watches that it concerns.

A compaction shortens the history, so that snapshots become small (paxos/replica/compaction.py). The replica still
holds the compacted changes in memory, for watches alone. They are no part of its state, and a restart loses them.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import accumulate, repeat
from operator import attrgetter

from redpaxos.paxos.machines.kv.dropped import DroppedKeys
from redpaxos.paxos.machines.kv.keys import Runs
from redpaxos.paxos.machines.kv.messages import PAGE_BYTES, PAGE_COUNT, Change, Changed, Changes, Item, encode
from redpaxos.paxos.machines.kv.snapshot import as_change
from redpaxos.paxos.machines.port import Waiter

CHANGE_BYTES = 32
"""The memory that a change takes, without its key and value."""


class History:
    """Keeps the latest changes: `most_count` of them and about `most_bytes`, and up to a quarter more."""

    def __init__(self, most_count: int, most_bytes: int) -> None:
        # In order. A write is kept as the item that it wrote, a deletion as a Change.
        self.changes: list[Item | Change] = []
        # Changes below this revision may have been dropped.
        self.start = 1
        self.dropped = DroppedKeys()
        # The history may grow to these limits. Then it drops changes down to the given ones, many at a time.
        self.most_count = most_count * 5 // 4
        self.most_bytes = most_bytes * 5 // 4
        # The size of all changes.
        self.kept_bytes = 0
        # The given limits, down to which changes are dropped.
        self._count = most_count
        self._bytes = most_bytes
        # The compacted changes, which end directly before `start`.
        self._compacted: History | None = None

    @property
    def revision(self) -> int:
        """The revision of the last change; without any, the one before `start`."""
        return self.changes[-1].revision if self.changes else self.start - 1

    def restore(self, start: int, changes: Iterable[Item | Change]) -> None:
        """Replace the history by these changes, of which the first has at least the revision `start`."""
        self._start_at(start)
        self.dropped.forget(start)
        self.changes = list(changes)
        self.kept_bytes = sum(map(change_bytes, self.changes))

    def note(self, change: Item | Change) -> None:
        """Add the next change."""
        self.changes.append(change)
        self.kept_bytes += change_bytes(change)
        if len(self.changes) > self.most_count or self.kept_bytes > self.most_bytes:
            self.forget_oldest()

    def note_deletions(self, revision: int, removed: Runs) -> None:
        """Add the deletions of these keys, with the same outcome as note() for each.

        Millions of keys may be removed at once, so a Change is made only for the deletions that stay in the history.
        """
        # Deletions in the middle that would leave no trace in the history are left out from the start.
        keys = removed.without(self.most_count, self.most_count + self._traceless_count(removed))
        lengths = list(accumulate(map(len, keys), initial=0))
        places = range(len(lengths))

        def bytes_before(place: int) -> int:
            return lengths[place] + place * CHANGE_BYTES

        # The deletions of keys[first:end] count as added. Each pass of the loop goes on to the next deletion after
        # which note() would drop changes.
        first = 0
        end = 0
        while True:
            # The `end` at which the history would exceed its limit of changes, and the one for its limit of bytes.
            full_by_count = first + self.most_count - len(self.changes) + 1
            limit_bytes = bytes_before(first) + self.most_bytes - self.kept_bytes
            full_by_bytes = bisect_right(places, limit_bytes, key=bytes_before)
            end = max(end + 1, min(full_by_count, full_by_bytes))
            if end > len(keys):
                break
            # The earlier changes go first: they keep only the room that the deletions up to `end` leave.
            self._forget_beyond(self._count - end, self._bytes - bytes_before(end), least_count=0)
            # Then the oldest deletions go, until the rest fit both limits. The last one always stays.
            first_by_bytes = bisect_left(places, bytes_before(end) - self._bytes, key=bytes_before)
            first = max(first, end - self._count, min(first_by_bytes, end - 1))
        # Some of these deletions were dropped, so the history no longer has all changes of their revision.
        if first:
            self._start_at(revision + 1)
            self.dropped.note_deletions(revision, removed)
        self.changes += map(Change, repeat(revision), keys[first:], repeat(None))
        self.kept_bytes += bytes_before(len(keys)) - bytes_before(first)

    def _traceless_count(self, removed: Runs) -> int:
        """Return how many deletions after the first `most_count` can be left out without changing the outcome.

        The first `most_count` push out all earlier changes, and the last `most_count` all before them. If the keys are
        too short to fill the history by bytes, its length repeats itself in between, after every `period` deletions.
        """
        if (self.most_count + 1) * (removed.longest + CHANGE_BYTES) > self._bytes:
            return 0
        # The history grows from `_count` changes to one more than `most_count`, and then drops back to `_count`.
        period = self.most_count + 1 - self._count
        return max(0, removed.count - 2 * self.most_count) // period * period

    def forget_oldest(self) -> None:
        """Drop the oldest changes that exceed the limits, but never the last change."""
        self._forget_beyond(self._count, self._bytes, least_count=1)

    def _forget_beyond(self, most_count: int, most_bytes: int, *, least_count: int) -> None:
        """Drop the oldest changes that exceed these limits. The last `least_count` stay, however large they are."""
        dropped = max(0, len(self.changes) - max(0, most_count))
        self.kept_bytes -= sum(map(change_bytes, self.changes[:dropped]))
        while self.kept_bytes > most_bytes and dropped < len(self.changes) - least_count:
            self.kept_bytes -= change_bytes(self.changes[dropped])
            dropped += 1
        if dropped:
            self._start_at(self.changes[dropped - 1].revision + 1)
            self.dropped.note_changes(self.changes[:dropped])
            del self.changes[:dropped]

    def _start_at(self, revision: int) -> None:
        """Move the start. The compacted changes go, because a watch would miss those between them and the start."""
        self.start = revision
        self._compacted = None

    def forget_before(self, revision: int) -> None:
        """Compact the changes below this revision, even the last one."""
        count = self._place(revision)
        if not count:
            return
        compacted = History(self._count, self._bytes)
        if self._compacted is None:
            compacted.restore(self.start, self.changes[:count])
            compacted.dropped = self.dropped.copy()
        else:
            compacted.restore(self._compacted.start, self._compacted.changes + self.changes[:count])
            compacted.dropped = self._compacted.dropped
            compacted.forget_oldest()
        self._forget_beyond(len(self.changes) - count, self.kept_bytes, least_count=0)
        self._compacted = compacted

    def start_for(self, kept_bytes: int) -> int:
        """Return the first revision from which the changes take no more than this."""
        for change in reversed(self.changes):
            kept_bytes -= change_bytes(change)
            if kept_bytes < 0:
                return change.revision + 1
        return self.start

    def since(self, revision: int) -> list[Item | Change]:
        """Return the changes from this revision on, as far as they are kept."""
        return self.changes[self._place(revision) :]

    def has_lost(self, prefix: str, revision: int) -> bool:
        """Return whether a change to a key with this prefix may have been dropped, from this revision on."""
        return revision < self.start and self.dropped.may_concern(prefix, revision)

    def page(self, question: Changes) -> Changed:
        """Return a page of changes."""
        first = question.first_revision
        # `skip` counts the changes of all keys, so it means nothing once a part of its revision may be dropped.
        has_lost_place = question.skip > 0 and first < self.start
        if has_lost_place or self.has_lost(question.prefix, first):
            return self._compacted_page(question)
        start = self._place(first)
        # Only changes of the first revision are skipped.
        if start < len(self.changes) and self.changes[start].revision == first:
            start += max(0, question.skip)
        limit = max(1, min(question.limit, PAGE_COUNT))
        found: list[Change] = []
        size = 0
        prefix = question.prefix
        # This loop must be fast: many watches may read a long history for keys that are never written.
        for position, change in enumerate(self.changes[start:], start):
            if change.key.startswith(prefix):
                if len(found) >= limit or size >= PAGE_BYTES:
                    # The next page begins at this change, and skips the earlier changes of the same revision.
                    return Changed(tuple(found), change.revision, position - self._place(change.revision))
                found.append(as_change(change))
                size += change_bytes(change)
        # The watch may have read a part of a revision at another replica. If this replica has not executed it yet, the
        # position stays.
        return Changed(tuple(found), max(self.revision + 1, first), question.skip if first > self.revision else 0)

    def _compacted_page(self, question: Changes) -> Changed:
        """Return a page for a question that begins before the start."""
        if self._compacted is None:
            return Changed((), question.first_revision, question.skip, lost=True)
        page = self._compacted.page(question)
        if page.changes or page.lost:
            return page
        # An empty page would say that there are no later changes either.
        return self.page(Changes(question.prefix, self.start, 0, question.limit))

    def _place(self, revision: int) -> int:
        """Return the index of the first change from this revision on."""
        return bisect_left(self.changes, revision, key=attrgetter("revision"))


def change_bytes(change: Item | Change) -> int:
    """Return about how much memory a change takes."""
    return len(change.key) + len(change.value or b"") + CHANGE_BYTES


class Watch:
    """Answers a question for changes, or returns b"" while there are none."""

    def __init__(self, history: History, question: Changes) -> None:
        self._history = history
        self.question = question
        self.prefix = question.prefix
        # Whether this watch has seen every change so far that concerns it.
        self._is_caught_up = False

    def __call__(self) -> bytes:
        found = self._history.page(self.question)
        if found.changes or found.lost:
            return encode(found)
        # The changes so far do not concern this watch, so the next call need not read them again.
        self.question = Changes(self.prefix, found.next_revision, found.next_skip, self.question.limit)
        self._is_caught_up = True
        return b""

    def notify(self, revision: int) -> bool:
        """Note a change that may concern this watch, and return whether the watch must be called.

        `revision` is that of the first such change since the last call.
        """
        # No change before this one concerns a watch that was caught up, so it need not read those.
        if self._is_caught_up:
            self._skip_to(revision)
        # A watch that begins at a later revision has still missed nothing.
        self._is_caught_up = self._is_caught_up and revision < self.question.first_revision
        return not self._is_caught_up

    def so_far(self) -> bytes:
        """Return the answer that there were no changes so far, or b"" if the watch has changes to read first."""
        if not self._is_caught_up:
            return b""
        self._skip_to(max(self.question.first_revision, self._history.revision + 1))
        return encode(Changed((), self.question.first_revision, self.question.skip))

    def _skip_to(self, revision: int) -> None:
        """Continue at this revision, unless the watch is already in it or after it."""
        if revision > self.question.first_revision:
            self.question = Changes(self.prefix, revision, 0, self.question.limit)


class Watches:
    """The waiters of a store, by the prefix that they watch. When a node restarts its roles, it makes a new object."""

    def __init__(self, history: History, make: Callable[[bytes], Waiter]) -> None:
        self._history = history
        self._make = make
        self._by_prefix: dict[str, dict[Watch, None]] = {}
        history.dropped.watched = self._by_prefix
        # How many of these prefixes there are of each length.
        self._lengths: Counter[int] = Counter()
        # Changes up to this revision were looked at by roused().
        self._revision = 0

    def waiter(self, question: bytes) -> Waiter:
        """Return a new waiter for this question.

        If the question is for changes, roused() returns the waiter after each change, until the waiter is dismissed.
        """
        watch = self._make(question)
        if isinstance(watch, Watch):
            if not self._by_prefix:
                # No watch has waited for the changes so far, so roused() need not look at them.
                self._revision = self._history.revision
            if watch.prefix not in self._by_prefix:
                self._by_prefix[watch.prefix] = {}
                self._lengths[len(watch.prefix)] += 1
            self._by_prefix[watch.prefix][watch] = None
        return watch

    def dismiss(self, waiter: Waiter) -> None:
        """Remove this waiter."""
        # Only watches were registered. Any other waiter answers at once.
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
        """Return the watches that the changes since the last call concern."""
        first = self._revision + 1
        self._revision = self._history.revision
        if not self._by_prefix:
            return []
        found: dict[Watch, None] = {}
        if first < self._history.start:
            # Some of these changes were dropped. The watches that may have missed one answer that changes are lost.
            prefixes = [prefix for prefix in self._by_prefix if self._history.has_lost(prefix, first)]
            watches = [watch for prefix in prefixes for watch in self._by_prefix[prefix]]
            found = {watch: None for watch in watches if watch.notify(max(first, watch.question.first_revision))}
        for change in self._history.since(first):
            # A key has one prefix of each length, so it takes one look-up for each length that is watched.
            for length in self._lengths:
                for watch in self._by_prefix.get(change.key[:length], ()):
                    if watch.notify(change.revision):
                        found[watch] = None
        return list(found)

    def so_far(self, waiter: Waiter) -> bytes:
        """Return the answer that there were no changes so far, which says where to continue.

        Return b"" if there may be changes.
        """
        return waiter.so_far() if isinstance(waiter, Watch) and self._revision == self._history.revision else b""
