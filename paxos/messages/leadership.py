"""Messages with which a leader transfers the leadership to another node.

They decide which node campaigns and when, as elections do. So a message that is lost, repeated or late costs time, and
never safety.
"""

from msgspec import Struct

from redpaxos.paxos.ballot import Ballot, NodeName, Priority, Slot


class AskReady(Struct, frozen=True, array_like=True, tag=40, gc=False):
    """The leader asks one proposer, or all of them, whether it is ready to take over.

    The proposer answers once it has learned every slot below `chosen_through`, all of which are chosen.

    A leader that looks for a successor because it cannot run some replicated classes names them in `broken_classes`.
    Then only a proposer that can run more answers. Nodes before release 6 ignore the field.
    """

    ballot: Ballot
    chosen_through: Slot
    broken_classes: tuple[NodeName, ...] = ()


class Ready(Struct, frozen=True, array_like=True, tag=41, gc=False):
    """The proposer tells the leader that it is ready to take over. With priority 0 it refuses, because it never leads.

    A node with a higher priority than the leader's also sends this without being asked.
    """

    ballot: Ballot
    priority: Priority = 1


class TakeOver(Struct, frozen=True, array_like=True, tag=42, gc=False):
    """The leader, which has nothing in flight any more, tells the transferee to campaign at once."""

    ballot: Ballot


class Resigned(Struct, frozen=True, array_like=True, tag=43, gc=False):
    """The owner of this ballot tells every node that it no longer leads, so that none waits for its leader timeout.

    The other nodes wait a moment before they campaign, so that the transferee can go first. Its name is empty if the
    leader knows of none.
    """

    ballot: Ballot
    transferee: NodeName = ""


LeadershipMessage = AskReady | Ready | TakeOver | Resigned
"""Every message of a transfer."""
