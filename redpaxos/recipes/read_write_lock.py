"""A fair read-write lock, which is held by many readers or one writer, in request order.

Readers and writers share one queue of claims. A writer waits for all claims ahead, and a reader for the writers ahead.
So a later reader does not overtake a waiting writer, and neither kind starves. See Hunt et al., "ZooKeeper"
(2010), section 2.4.
"""

from collections.abc import Sequence
from datetime import timedelta
from typing import Unpack

from redpaxos.kv import Item, KeyValueStore
from redpaxos.locks import Claim, Lock, LockOptions
from redpaxos.locks.claims import Line, nearest
from redpaxos.rpc.futures import CLIENT_TIMEOUT
from redpaxos.rpc.reprs import Described


class _Side(Lock):
    """One side of a read-write lock. The values of its claims begin with `MODE`."""

    ROOT = "rwlock/"
    MODE: bytes

    def __init__(self, store: KeyValueStore, name: str, holder: str = "", **options: Unpack[LockOptions]) -> None:
        super().__init__(store, name, holder, **options)
        # A writer waits for the nearest earlier claim of any kind, and a reader for the nearest earlier writer.
        obstacle = _nearest_writer if self.MODE == ReadLock.MODE else nearest
        self.line = Line(self.line.prefix, self.MODE + self.line.value, obstacle)

    def holders(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims that hold the lock: those of readers, or that of one writer.

        claims() also includes the waiters.
        """
        readers: list[Claim] = []
        for item in self._store.items(self._prefix, timeout=timeout):
            if not _reads(item):  # A writer holds only if it is first, and all claims behind a writer wait.
                return readers or [self._to_claim(item)]
            readers.append(self._to_claim(item))
        return readers

    @staticmethod
    def _to_claim(item: Item) -> Claim:
        """Parse a claim from a stored key. The key's value is the mode and the holder, separated by a space."""
        return Claim(item.value.partition(b" ")[2].decode(errors="replace"), item.revision)


class ReadLock(_Side):
    """The shared side of a read-write lock. It has the methods of Lock.

    >>> with cluster.read_write_lock("prices").read as reader:
    ...     reader.locked()
    False
    """

    NOUN = "read lock"
    MODE = b"read "
    _IS_SHARED = True


class WriteLock(_Side):
    """The exclusive side of a read-write lock. It has the methods of Lock.

    >>> with cluster.read_write_lock("prices", holder="ann").write as writer:
    ...     [claim.holder for claim in writer.holders()]
    ['ann']
    """

    NOUN = "write lock"
    MODE = b"write "


class ReadWriteLock(Described):
    """Two locks, `read` and `write`; `client.read_write_lock` creates them. Threads may share them.

    >>> prices = cluster.read_write_lock("prices")
    >>> with prices.read:
    ...     prices.read.locked(), prices.write.locked()
    (False, True)

    A caller that holds one side must release it before it acquires the other. Otherwise it deadlocks.
    """

    def __init__(self, store: KeyValueStore, name: str, holder: str = "", **options: Unpack[LockOptions]) -> None:
        self.read = ReadLock(store, name, holder, **options)
        self.write = WriteLock(store, name, holder, **options)
        self.name = name

    def _describe(self) -> str:
        return f"read={self.read!r}, write={self.write!r}"

    def holders(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims that hold the lock: those of readers, or that of one writer."""
        return self.read.holders(timeout=timeout)


def _nearest_writer(ahead: Sequence[Item]) -> str | None:
    """Return the key of the nearest earlier writer, which blocks a reader, or None if there is none."""
    return next((item.key for item in ahead if not _reads(item)), None)


def _reads(item: Item) -> bool:
    return item.value.startswith(ReadLock.MODE)
