"""Messages for replacing a store's damaged copy of a chosen value (replica/scrub/)."""

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot, Revision, Slot
from redpaxos.protocol.groups import GroupName
from redpaxos.protocol.store.records import Horizon


class AskCopy(Struct, frozen=True, array_like=True, tag=125, gc=False):
    """An event loop asks all learners for their row of a slot or, with `wants_vote`, all acceptors for their vote."""

    group: GroupName
    slot: Slot
    wants_vote: bool = False


class LearnedRow(Struct, frozen=True, array_like=True, gc=False):
    """A learned slot as stored: a ballot at which it was chosen, and its value, which may lack trimmed entries."""

    ballot: Ballot
    value: bytes
    first_revision: Revision
    command_count: Slot
    notes: bytes = b""


class LearnedCopy(Struct, frozen=True, array_like=True, tag=126, gc=False):
    """The learner sends its row of the slot. `row` is None if the row is damaged, deleted or not learned yet.

    The other fields distinguish these three cases, and show how far the learner's log is trimmed and truncated.
    """

    group: GroupName
    slot: Slot
    row: LearnedRow | None
    horizon: Horizon
    truncated_end: Slot
    is_damaged: bool = False


class VoteCopy(Struct, frozen=True, array_like=True, tag=127, gc=False):
    """The acceptor sends its vote in the slot. The ballot is ZERO if it has no intact vote."""

    group: GroupName
    slot: Slot
    ballot: Ballot
    value: bytes


RepairMessage = AskCopy | LearnedCopy | VoteCopy
"""Every message of a repair."""
