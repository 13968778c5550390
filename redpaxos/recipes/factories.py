"""Make the recipes, as methods of the client."""

from abc import ABC, abstractmethod
from typing import Unpack

from redpaxos.kv import KeyValueStore
from redpaxos.locks import LockOptions
from redpaxos.recipes.barrier import Barrier
from redpaxos.recipes.counters import Counter, Ids
from redpaxos.recipes.party import Party
from redpaxos.recipes.queue import Queue
from redpaxos.recipes.read_write_lock import ReadWriteLock
from redpaxos.recipes.semaphore import Semaphore


class RecipeFactories(ABC):
    """The methods of a client that make recipes. None asks the cluster, and each raises RejectedError if an argument is invalid."""

    @property
    @abstractmethod
    def kv(self) -> KeyValueStore:
        """Return the key-value store."""

    @abstractmethod
    def _store(self, ttl: float) -> KeyValueStore:
        """Return the key-value store with a session that ends after `ttl` seconds of silence."""

    def semaphore(self, name: str, permits: int, *, holder: str = "", ttl: float = 10.0, **options: Unpack[LockOptions]) -> Semaphore:
        """Return the semaphore of this name, which admits `permits` holders at a time. The other arguments are those of lock()."""
        return Semaphore(self._store(ttl), name, permits, holder, **options)

    def read_write_lock(self, name: str, *, holder: str = "", ttl: float = 10.0, **options: Unpack[LockOptions]) -> ReadWriteLock:
        """Return the lock of this name for many readers or one writer. The arguments are those of lock(), and hold for both sides."""
        return ReadWriteLock(self._store(ttl), name, holder, **options)

    def queue(self, name: str, *, ttl: float = 10.0) -> Queue:
        """Return the queue of this name. The items that it claims come back if the cluster has not heard from it for `ttl` seconds."""
        return Queue(self._store(ttl), name)

    def counter(self, name: str) -> Counter:
        """Return the counter of this name."""
        return Counter(self.kv, name)

    def ids(self, name: str) -> Ids:
        """Return the source of ids with this name."""
        return Ids(self.kv, name)

    def barrier(self, name: str, parties: int, *, ttl: float = 10.0) -> Barrier:
        """Return the barrier of this name for `parties` callers. A caller that is silent for `ttl` seconds stops counting."""
        return Barrier(self._store(ttl), name, parties)

    def party(self, name: str, *, holder: str = "", ttl: float = 10.0) -> Party:
        """Return the party of this name, not joined yet. `holder` is what the others see of this member, by default HOST:PID."""
        return Party(self._store(ttl), name, holder)
