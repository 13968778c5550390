"""The port of every store, and its errors.

StorageError
 +- StoreMismatchError   the store belongs to another cluster, node or role, or to another version of redpaxos
 +- StoreInUseError      another process uses the store
 +- StoreDamagedError    the store does not contain what was written

Every storage error stops the node. A failed write must not be retried, because a failed sync may have dropped the data.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol, TypeVar

from msgspec import Struct

from redpaxos.paxos.storage.reader import AcceptorState
from redpaxos.paxos.storage.records import Horizon, Learned, Record, Voted
from redpaxos.paxos.storage.snapshot import SnapshotPart

RestoreCheck = Callable[[Iterable[SnapshotPart]], bool]
"""Returns whether a snapshot can be restored, on another thread. If it cannot, the previous snapshot stays."""


NONCE_BITS = 32


class StorageError(Exception):
    """Base of every storage error; the message is one line that names the file and what to do."""


class StoreMismatchError(StorageError):
    """The store belongs to another cluster, node or role, or to another version of redpaxos."""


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
        """Return a number that no other incarnation of the node has. It is below 2^62, and grows with each opening of the store."""
        return (self.boot_count << NONCE_BITS) + self.nonce


class SnapshotFile(Protocol):
    """Keeps one snapshot, and the draft of the next one. Part 0 begins a draft, and drops an unfinished one."""

    @property
    def durable_slot(self) -> int:
        """Return the slot of the last snapshot that this incarnation has saved and synced, or 0."""
        ...

    @property
    def is_syncing(self) -> bool:
        """Return whether a complete draft has yet to replace the snapshot."""
        ...

    def save(self, part: SnapshotPart, can_restore: RestoreCheck | None = None) -> None:
        """Add a part to the draft. After the last part, the draft replaces the snapshot, unless `can_restore` returns False."""
        ...

    def saved(self) -> Iterable[SnapshotPart]:
        """Return the snapshot's parts, up to any damage. Each iteration reads them again. Raise StorageError if they cannot be read."""
        ...

    def set_aside(self) -> None:
        """Remove the snapshot and the draft. On disk, the snapshot stays under another name, for people to examine."""
        ...


class Storage(Protocol):
    """Atomic and durable batches for one actor, and the reads that its roles need. Not thread-safe.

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

        With `sync`, they are on disk when this returns. Without it, they are on disk after the next synced write; a power failure before
        that may lose them, the last ones first. After a StorageError, they may or may not be on disk.

        - Promised and Voted replace the earlier record.
        - KnownChosen, RoundUsed and Truncated never decrease.
        - Learned and PeerStore keep the first record. Another value or id raises InvariantViolation.
        """
        ...

    def acceptor_state(self, group: str) -> AcceptorState:
        """Return the acceptor's promise, its watermark, and its votes from there on. An unknown group has zero values.

        A vote is also a promise, even if no promise was written.
        """
        ...

    def next_group(self, group: str) -> str:
        """Return the next group by name that has a promise, a vote or a learned slot, or an empty string."""
        ...

    def votes(self, group: str, first_slot: int, last_slot: int, limit_bytes: int) -> list[Voted]:
        """Return the votes from `first_slot` to `last_slot`, in order, up to the limit. Return at least one if there is any.

        A record counts its value and 64 bytes.
        """
        ...

    def round_used(self, group: str) -> int:
        """Return the highest round that the proposer has reserved for the group, or 0."""
        ...

    def learned(self, group: str, first_slot: int, limit_bytes: int) -> list[Learned]:
        """Return learned values in order from `first_slot`, with the limit of votes(). Their `new_ids` are empty."""
        ...

    def learned_at_revision(self, group: str, revision: int) -> Learned | None:
        """Return the last learned slot with commands whose `first_revision` is at most `revision`, or None."""
        ...

    def learned_end(self, group: str) -> tuple[int, int]:
        """Return the slot and the revision after the last learned slot; (0, 1) for an unknown group.

        Truncated slots count as learned, because this replica or another one has learned them.
        """
        ...

    def truncated(self, group: str) -> int:
        """Return the end of the truncated slots, or 0. Below it, the votes are gone, and only slots that gave entries are left."""
        ...

    def horizon(self, group: str) -> Horizon:
        """Return how far the log is trimmed."""
        ...

    def revision_of(self, group: str, command_id: str) -> int | None:
        """Return the revision at which this command id was executed, or None."""
        ...

    def peer_stores(self) -> dict[str, str]:
        """Return the id of each peer's store by its name, as first recorded."""
        ...

    def close(self) -> None:
        """Sync and close the store; idempotent."""
        ...


RECORD_BYTES = 64
"""What a record counts in addition to its value, so that a page of empty values is limited too."""

R = TypeVar("R", Learned, Voted)


def first_page(records: Iterable[R], limit_bytes: int) -> list[R]:
    """Return the first records that fit the limit, and at least one if there is any. Read at most one more."""
    page: list[R] = []
    size = 0
    for record in records:
        size += len(record.value) + RECORD_BYTES
        if page and size > limit_bytes:
            break
        page.append(record)
    return page
