"""Find unclaimed keys, and wake one waiting client for each key that becomes free.

A claim on a key is itself a key, made of the claimed key, CLAIM_MARK and a revision. The log of release 3 appends such
keys directly, and the store treats them like the claims that it creates itself. All claim state is therefore in the
keys, and snapshots need no extra data.

A waiting client is known only to the node that it queried, and is not part of the replicated state. So no key is ever
reserved for a dead client.
"""

from collections import defaultdict
from collections.abc import Callable
from itertools import chain, islice, pairwise

from msgspec import Struct

from redpaxos.machines.kv.history import History, Watch, Watches
from redpaxos.machines.kv.items import Items, item_bytes
from redpaxos.protocol.messages.keys import (
    CLAIM_MARK,
    CLAIMABLE_LENGTH,
    PAGE_BYTES,
    Changes,
    ClaimFree,
    Found,
    Free,
    Item,
    appended_key,
    encode,
)
from redpaxos.protocol.prefixes import common_prefix

# Limits of the search cache: the number of ranges, the age in revisions, and the free keys per range.
_RANGE_COUNT = 1000
_REVISION_COUNT = 5000
_FOUND_COUNT = 32
_SUFFIX_LENGTH = len(appended_key(CLAIM_MARK, 0))
_NO_KEY = "\ud800"
"""A sentinel that follows the last key. No real key contains an unpaired surrogate."""


def claimed_key(key: str) -> str:
    """Return the key that this key claims, or the key itself if it is not a claim."""
    is_claim = len(key) >= _SUFFIX_LENGTH and key[-_SUFFIX_LENGTH:].startswith(CLAIM_MARK)
    return key[:-_SUFFIX_LENGTH] if is_claim else key


class _Search(Struct):
    """The progress of a range search. `found` has the keys up to `last` that were free at `revision`, in order."""

    revision: int
    found: list[str]
    last: str | None


class FreeKeys:
    """Finds the free keys of a store.

    Each search resumes the previous search of the same range, so it scans each claimed key only once.

    The cached searches never affect results, so replicas need not agree on them. To keep them up to date, every change
    must be recorded in the history.
    """

    def __init__(self, items: Items, history: History) -> None:
        self._items = items
        self._history = history
        # Keyed by the range's first key and end, with the most recently searched range last.
        self._searches: dict[tuple[str, str | None], _Search] = {}

    def find(self, claim: ClaimFree) -> list[tuple[Item, Item | None]]:
        """Return the items that this command would claim, each with its attachment. The result is at most one page.

        The command that created an item may also have appended a key under the prefix `claim.attached`. That key is the
        item's attachment.
        """
        found: list[tuple[Item, Item | None]] = []
        size = 0
        for key in self._search(claim.free):
            item = self._items.by_key[key]
            attachment = None
            if claim.attached is not None:
                attachment = self._items.find(appended_key(claim.attached, item.created))
            found.append((item, attachment))
            # The result also contains each new claim, whose value is the holder.
            size += item_bytes(item) + len(claim.holder) + (item_bytes(attachment) if attachment else 0)
            if size >= PAGE_BYTES:
                break
        return found

    def read(self, free: Free) -> Found:
        """Return the first free items of a range."""
        return Found(tuple(item for item, _ in self.find(ClaimFree(free))), self._history.revision)

    def changed(self, free: Free, first_revision: int) -> set[str]:
        """Return the free keys in a range that were changed or lost a claim at or after this revision."""
        keys = {claimed_key(change.key) for change in self._history.since(first_revision)}
        if free.end is None:
            in_range = [key for key in keys if key.startswith(free.first)]
        else:
            in_range = [key for key in keys if free.first <= key < free.end]
        return set(filter(self._is_free, in_range))

    def _search(self, free: Free) -> list[str]:
        """Return the first free keys of a range, and cache the search's progress."""
        search = self._resume(free)
        self._searches[free.first, free.end] = search
        # Evict the least recently searched range.
        if len(self._searches) > _RANGE_COUNT:
            del self._searches[next(iter(self._searches))]
        unsearched = self._items.keys.between(free.first, free.end, search.last)
        for key, following in pairwise(chain(unsearched, [_NO_KEY])):
            if len(search.found) >= free.limit:
                break
            search.last = key
            # A claim almost always directly follows its key, which avoids a lookup.
            if claimed_key(following) != key and self._is_free(key):
                search.found.append(key)
        return search.found[: free.limit]

    def _resume(self, free: Free) -> _Search:
        """Return the range's cached search, brought up to date, or a new search if too much has changed."""
        previous = self._searches.pop((free.first, free.end), None)
        revision = self._history.revision
        if previous is None or previous.last is None:
            return _Search(revision, [], None)
        # Start over if the history has dropped some of the changes, or if that is cheaper than reading them.
        if previous.revision + 1 < max(self._history.start, revision - _REVISION_COUNT):
            return _Search(revision, [], None)
        # Free keys after `last` are found when the search continues.
        freed = {key for key in self.changed(free, previous.revision + 1) if key <= previous.last}
        found = sorted(freed.union(filter(self._is_free, previous.found)))[:_FOUND_COUNT]
        # If the list was truncated, the search must continue after its last key.
        return _Search(revision, found, found[-1] if len(found) == _FOUND_COUNT else previous.last)

    def _is_free(self, key: str) -> bool:
        """Return whether the key exists, is not a claim, is short enough to be claimed, and is unclaimed."""
        keys = self._items.keys
        can_have_claims = len(key) <= CLAIMABLE_LENGTH and claimed_key(key) == key and key in keys
        return can_have_claims and key not in map(claimed_key, keys.between(key + CLAIM_MARK, None))


