"""The port of every store, and its errors.

StorageError
 +- StoreMismatchError   the store belongs to another cluster, node or role, or to another version of redpaxos
 |   +- OptionMismatchError   the node's name, cluster or members are not those of the store
 +- StoreInUseError      another process uses the store
 +- StoreDamagedError    the store does not contain what was written

Every storage error stops the node. A failed write must not be retried, because a failed sync may have dropped the data.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol, TypeVar

from msgspec import Struct

from redpaxos.paxos.batch import in_pages
from redpaxos.paxos.storage.damage import DamagedValueError
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import Learned, Record, Voted
from redpaxos.paxos.storage.snapshot import SnapshotPart, SnapshotReader

RestoreCheck = Callable[[Iterable[SnapshotPart]], bool]
"""Returns whether a snapshot can be restored, on another thread. If it cannot, the previous snapshot stays."""

NONCE_BITS = 32


class StorageError(Exception):
    """Base of every storage error; the message is one line that names the file and what to do."""


class StoreMismatchError(StorageError):
    """The store belongs to another cluster, node or role, or to another version of redpaxos."""


class OptionMismatchError(StoreMismatchError):
    """The store is sound, but the node was given another name, cluster or members than the store has."""


class StoreInUseError(StorageError):
    """Another process uses the store."""


class StoreDamagedError(StorageError):
    """The store does not contain what was written to it."""


class StoreIdentity(Struct, frozen=True):
    """The owner of a store, and the incarnation that has it open."""

    cluster: str
    node: str
    # Drawn at random when the store is created, so that peers notice an emptied or replaced disk.
    store_id: str
    # 1 at the first opening, and one more at each later one.
    boot_count: int
    # Drawn at random at each opening, with NONCE_BITS bits, because an old copy of the store repeats boot counts.
    nonce: int = 0

    @property
    def incarnation(self) -> int:
        """Return a number that no other incarnation of the node has.

        It is below 2^62, and grows with each opening of the store.
        """
        return (self.boot_count << NONCE_BITS) + self.nonce


class SnapshotFile(SnapshotReader, Protocol):
    """Keeps one snapshot, and the draft of the next one. Part 0 begins a draft, and drops an unfinished one."""

    def save(self, part: SnapshotPart, can_restore: RestoreCheck | None = None) -> None:
        """Add a part to the draft.

        After the last part, the draft replaces the snapshot, unless `can_restore` returns False.
        """
        ...

    def set_aside(self) -> None:
        """Remove the snapshot and the draft. On disk, the snapshot stays under another name, for people to examine."""
        ...


class Storage(StoreReader, Protocol):
    """Atomic and durable batches for one actor, beside the reads that its roles need. Not thread-safe.

    After an error or close(), every method but close() raises StorageError, with the first error.
    """

    @property
    def identity(self) -> StoreIdentity:
        """Return the store's owner and incarnation."""
        ...

    @property
    def snapshot_file(self) -> SnapshotFile:
        """Return the file for snapshots of the replica's state."""
        ...

    def write(self, records: Sequence[Record], *, sync: bool) -> None:
        """Apply all records or none.

        With `sync`, they are on disk when this returns. Without it, they are on disk after the next synced write; a
        power failure before that may lose them, the last ones first. After a StorageError, they may or may not be on
        disk.

        - Promised, Voted and Marked replace the earlier record.
        - KnownChosen, RoundUsed and Truncated never decrease.
        - Learned and PeerStore keep the first record. Another value or id raises InvariantViolation.
        """
        ...

    def close(self) -> None:
        """Sync and close the store; idempotent."""
        ...


RECORD_BYTES = 64
"""What a record counts in addition to its value, so that a page of empty values is limited too."""

R = TypeVar("R", Learned, Voted)


def first_page(records: Iterable[R], limit_bytes: int) -> list[R]:
    """Return the first records that fit the limit, and at least one if there is any. Read at most one more."""
    return list(next(in_pages(records, lambda record: len(record.value) + RECORD_BYTES, limit_bytes), ()))


def until_damaged(records: Iterable[Learned]) -> Iterator[Learned]:
    """Yield the records before the first damaged one. Raise DamagedValueError if there are none."""
    is_first = True
    try:
        for record in records:
            is_first = False
            yield record
    except DamagedValueError:
        if is_first:
            raise
