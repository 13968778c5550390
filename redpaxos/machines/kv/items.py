"""The items of the key-value store, indexed by key, by sort order and, if ephemeral, by owning session.

A key exists if it is in the sorted index. Removing very many keys from the index is fast, but freeing their items takes
seconds. Those items remain as garbage, invisible to commands, queries and snapshots, and each replica frees them
incrementally at its own pace.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from zlib import crc32

from redpaxos.machines.checksums import verified_sizes
from redpaxos.machines.kv.hidden import ENCLOSING_PREFIXES, keys_in
from redpaxos.machines.kv.keys import Runs, SortedKeys
from redpaxos.protocol.errors import DamagedStateError
from redpaxos.protocol.messages.keys import PAGE_BYTES, PAGE_COUNT, Found, Get, Item, Range, encode

KEY_OVERHEAD_BYTES = 256
"""The approximate memory overhead of a key, excluding its name and value. Replicas must agree on it."""

_ITEM_BYTES = 32
_AT_ONCE_COUNT = 16
"""Deleting up to this many keys frees their items immediately."""
_PER_PUT_COUNT = 2
"""Each put frees this many garbage items, so garbage cannot accumulate on a busy node."""


class Items:
    """All keys with their items."""

    def __init__(self, items: Iterable[Item] = ()) -> None:
        # The items in key creation order, including garbage.
        self.by_key = {item.key: item for item in items}
        self.keys = SortedKeys(self.by_key)
        # The size of everything in `by_key`, as counted_bytes() measures it.
        self.used_bytes = sum(counted_bytes(item.key, item.value) for item in self.by_key.values())
        # The part of `used_bytes` that is under `record_prefixes`.
        self.record_bytes = 0
        self.record_prefixes: tuple[str, ...] = ()
        # The sum of the checksums of all items ever written. It is equal on all replicas, regardless of their garbage.
        self.written_checksum = checksum_of(self.by_key.values())
        # The sum of the checksums of the items that have since been removed from `by_key`.
        self.freed_checksum = 0
        # The keys of the garbage items, in non-empty lists. Some of these keys may have been written again.
        self._garbage: deque[list[str]] = deque()
        self.leftover_count = 0
        # How many keys of the first list have been freed.
        self._freed_count = 0

    @property
    def checksum(self) -> int:
        """The sum of the checksums that the items in `by_key` had when they were written."""
        return self.written_checksum - self.freed_checksum

    def count_written_from(self, written_checksum: int) -> None:
        """Reset `written_checksum` to this value without changing `checksum`."""
        self.freed_checksum += written_checksum - self.written_checksum
        self.written_checksum = written_checksum

    def count_records_under(self, prefixes: tuple[str, ...]) -> None:
        """Make `record_bytes` count the present and future keys with these prefixes."""
        if prefixes == self.record_prefixes:
            return
        # The index does not list garbage, which would be subtracted later without having been added.
        self.free_leftovers(self.leftover_count)
        self.record_prefixes = prefixes
        keys = (key for prefix in prefixes for key in self.keys.between(prefix, None, None))
        self.record_bytes = sum(counted_bytes(key, self.by_key[key].value) for key in keys)

    def count_growth(self, key: str, growth_bytes: int) -> None:
        """Count a change in the size of a key's item. A negative number means that the item shrank or was freed."""
        self.used_bytes += growth_bytes
        if key.startswith(self.record_prefixes):
            self.record_bytes += growth_bytes

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current items one by one, as verified_sizes() does."""
        return verified_sizes(_encode_and_release(list(self.by_key), list(self.by_key.values())), self.checksum, "keys")

    def find(self, key: str) -> Item | None:
        """Return the key's item, or None if the key does not exist."""
        # `by_key` includes garbage, so while there is any, only `keys` shows whether a key exists.
        return None if self._garbage and key not in self.keys else self.by_key.get(key)

    def read(self, question: Get | Range, revision: int, *, hidden: tuple[str, ...] = ()) -> Found:
        """Return the requested key or page of keys. `revision` is the store's current revision."""
        if isinstance(question, Get):
            item = self.find(question.key)
            return Found((item,) if item else (), revision)
        limit = max(0, min(question.limit, PAGE_COUNT))
        items: list[Item] = []
        size = 0
        # Most ranges are prefixes that cannot contain a record, so their keys need no check.
        if question.end is None and question.first not in ENCLOSING_PREFIXES:
            in_order = self.keys.backwards if question.descending else self.keys.between
            keys = in_order(question.first, None, question.after)
        else:
            keys = keys_in(self.keys, question, hidden=hidden)
        for key in keys:
            if len(items) == limit or size >= PAGE_BYTES:
                return Found(tuple(items), revision, more=True)
            items.append(self.by_key[key])
            size += item_bytes(items[-1])
        return Found(tuple(items), revision)

    def put(self, item: Item) -> None:
        """Create the item's key, or replace its item."""
        # A version counts the writes of its key, so 1 means that the key is new.
        if item.version == 1:
            self.keys.add(item.key)
            # Snapshots list keys in the order of their creation, so a recreated key must not inherit its old position.
            if item.key in self.by_key:
                self._free(item.key)
            growth_bytes = len(item.key) + len(item.value) + KEY_OVERHEAD_BYTES
        else:
            previous = self.by_key[item.key]
            growth_bytes = len(item.value) - len(previous.value)
            self.freed_checksum += crc32(encode(previous))
        # This inlines count_growth().
        self.used_bytes += growth_bytes
        if item.key.startswith(self.record_prefixes):
            self.record_bytes += growth_bytes
        self.written_checksum += crc32(encode(item))
        self.by_key[item.key] = item
        if self._garbage:
            self.free_leftovers(_PER_PUT_COUNT)

    def remove(self, key: str) -> None:
        """Remove a key that exists."""
        self.keys.remove(key)
        self._free(key)

    def _free(self, key: str) -> None:
        item = self.by_key.pop(key)
        self.count_growth(key, -counted_bytes(key, item.value))
        self.freed_checksum += crc32(encode(item))

    def discard(self, removed: Runs) -> None:
        """Mark the items of keys that were removed from `keys` as garbage."""
        self._garbage += removed.lists
        self.leftover_count += removed.count
        self.free_leftovers(_AT_ONCE_COUNT)

    def free_leftovers(self, count: int) -> None:
        """Free at most `count` garbage items."""
        for _ in range(min(count, self.leftover_count)):
            key = self._garbage[0][self._freed_count]
            self._freed_count += 1
            self.leftover_count -= 1
            # A key that was written again since its removal keeps its new item.
            if key not in self.keys and key in self.by_key:
                self._free(key)
            if self._freed_count == len(self._garbage[0]):
                self._garbage.popleft()
                self._freed_count = 0

    def snapshot(self) -> list[Item]:
        """Free all garbage, and return all items in key creation order."""
        self.free_leftovers(self.leftover_count)
        return list(self.by_key.values())


