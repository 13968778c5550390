"""Messages between replicas about their snapshots and their state."""

from msgspec import Struct

from redpaxos.protocol.ballot import Slot
from redpaxos.protocol.disks import Disk


class SnapshotSaved(Struct, frozen=True, array_like=True, tag=55, gc=False):
    """The replica announces to every node that a snapshot of the state before `saved_slot` is on its disk.

    Enough disks hold the slots below `truncated_end`, so an acceptor may delete its votes for them.
    """

    saved_slot: Slot
    truncated_end: Slot
    # The slot below which the sender has truncated its own log.
    log_start: Slot
    # The slot of the sender's snapshot if its store is in memory. `saved_slot` is then 0.
    memory_slot: Slot | None = None
    # The sender's disk. Versions before 0.16 neither send nor read this field and the following ones.
    disk: Disk | None = None
    # The disk that holds all members, if there is one. Acceptors on it may delete their votes below `cluster_disk_end`.
    cluster_disk: Disk | None = None
    cluster_disk_end: Slot = 0

    @property
    def is_in_memory(self) -> bool:
        """Whether the sender keeps its store in memory."""
        return self.memory_slot is not None

    def deletable_end(self, acceptor_disk: Disk | None) -> int:
        """Return the slot below which an acceptor on this disk may delete its votes. None stands for memory."""
        if acceptor_disk is None:
            return self.log_start
        if self.disk is None:  # The sender has counted replicas, which may all be on one disk.
            return 0
        return self.cluster_disk_end if acceptor_disk == self.cluster_disk else self.truncated_end


class NoReplica(Struct, frozen=True, array_like=True, tag=120, gc=False):
    """An acceptor's reply to `SnapshotSaved` if its node has no replica, and so no snapshot."""

    # Whether the acceptor's store is in memory.
    is_in_memory: bool = False
    # The acceptor's disk. Versions before 0.16 name none.
    disk: Disk | None = None


class AskSnapshot(Struct, frozen=True, array_like=True, tag=56, gc=False):
    """A replica asks another replica for part `number` of the snapshot of `slot`, starting at byte `begin`.

    If `slot` is 0, every replica that has a snapshot of `from_slot` or of a later slot answers with the first part.
    """

    from_slot: Slot
    slot: Slot = 0
    number: Slot = 0
    begin: Slot = 0


class SnapshotPage(Struct, frozen=True, array_like=True, tag=57, gc=False):
    """The replica sends a chunk of the requested part. `size` is the size of the whole part in bytes.

    Only the last part of a snapshot has a `digest`.
    """

    slot: Slot
    number: Slot
    begin: Slot
    content: bytes
    size: Slot
    digest: bytes = b""


SnapshotMessage = SnapshotSaved | NoReplica | AskSnapshot | SnapshotPage
"""Every message about snapshots."""


class StateDigest(Struct, frozen=True, array_like=True, tag=47, gc=False):
    """The replica sends the leader a digest of its state after this slot.

    `is_unconfirmed` is true if the state was copied from another replica and has not yet matched a majority's digest.
    """

    slot: Slot
    digest: Slot
    is_unconfirmed: bool = False


class AskCheck(Struct, frozen=True, array_like=True, tag=90, gc=False):
    """The replica asks the leader to compare the replicas, because a command raised an exception in this slot."""

    slot: Slot


CheckMessage = StateDigest | AskCheck
"""Every message of the consistency check."""