class FreeWatch(Watch):
    """A waiter that returns the free keys of a range, or b"" while there are none."""

    def __init__(self, history: History, free: Free, free_keys: Callable[[], FreeKeys]) -> None:
        prefix = free.first if free.end is None else common_prefix([free.first, free.end])
        # The Changes query only supplies the prefix under which this watch is registered. It is never executed.
        super().__init__(history, Changes(prefix, first_revision=0))
        self.free = free
        self._free_keys = free_keys
        # Whether a call to this watch is already scheduled. If so, the next free key must wake a different watch.
        self.is_scheduled = True

    def __call__(self) -> bytes:
        self.is_scheduled = False
        found = self._free_keys().read(self.free)
        return encode(found) if found.items else b""

    def notify(self, revision: int) -> bool:
        """Return whether this watch may be woken for a change."""
        return not self.is_scheduled

    def so_far(self) -> bytes:
        """Return the currently free keys. A key can still be free if the client woken for it has not claimed it."""
        return encode(self._free_keys().read(self.free))

    def freed_count(self, first_revision: int) -> int:
        """Return how many keys in the watched range have become free at or after this revision."""
        return len(self._free_keys().changed(self.free, first_revision))


class SparingWatches(Watches):
    """A waiter registry that wakes at most one waiter of a range for each key that becomes free in it."""

    def roused(self) -> list[Watch]:
        """Return the watches affected by the changes since the last call."""
        # The first revision not yet processed. The base class advances `_revision`.
        first = self._revision + 1
        roused: list[Watch] = []
        # The watches that compete for the free keys of each range.
        competing: defaultdict[Free, list[FreeWatch]] = defaultdict(list)
        for watch in super().roused():
            if isinstance(watch, FreeWatch):
                competing[watch.free].append(watch)
            else:
                roused.append(watch)
        for watches in competing.values():
            # Changes that were dropped may have freed any number of keys.
            count = len(watches) if first < self._history.start else watches[0].freed_count(first)
            # The client that queried most recently is the most likely to still be waiting.
            for watch in islice(reversed(watches), count):
                watch.is_scheduled = True
                roused.append(watch)
        return roused
