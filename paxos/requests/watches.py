"""Watches: queries that wait until a state machine has a change to report.

After a change only the watches that it concerns are checked, if the machine can tell. A watch that has waited for more than a second is
answered with how far the machine is, and the client asks again. So watches of dead clients go away, and clients notice a dead node. The
watches are limited in number and in bytes; the oldest one makes room.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from itertools import islice

from msgspec import Struct

from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.machines.port import Machine, Waiter, WatchRegistry, watched

Asker = tuple[str, int]
"""A client, and the number of its query."""

_WATCHER_COUNT = 10_000
_WAIT_MILLISECONDS = 1500
"""Less than the time that clients wait for an answer."""
_LATE_COUNT = 100
"""At most this many old watches are answered at a time. Their clients ask again in as many parts, and delay no other messages."""


class Watcher(Struct):
    """A client's watch on one machine."""

    machine: WatchRegistry
    # Answers the query, or returns nothing while there is no change.
    waiter: Waiter
    size_bytes: int
    # By this node's clock, in milliseconds.
    asked_at: float


class Watchers:
    """All watches on one node."""

    def __init__(self, machines: Mapping[str, Machine], limit_bytes: int, time: CycleTime) -> None:
        self._machines = {name: watched(machine) for name, machine in machines.items()}
        self._limit_bytes = limit_bytes
        # The oldest first.
        self._watchers: OrderedDict[Asker, Watcher] = OrderedDict()
        self._askers: dict[Waiter, Asker] = {}
        # 0 only if there are no watches.
        self.size_bytes = 0
        # The clients whose watches a change may concern.
        self._affected: dict[Asker, None] = {}
        self._time = time

    def add(self, asker: Asker, machine: str, question: bytes, size_bytes: int) -> list[Asker]:
        """Add a watch, or replace the one of the same number; return those that had to make room. Raises what the machine raises."""
        self.remove(asker)
        registry = self._machines[machine]
        waiter = registry.waiter(question)
        self._watchers[asker] = Watcher(registry, waiter, size_bytes, self._time.milliseconds)
        self._askers[waiter] = asker
        self._affected[asker] = None
        self.size_bytes += size_bytes
        evicted: list[Asker] = []
        while len(self._watchers) > _WATCHER_COUNT or self.size_bytes > self._limit_bytes:
            evicted.append(next(iter(self._watchers)))
            self.remove(evicted[-1])
        return evicted

    def remove(self, asker: Asker) -> None:
        """Remove a watch, if it is there."""
        if (watcher := self._watchers.pop(asker, None)) is not None:
            self.size_bytes -= watcher.size_bytes
            self._affected.pop(asker, None)
            del self._askers[watcher.waiter]
            watcher.machine.dismiss(watcher.waiter)

    def find_affected(self) -> None:
        """Find the watches that changes of the machines may concern."""
        for machine in self._machines.values() if self._watchers else ():
            for waiter in machine.roused():
                self._affected[self._askers[waiter]] = None

    def next_affected(self) -> tuple[Asker, Waiter] | None:
        """Return the next watch that a change may concern; it stays until it is removed."""
        if not self._affected:
            return None
        asker = next(iter(self._affected))
        del self._affected[asker]
        return asker, self._watchers[asker].waiter

    def late(self) -> Iterator[tuple[Asker, bytes]]:
        """Yield some of the watches that have waited long enough, each with the machine's answer so far, and remove them."""
        for asker, watcher in list(islice(self._watchers.items(), _LATE_COUNT)):
            if watcher.asked_at > self._time.milliseconds - _WAIT_MILLISECONDS:
                return
            yield asker, watcher.machine.so_far(watcher.waiter)
            self.remove(asker)
