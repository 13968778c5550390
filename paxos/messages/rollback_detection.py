"""The messages of paxos/rollback_detection/, which defines their terms. They need release 4.

They travel in frames of their own, which have no sequence number. Each may be repeated.
"""

from typing import Annotated

from msgspec import Meta, Struct

from redpaxos.paxos.ballot import Slot, StoreId
from redpaxos.paxos.storage.records import Mark, Marked


class LookForTwin(Struct, frozen=True, array_like=True, tag=100, gc=False):
    """An actor that has just started asks whether another process runs on a copy of its store.

    The others answer with Marks.
    """

    number: Slot


class TwinFound(Struct, frozen=True, array_like=True, tag=101, gc=False):
    """An actor tells this incarnation, which runs on a copy of its store, that it came later."""

    incarnation: Slot


class Marks(Struct, frozen=True, array_like=True, tag=102, gc=False):
    """An actor passes on what it has recorded of the members' stores."""

    recorded: tuple[Marked, ...]


class CheckMarks(Struct, frozen=True, array_like=True, tag=103, gc=False):
    """An actor asks the store of this name to confirm that it contains every mark of it in `recorded`."""

    store: Annotated[str, Meta(max_length=16)]
    number: Slot
    recorded: tuple[Marked, ...]


class MarksChecked(Struct, frozen=True, array_like=True, tag=104, gc=False):
    """The store confirms CheckMarks. It adds its own mark, with a long trail, and what it has recorded."""

    number: Slot
    mark: Mark
    recorded: tuple[Marked, ...]


class StoreBehind(Struct, frozen=True, array_like=True, tag=105, gc=False):
    """An actor says that it stops because its store is behind, so that `status` can tell why the node is missing."""


class FramesHeard(Struct, frozen=True, array_like=True, tag=106, gc=False):
    """An actor that got a repeated frame tells the sender the highest number that came from it on that channel."""

    store_id: StoreId
    incarnation: Slot
    channel: Annotated[str, Meta(max_length=512)]
    sequence: Slot


RollbackMessage = LookForTwin | TwinFound | Marks | CheckMarks | MarksChecked | StoreBehind | FramesHeard
"""Every message of rollback detection."""
