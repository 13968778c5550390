"""Recipes on the key-value store. A client creates them: `cluster.semaphore(...)`, `cluster.queue(...)` and so on.

semaphore        a limited number of holders at a time
read_write_lock  many readers or one writer
queue            items that workers claim, and that come back if a worker dies
counters         a counter, and a generator of unique ids
barrier          callers wait until all have arrived
party            group membership of live processes
keys             names the keys of a recipe, and waits for a change to them
exemption        lets schedulers record their runs above the quota
"""

from redpaxos.recipes.barrier import Barrier
from redpaxos.recipes.counters import Counter, Ids
from redpaxos.recipes.party import Party
from redpaxos.recipes.queue import EmptyError, Queue, QueueItem
from redpaxos.recipes.read_write_lock import ReadLock, ReadWriteLock, WriteLock
from redpaxos.recipes.semaphore import Semaphore

__all__ = [
    "Barrier",
    "Counter",
    "EmptyError",
    "Ids",
    "Party",
    "Queue",
    "QueueItem",
    "ReadLock",
    "ReadWriteLock",
    "Semaphore",
    "WriteLock",
]
