"""Messages by which a leader transfers leadership to another node.

Like elections, these messages only decide which node campaigns and when. So a lost, duplicated or late message costs
time, but never affects safety.
"""

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot, NodeName, Priority, Slot
from redpaxos.protocol.values import LogCommand


class AskReady(Struct, frozen=True, array_like=True, tag=40, gc=False):
    """The leader asks one proposer, or all of them, whether it is ready to take over.

    The proposer replies once it has learned every slot below `chosen_through`, all of which are chosen.

    A leader may look for a successor because it cannot run some replicated classes. It lists those classes in
    `broken_classes`, and a proposer then replies only if it can run more of them.
    """

    ballot: Ballot
    chosen_through: Slot
    broken_classes: tuple[NodeName, ...] = ()
    # Whether a proposer that is short of disk space must not reply (protocol/room.py).
    needs_room: bool = False


class Ready(Struct, frozen=True, array_like=True, tag=41, gc=False):
    """The proposer reports that it is ready to take over. Priority 0 is a refusal, because such a node never leads.

    A node with a higher priority than the leader also sends this without being asked.
    """

    ballot: Ballot
    priority: Priority = 1


class Leftovers(Struct, frozen=True, array_like=True, gc=False):
    """Which proposals without an id are left when the slots below `next_slot` are executed.

    The leader has received `count` of them after the `bookmark`, with this `checksum`. Those at the positions in
    `pending` are left, and so are all that it has not received. `earlier` has those from before the bookmark, with
    their reply names.
    """

    bookmark: bytes
    next_slot: Slot
    count: Slot
    checksum: Slot
    pending: tuple[Slot, ...]
    earlier: tuple[tuple[LogCommand, str], ...] = ()


class TakeOver(Struct, frozen=True, array_like=True, tag=42, gc=False):
    """The leader, with nothing left in flight, instructs the transferee to campaign immediately.

    A leader with a damaged row also sends it, without a transfer (replica/scrub/damaged_leader.py).
    """

    ballot: Ballot
    # Identifies the last proposal without an id that the leader has executed (replica/requests/anonymous_copies.py).
    last_checksum: Slot = 0
    # Whether the leader has committed all such proposals that were waiting when the transferee became ready.
    has_drained: bool = False
    leftovers: Leftovers | None = None


class Resigned(Struct, frozen=True, array_like=True, tag=43, gc=False):
    """The owner of this ballot announces that it no longer leads, so that no node has to wait for its timeout.

    The other nodes wait briefly before they campaign, so that the transferee can go first. `transferee` is empty if the
    leader knows no suitable node.
    """

    ballot: Ballot
    transferee: NodeName = ""
    # As in TakeOver.
    last_checksum: Slot = 0
    leftovers: Leftovers | None = None


LeadershipMessage = AskReady | Ready | TakeOver | Resigned
"""Every message of a transfer."""
