"""Messages that detect stale and cloned stores. paxos/rollback_detection/ defines the terms.

They are sent in separate frames without a sequence number. Any of them may arrive more than once.
"""

from typing import Annotated

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Slot, StoreId
from redpaxos.protocol.store.records import Mark, Marked


class LookForTwin(Struct, frozen=True, array_like=True, tag=100, gc=False):
    """An event loop that has just started asks whether another process runs on a copy of its store.

    Other event loops reply with Marks.
    """

    number: Slot


class TwinFound(Struct, frozen=True, array_like=True, tag=101, gc=False):
    """An event loop tells the clone with this incarnation that the clone is the later of the two processes."""

    incarnation: Slot


class Marks(Struct, frozen=True, array_like=True, tag=102, gc=False):
    """An event loop relays the write positions that it has recorded for the members' stores."""

    recorded: tuple[Marked, ...]


class CheckMarks(Struct, frozen=True, array_like=True, tag=103, gc=False):
    """An event loop asks the named store to confirm that it has reached all of its write positions in `recorded`."""

    store: Annotated[str, Meta(max_length=16)]
    number: Slot
    recorded: tuple[Marked, ...]


class MarksChecked(Struct, frozen=True, array_like=True, tag=104, gc=False):
    """The reply to CheckMarks: the store has reached the requested write positions.

    The reply includes the store's own position, with the timestamps of many recent writes. It also includes the
    positions that the store has recorded for other stores.
    """

    number: Slot
    mark: Mark
    recorded: tuple[Marked, ...]


class StoreBehind(Struct, frozen=True, array_like=True, tag=105, gc=False):
    """An event loop announces that it is stopping because its store is stale, so that `status` can report the cause."""


class FramesHeard(Struct, frozen=True, array_like=True, tag=106, gc=False):
    """An event loop that received a duplicate frame reports the highest sequence number it has seen on that channel."""

    store_id: StoreId
    incarnation: Slot
    channel: Annotated[str, Meta(max_length=512)]
    sequence: Slot


RollbackMessage = LookForTwin | TwinFound | Marks | CheckMarks | MarksChecked | StoreBehind | FramesHeard
"""Every message of rollback detection."""
