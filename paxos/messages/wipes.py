"""Messages for wiping erased values from the stores."""

from msgspec import Struct

from redpaxos.paxos.ballot import Slot


class WipeStores(Struct, frozen=True, array_like=True, tag=182, gc=False):
    """The client asks all actors to clean their rows below `end_slot`, and one node to rebuild its files."""

    number: Slot
    end_slot: Slot
    rebuilder: str = ""


class WipeProgress(Struct, frozen=True, array_like=True, tag=183, gc=False):
    """An actor reports how far its store has come, and which nodes it knows to have stores."""

    number: Slot
    store: str
    nodes: tuple[str, ...]
    is_clean: bool
    is_rebuilt: bool
    problem: str
