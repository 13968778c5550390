"""Messages about stores and members: which store belongs to a node, and which nodes vote."""

from typing import Annotated

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Ballot, NodeName, Slot, StoreId
from redpaxos.protocol.groups import GroupName
from redpaxos.protocol.members import Membership


class StoreMismatch(Struct, frozen=True, array_like=True, tag=23, gc=False):
    """The sender reports that it has recorded a different store under the receiver's name.

    The store `found_store_id` must not participate.
    """

    store: Annotated[str, Meta(max_length=16)]
    expected_store_id: str
    found_store_id: str


class RegisterStore(Struct, frozen=True, array_like=True, tag=38, gc=False):
    """An acceptor asks the other acceptors to record its store id durably and confirm it."""

    store_id: StoreId


class StoreRegistered(Struct, frozen=True, array_like=True, tag=39, gc=False):
    """The acceptor confirms that it has this store's id on disk, and will accept no other store of that node."""

    store_id: StoreId
    # Whether the acceptor is admitted to a cluster that has an id. The requesting store then joins that cluster instead
    # of bootstrapping one.
    is_founded: bool = False


class OtherCluster(Struct, frozen=True, array_like=True, tag=80, gc=False):
    """A node notifies a client that it has ignored a request, because the request names another cluster's id."""


class Members(Struct, frozen=True, array_like=True, tag=52, gc=False):
    """A node announces the current membership. The receiver accepts this message even if its own membership differs."""

    membership: Membership


class AskState(Struct, frozen=True, array_like=True, tag=53, gc=False):
    """A new acceptor asks a member for the member's promises and votes, starting at this group and slot.

    Groups come in order. An empty `group` stands for the first one.
    """

    group: Annotated[str, Meta(max_length=256)]
    slot: Slot


class GroupState(Struct, frozen=True, array_like=True, gc=False):
    """What an acceptor has promised in a group. Every slot below `chosen_through` is chosen.

    The acceptor no longer has votes for slots below `truncated_end`, even if it sent such votes on earlier pages. An
    acceptor that `abstains` does not know what may be chosen in the group, so a new acceptor that copies its state must
    abstain too.
    """

    group: GroupName
    promised: Ballot
    chosen_through: Slot
    truncated_end: Slot = 0
    abstains: bool = False


class GroupVote(Struct, frozen=True, array_like=True, gc=False):
    """An acceptor's vote in a slot of a group.

    An acceptor that joined as a replacement may have inherited the vote from another acceptor.
    """

    group: GroupName
    slot: Slot
    ballot: Ballot
    value: bytes


class StatePage(Struct, frozen=True, array_like=True, tag=54, gc=False):
    """The member sends a page of its state, in response to `asked`.

    `next` is the request for the following page. On the last page, its `group` is empty.

    `stores` has the ids of the members' acceptor stores by node name: the sender's own, and those that it knows.
    """

    asked: AskState
    next: AskState
    groups: tuple[GroupState, ...]
    votes: tuple[GroupVote, ...]
    stores: tuple[tuple[NodeName, StoreId], ...] = ()


StoreMessage = StoreMismatch | RegisterStore | StoreRegistered | OtherCluster | Members | AskState | StatePage
"""Every message about stores and members."""
