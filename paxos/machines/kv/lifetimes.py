"""The times to live of keys.

A key's time waits for a tick to start it, and a later tick ends it. Both use the log's clock, which is the same on
every replica. A *place* is a key behind a number, so that keys sort by that number.
"""

import math
from collections.abc import Container, Iterable, Iterator
from itertools import filterfalse, islice
from zlib import crc32

from msgspec import Struct

from redpaxos.paxos.machines.checksums import verified_sizes
from redpaxos.paxos.machines.kv.keys import SortedKeys
from redpaxos.paxos.machines.kv.messages import encode

# Replicas must agree on this: a tick starts so many times and ends so many, and one more of each for every write since
# the last tick.
_TICK_COUNT = 1000
# And on this: a compaction removes at most so many lifetimes, so that it stays short.
_ORPHAN_COUNT = 20_000
_NUMBER_LENGTH = 16


class Lifetime(Struct, frozen=True, array_like=True, gc=False):
    """The time that a write gave to a key. `ends_at` is by the log's clock, and 0 until the time has started."""

    key: str
    revision: int
    milliseconds: int
    ends_at: int = 0

    def milliseconds_left(self, clock: int) -> int:
        """Return how long the key lasts at least, from this time of the log's clock."""
        # `ends_at` includes one extra millisecond, because the clock counts whole ones.
        return max(0, self.ends_at - 1 - clock) if self.ends_at else self.milliseconds


class Lifetimes:
    """The lifetimes of a store.

    If keys are removed by prefix or session, their lifetimes stay as *orphans*: until they end, the key is written
    again, or the store is compacted.
    """

    def __init__(self, lifetimes: Iterable[Lifetime] = (), write_count: int = 0) -> None:
        self.by_key: dict[str, Lifetime] = {}
        # The places of the keys whose time has not started, by the revision of their write.
        self._waiting = SortedKeys()
        # The places of the other keys, by the end of their time.
        self._running = SortedKeys()
        # Writes with a time to live since the last tick.
        self.write_count = write_count
        # Whether the last tick did as much as it may. This only sets the leader's pace, and is in no snapshot.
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
        order.add(_place(lifetime.ends_at or lifetime.revision, lifetime.key))

    def remove(self, key: str) -> Lifetime:
        """Remove the lifetime of a key that has one, and return it."""
        lifetime = self.by_key.pop(key)
        self.checksum -= crc32(encode(lifetime))
        order = self._running if lifetime.ends_at else self._waiting
        order.remove(_place(lifetime.ends_at or lifetime.revision, key))
        return lifetime

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the present lifetimes one by one, as verified_sizes() does."""
        return verified_sizes(map(encode, list(self.by_key.values())), self.checksum, "times to live")

    def remove_orphans(self, keys: Container[str]) -> bool:
        """Remove the first lifetimes whose keys are not among these. Return False if more may be left."""
        orphans = list(islice(filterfalse(keys.__contains__, self.by_key), _ORPHAN_COUNT))
        for key in orphans:
            self.remove(key)
        return len(orphans) < _ORPHAN_COUNT

    def seconds_left(self, key: str, clock: int) -> float:
        """Return how long a key that exists lasts at least, from this time of the log's clock."""
        lifetime = self.by_key.get(key)
        return math.inf if lifetime is None else lifetime.milliseconds_left(clock) / 1000

    def due_at(self) -> int:
        """Return when the next tick has something to do, by the log's clock. There has to be a lifetime."""
        # A time that has not started needs a tick at once. Otherwise the first place begins with the earliest end.
        return 0 if self._waiting else int(next(self._running.between("", None))[:_NUMBER_LENGTH], 16)

    def tick(self, revision: int, clock: int) -> list[str]:
        """Start the times of writes up to this revision, and return keys whose time is over.

        A tick handles only so many keys, so that it stays short. Each write since the last one allows one more, so that
        ticks keep up with writes.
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


def _place(number: int, key: str) -> str:
    """Return a text that sorts by the number first, and then by the key."""
    return f"{number:0{_NUMBER_LENGTH}x}{key}"


def _first(places: SortedKeys, last_number: int, count: int) -> list[str]:
    """Return the keys of at most `count` first places, whose numbers are at most `last_number`."""
    return [place[_NUMBER_LENGTH:] for place in islice(places.between("", _place(last_number + 1, "")), count)]