def checksum_of(items: Iterable[Item]) -> int:
    """Return the sum of the checksums of these items."""
    return sum(map(crc32, map(encode, items)))


def _encode_and_release(keys: list[str], items: list[Item]) -> Iterator[bytes]:
    """Yield the encoded items while emptying both lists, because freeing them in one step would cause a pause."""
    while items:
        item = items.pop()
        # After an overwrite, the index holds a separate string object, which the item's checksum does not cover.
        if keys.pop() != item.key:
            raise DamagedStateError("a key does not match its entry in the index")
        yield encode(item)


def counted_bytes(key: str, value: bytes) -> int:
    """Return the size of a key and its value, as counted against the quota."""
    return len(key) + len(value) + KEY_OVERHEAD_BYTES


def item_bytes(item: Item) -> int:
    """Return the approximate size of an item in a result."""
    return len(item.key) + len(item.value) + _ITEM_BYTES


class SessionKeys:
    """The ephemeral keys of each session.

    They are kept sorted, because sorting a million keys would take a second when a session closes.
    """

    def __init__(self) -> None:
        # Sessions without keys have no entry.
        self._keys: defaultdict[int, SortedKeys] = defaultdict(SortedKeys)

    def add(self, item: Item) -> None:
        """Track a newly written item, if it is ephemeral."""
        if item.session:
            self._keys[item.session].add(item.key)

    def remove(self, item: Item) -> None:
        """Stop tracking an item that was overwritten or deleted."""
        if item.session:
            own = self._keys[item.session]
            own.remove(item.key)
            if not own:
                del self._keys[item.session]

    def remove_prefix(self, prefix: str, keys: Runs, items: Mapping[str, Item]) -> None:
        """Stop tracking `keys`, which must be all the keys with this prefix.

        This iterates over the keys or the sessions, whichever are fewer.
        """
        if keys.count <= len(self._keys):
            for key in keys:
                self.remove(items[key])
            return
        for session, own in list(self._keys.items()):
            own.remove_prefix(prefix)
            if not own:
                del self._keys[session]

    def end(self, session: int) -> Runs:
        """Remove a session, and return its ephemeral keys in order."""
        return self._keys.pop(session).remove_prefix("") if session in self._keys else Runs()
