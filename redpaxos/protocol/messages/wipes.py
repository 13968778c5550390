"""Messages between a client that wipes the stores (redpaxos/client/wiping.py) and the event loops."""

from typing import Literal

from msgspec import Struct

from redpaxos.protocol.ballot import Slot
from redpaxos.protocol.disks import Disk

WipeStep = Literal["hold", "clean", "release"]
WipeStage = Literal["busy", "held", "catching up", "truncating", "repairing", "backing up", "rewriting", "clean"]
"""How far a store's rows are. A store is `busy` while another wipe holds it."""

STOPPING = "is stopping"
"""The problem in an ephemeral node's last reply, after which the node removes its files."""

HOLD_SECONDS = 10.0
"""A store is held for this long after its last reply to a wipe, and refuses other wipes meanwhile."""


class WipeStores(Struct, frozen=True, array_like=True, tag=182, gc=False):
    """The client asks all event loops to take a step, and to report. It repeats this request until the wipe ends."""

    # Identifies the wipe, together with the client's name.
    number: Slot
    # Counts the requests of the wipe.
    poll: Slot
    step: WipeStep
    # The rows below this slot are to be cleaned.
    end_slot: Slot = 0
    # The store, such as n1/log, that is to rebuild its files now if its rows are clean.
    rebuilder: str = ""
    # The non-members that the operator has declared gone.
    forgotten: tuple[str, ...] = ()


class WipeProgress(Struct, frozen=True, array_like=True, tag=183, gc=False):
    """An event loop's reply. During a rebuild, the loop keeps sending it with `poll` 0, to show that it is alive."""

    number: Slot
    poll: Slot
    # The kind of this event loop, and those of all event loops on its node.
    kind: str
    actors: tuple[str, ...]
    stage: WipeStage
    # The slot after the last executed one. An acceptor sends a slot that is above all its votes.
    end_slot: Slot
    members: tuple[str, ...]
    # The other nodes that are known to keep a log on disk.
    non_members: tuple[str, ...] = ()
    is_in_memory: bool = False
    # How much a rebuild has to copy.
    used_bytes: Slot = 0
    # A restart resets this. So does a repair, because the copied row may have an erased value.
    is_rebuilt: bool = False
    # Whether a repair or a wipe has replaced a row since the event loop started. If not, an earlier rebuild still
    # counts.
    has_replaced_rows: bool = False
    # Why this store cannot be wiped, as a phrase that follows the node's name.
    problem: str = ""
    # The disk that holds the store. Versions before 0.16 name none.
    disk: Disk | None = None

    @property
    def store(self) -> str:
        """The name of the event loop's store."""
        return store_of(self.kind)


def store_of(kind: str) -> str:
    """Return the name of the store that this kind of event loop owns."""
    return "acceptor" if kind == "acceptor" else "log"
