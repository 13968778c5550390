"""Messages between replicas about their snapshots and their state."""

from msgspec import Struct

from redpaxos.paxos.ballot import Slot


class SnapshotSaved(Struct, frozen=True, array_like=True, tag=55, gc=False):
    """The replica announces to every node that a snapshot of the state before `saved_slot` is on its disk.

    The slots below `truncated_end` are no longer needed to restore the replica's state.
    """

    saved_slot: Slot
    truncated_end: Slot


class NoReplica(Struct, frozen=True, array_like=True, tag=120, gc=False):
    """An acceptor's reply to `SnapshotSaved` if its node has no replica, and so no snapshot. Since release 7."""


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
    """The replica asks the leader to compare the replicas, because a command raised an exception in this slot.

    Added in release 4.
    """

    slot: Slot


CheckMessage = StateDigest | AskCheck
"""Every message of the consistency check."""
