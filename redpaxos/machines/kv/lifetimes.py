"""Times to live (TTLs) of keys.

A tick starts a key's TTL, and a later tick expires the key. Both use the log clock, which is the same on every replica.
The indexes hold *sort keys*: keys prefixed with a number, so that they sort by that number.
"""

import math
from collections.abc import Container, Iterable, Iterator
from itertools import filterfalse, islice
from zlib import crc32

from msgspec import Struct

from redpaxos.machines.checksums import verified_sizes
from redpaxos.machines.kv.keys import SortedKeys
from redpaxos.protocol.messages.keys import encode

# Replicas must agree on this limit. A tick starts this many TTLs and expires this many, plus one of each per write
# since the last tick.
_TICK_COUNT = 1000
# Replicas must also agree on this limit, which keeps a compaction short by capping the lifetimes that it removes.
_ORPHAN_COUNT = 20_000
_NUMBER_LENGTH = 16


class Lifetime(Struct, frozen=True, array_like=True, gc=False):
    """The TTL that a write set on a key. `ends_at` is a log clock time, or 0 until the TTL has started."""

    key: str
    revision: int
    milliseconds: int
    ends_at: int = 0

    def milliseconds_left(self, clock: int) -> int:
        """Return a lower bound on the key's remaining time at this log clock time."""
        # `ends_at` includes one extra millisecond, because the clock counts whole ones.
        return max(0, self.ends_at - 1 - clock) if self.ends_at else self.milliseconds


class Lifetimes:
    """The lifetimes of a store's keys.

    When keys are deleted by prefix or by session, their lifetimes remain as *orphans*. An orphan is removed when it
    expires, when its key is written again, or when the store is compacted.
    """

    def __init__(self, lifetimes: Iterable[Lifetime] = (), write_count: int = 0) -> None:
        self.by_key: dict[str, Lifetime] = {}
        # Sort keys of the TTLs that have not started, ordered by write revision.
        self._waiting = SortedKeys()
        # Sort keys of the running TTLs, ordered by expiry time.
        self._running = SortedKeys()
        # Writes with a time to live since the last tick.
        self.write_count = write_count
        # Whether the last tick reached its limit. This only paces the leader, and is not saved in snapshots.
        self.is_behind = False
        # The sum of the checksums of all lifetimes.
        self.checksum = 0
        for lifetime in lifetimes:
            self.add(lifetime)

    def add(self, lifetime: Lifetime) -> None:
        """Add the lifetime of a key that has none."""
        self.by_key[lifetime.key] = lifetime
        self.checksum += crc32(encode(lifetime))
        order = self._running if lifetime.ends_at else self._waiting
        order.add(_sort_key(lifetime.ends_at or lifetime.revision, lifetime.key))

    def remove(self, key: str) -> Lifetime:
        """Remove the lifetime of a key that has one, and return it."""
        lifetime = self.by_key.pop(key)
        self.checksum -= crc32(encode(lifetime))
        order = self._running if lifetime.ends_at else self._waiting
        order.remove(_sort_key(lifetime.ends_at or lifetime.revision, key))
        return lifetime

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current lifetimes one by one, as verified_sizes() does."""
        return verified_sizes(map(encode, list(self.by_key.values())), self.checksum, "times to live")

    def remove_orphans(self, keys: Container[str]) -> bool:
        """Remove a batch of lifetimes whose keys are not in `keys`. Return False if more may remain."""
        orphans = list(islice(filterfalse(keys.__contains__, self.by_key), _ORPHAN_COUNT))
        for key in orphans:
            self.remove(key)
        return len(orphans) < _ORPHAN_COUNT

    def seconds_left(self, key: str, clock: int) -> float:
        """Return a lower bound on an existing key's remaining time at this log clock time."""
        lifetime = self.by_key.get(key)
        return math.inf if lifetime is None else lifetime.milliseconds_left(clock) / 1000

    def due_at(self) -> int:
        """Return the log clock time at which the next tick is due. At least one lifetime must exist."""
        # A TTL that has not started needs a tick immediately. Otherwise the first sort key starts with the earliest
        # expiry.
        return 0 if self._waiting else int(next(self._running.between("", None))[:_NUMBER_LENGTH], 16)

    def tick(self, revision: int, clock: int) -> list[str]:
        """Start the TTLs of writes up to this revision, and return the expired keys.

        A tick handles a limited number of keys, so that it stays short. Each write since the last tick raises the limit
        by one, so that ticks keep up with writes.
        """
        count = _TICK_COUNT + self.write_count
        self.write_count = 0
        started = _first(self._waiting, revision, count)
        ended = _first(self._running, clock, count)
        for lifetime in map(self.remove, started):
            # One more, because the clock counts whole milliseconds.
            ends_at = clock + lifetime.milliseconds + 1
            self.add(Lifetime(lifetime.key, lifetime.revision, lifetime.milliseconds, ends_at))
        for key in ended:
            self.remove(key)
        self.is_behind = count in (len(started), len(ended))
        return ended


def _sort_key(number: int, key: str) -> str:
    """Return a string that sorts by the number first, and then by the key."""
    return f"{number:0{_NUMBER_LENGTH}x}{key}"


def _first(sort_keys: SortedKeys, last_number: int, count: int) -> list[str]:
    """Return the keys of the first `count` sort keys whose number is at most `last_number`."""
    return [
        sort_key[_NUMBER_LENGTH:] for sort_key in islice(sort_keys.between("", _sort_key(last_number + 1, "")), count)
    ]
