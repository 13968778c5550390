"""Find the keys that no claim holds, and wake one waiting client for each key that becomes free.

A claim to a key is another key: that key, CLAIM_MARK, and a revision. Clients of release 3 append such keys by
themselves, and the store counts them like its own. So the keys say everything, and a snapshot needs nothing more.

A client that waits is known only to the node that it has asked. So no key is kept back for a client that has died.
"""

from collections import defaultdict
from collections.abc import Callable
from itertools import chain, islice, pairwise

from msgspec import Struct

from redpaxos.paxos.machines.kv.history import History, Watch, Watches
from redpaxos.paxos.machines.kv.items import Items, item_bytes
from redpaxos.paxos.machines.kv.messages import (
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
from redpaxos.paxos.prefixes import common_prefix

# Searches are remembered for so many ranges and revisions, each with so many free keys.
_RANGE_COUNT = 1000
_REVISION_COUNT = 5000
_FOUND_COUNT = 32
_SUFFIX_LENGTH = len(appended_key(CLAIM_MARK, 0))
_NO_KEY = "\ud800"
"""Stands behind the last key. No key has half a surrogate pair."""


def claimed_key(key: str) -> str:
    """Return the key that this one is a claim to, or the key itself if it is no claim."""
    is_claim = len(key) >= _SUFFIX_LENGTH and key[-_SUFFIX_LENGTH:].startswith(CLAIM_MARK)
    return key[:-_SUFFIX_LENGTH] if is_claim else key


class _Search(Struct):
    """How far a range was searched. At `revision`, `found` were all its free keys up to `last`, in order."""

    revision: int
    found: list[str]
    last: str | None


class FreeKeys:
    """Finds the free keys of a store.

    A search continues the previous search of its range, so it passes each claimed key only once.

    What it remembers changes no result, and replicas need not agree on it. It needs every change to be in the history.
    """

    def __init__(self, items: Items, history: History) -> None:
        self._items = items
        self._history = history
        # By the range's first key and end. The one that was searched last comes last.
        self._searches: dict[tuple[str, str | None], _Search] = {}

    def find(self, claim: ClaimFree) -> list[tuple[Item, Item | None]]:
        """Return the items that this command would claim, each with its attachment. They fill at most a page.

        An attachment is the key that the item's creating command appended to the prefix `claim.attached`, if any.
        """
        found: list[tuple[Item, Item | None]] = []
        size = 0
        for key in self._search(claim.free):
            item = self._items.by_key[key]
            attachment = None
            if claim.attached is not None:
                attachment = self._items.find(appended_key(claim.attached, item.created))
            found.append((item, attachment))
            # The result also has each new claim, whose value is the holder.
            size += item_bytes(item) + len(claim.holder) + (item_bytes(attachment) if attachment else 0)
            if size >= PAGE_BYTES:
                break
        return found

    def read(self, free: Free) -> Found:
        """Return the first free items of a range."""
        return Found(tuple(item for item, _ in self.find(ClaimFree(free))), self._history.revision)

    def changed(self, free: Free, first_revision: int) -> set[str]:
        """Return the keys of a range that are free, and that changed or lost a claim from this revision on."""
        keys = {claimed_key(change.key) for change in self._history.since(first_revision)}
        if free.end is None:
            in_range = [key for key in keys if key.startswith(free.first)]
        else:
            in_range = [key for key in keys if free.first <= key < free.end]
        return set(filter(self._is_free, in_range))

    def _search(self, free: Free) -> list[str]:
        """Return the first free keys of a range, and remember how far the search came."""
        search = self._resume(free)
        self._searches[free.first, free.end] = search
        # The range that was searched longest ago makes room.
        if len(self._searches) > _RANGE_COUNT:
            del self._searches[next(iter(self._searches))]
        unsearched = self._items.keys.between(free.first, free.end, search.last)
        for key, following in pairwise(chain(unsearched, [_NO_KEY])):
            if len(search.found) >= free.limit:
                break
            search.last = key
            # Nearly always a claim directly follows its key, which saves looking for one.
            if claimed_key(following) != key and self._is_free(key):
                search.found.append(key)
        return search.found[: free.limit]

    def _resume(self, free: Free) -> _Search:
        """Return the last search of a range as of now, or a new one if too much has changed since."""
        former = self._searches.pop((free.first, free.end), None)
        revision = self._history.revision
        if former is None or former.last is None:
            return _Search(revision, [], None)
        # The history has dropped some changes since, or a new search costs less than reading them.
        if former.revision + 1 < max(self._history.start, revision - _REVISION_COUNT):
            return _Search(revision, [], None)
        # Free keys behind `last` are left to the search that follows.
        freed = {key for key in self.changed(free, former.revision + 1) if key <= former.last}
        found = sorted(freed.union(filter(self._is_free, former.found)))[:_FOUND_COUNT]
        # If the list was cut, the search has to go on behind its last key.
        return _Search(revision, found, found[-1] if len(found) == _FOUND_COUNT else former.last)

    def _is_free(self, key: str) -> bool:
        """Return whether the key exists, is no claim itself, is short enough for a claim, and has none."""
        keys = self._items.keys
        can_have_claims = len(key) <= CLAIMABLE_LENGTH and claimed_key(key) == key and key in keys
        return can_have_claims and key not in map(claimed_key, keys.between(key + CLAIM_MARK, None))


class FreeWatch(Watch):
    """Answers a question for free keys, or returns b"" while there are none."""

    def __init__(self, history: History, free: Free, free_keys: Callable[[], FreeKeys]) -> None:
        prefix = free.first if free.end is None else common_prefix([free.first, free.end])
        # The question for changes only gives the prefix under which this watch is registered. It is never answered.
        super().__init__(history, Changes(prefix, first_revision=0))
        self.free = free
        self._free_keys = free_keys
        # Whether this watch is going to be called anyway. Then another watch has to be woken for the next free key.
        self.is_roused = True

    def __call__(self) -> bytes:
        self.is_roused = False
        found = self._free_keys().read(self.free)
        return encode(found) if found.items else b""

    def notify(self, revision: int) -> bool:
        """Return whether this watch may be woken for a change."""
        return not self.is_roused

    def so_far(self) -> bytes:
        """Return the keys that are free now. There are some if a client was woken for a key, and has not claimed it."""
        return encode(self._free_keys().read(self.free))

    def freed_count(self, first_revision: int) -> int:
        """Return how many keys of its range have become free from this revision on."""
        return len(self._free_keys().changed(self.free, first_revision))


class SparingWatches(Watches):
    """The waiters of a store. Of those that wait for the same range, it wakes only as many as keys have become free."""

    def roused(self) -> list[Watch]:
        """Return the watches that the changes since the last call concern."""
        # The first revision that is new to this call. The base class moves `_revision` on.
        first = self._revision + 1
        roused: list[Watch] = []
        # The watches that compete for the free keys of each range.
        foreign_nodes: defaultdict[Free, list[FreeWatch]] = defaultdict(list)
        for watch in super().roused():
            if isinstance(watch, FreeWatch):
                foreign_nodes[watch.free].append(watch)
            else:
                roused.append(watch)
        for watches in foreign_nodes.values():
            # Changes that were dropped may have freed any number of keys.
            count = len(watches) if first < self._history.start else watches[0].freed_count(first)
            # The client that has asked last is the most likely to be still there.
            for watch in islice(reversed(watches), count):
                watch.is_roused = True
                roused.append(watch)
        return roused
