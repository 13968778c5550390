"""The records that a node writes to disk: the durable state of each role.

A role returns records in its effects. The event loop writes all records of one cycle in one atomic batch.
`Promised`, `Voted` and `RoundUsed` must be on disk before any message that depends on them is sent. `Learned` and
`KnownChosen` can be recovered from a quorum of acceptors, so a node that loses the latest such records only has to
catch up.

A store may keep a record as an array of its tag and its fields, so the tag and the order of the fields are part of the
format on disk.

A *lazy* record needs no sync.
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import astuple

from redpaxos.protocol.ballot import Ballot, Revision, Slot
from redpaxos.protocol.groups import LOG, GroupName
from redpaxos.protocol.values import PACKED_LABELS, unpacked_size


class Promised(Struct, frozen=True, array_like=True, tag="Promised", gc=False):
    """An acceptor promised to reject every lower ballot of the group."""

    group: str
    ballot: Ballot


class Voted(Struct, frozen=True, array_like=True, tag="Voted", gc=False):
    """An acceptor accepted this value for the slot at this ballot; the record replaces its earlier vote.

    An `inherited` vote was copied from other acceptors when this acceptor joined as a new member. Such a vote is
    reported to proposers, which must find every value that may be chosen, but not to learners, which count the voters.
    """

    group: str
    slot: int
    ballot: Ballot
    value: bytes
    inherited: bool = False


class RoundUsed(Struct, frozen=True, array_like=True, tag="RoundUsed", gc=False):
    """A proposer has used, or is about to use, every round up to this one."""

    group: str
    round: int


class KnownChosen(Struct, frozen=True, array_like=True, tag="KnownChosen", gc=False):
    """An acceptor knows that every slot below `chosen_through` is chosen."""

    group: str
    chosen_through: int


class Learned(Struct, frozen=True, array_like=True, tag="Learned", gc=False):
    """A learner knows the chosen value of the slot.

    The slot's new commands have `command_count` revisions, from `first_revision` on. Commands that repeat an earlier id
    get no revision. `new_ids` has the revision of each id that first appears in this slot. For a decree, which has only
    one command, `new_ids` is empty.

    Since release 8, `notes` has the versions of the slot's entries (protocol/notes.py), and `last_time` is the time of
    its last entry. A store returns the notes with the slot, but neither `new_ids` nor `last_time`.
    """

    group: str
    slot: int
    ballot: Ballot
    value: bytes
    first_revision: int
    command_count: int
    new_ids: tuple[tuple[str, int], ...]
    notes: bytes = b""
    last_time: int = 0


class Truncated(Struct, frozen=True, array_like=True, tag="Truncated", gc=False):
    """Below this slot the store keeps no votes, and only those learned slots that produced entries.

    This record is applied after all other records of the same write.
    """

    group: str
    slot: int


class Horizon(Struct, frozen=True, array_like=True, tag="Horizon", gc=False):
    """How far the log is trimmed.

    A store keeps the highest number that was ever written for each field. Since release 2.
    """

    group: GroupName
    # From this slot on, the ids of entries below `first_id_revision` may be used again. Since release 8 it also lies
    # beyond every slot that has superseded the versions or the time of a removed slot (replica/execution/purge.py).
    end_slot: Slot = 0
    # Entries below this revision have no values.
    first_revision: Revision = 1
    first_id_revision: Revision = 1
    # This store has replaced the trimmed values in the slots below.
    purged_slot: Slot = 0
    # This store has removed the slots below.
    removed_slot: Slot = 0

    def raised(self, other: Horizon) -> Horizon:
        """Return the field-by-field maximum of the two horizons."""
        return Horizon(*map(max, astuple(self), astuple(other), strict=True))


class Purged(Struct, frozen=True, array_like=True, tag="Purged", gc=False):
    """Replaces a learned slot's value with a value that has digests in place of trimmed entries, or is reduced.

    The slot keeps its notes. Does nothing if the store does not have the slot.

    Since release 2.
    """

    group: str
    slot: int
    value: bytes


class ReducedThrough(Struct, frozen=True, array_like=True, tag="ReducedThrough", gc=False):
    """No slot below `end_slot` is left to be reduced (replica/execution/reducer.py). Since release 9.

    With `repacks`, a store on disk moves the rows between the previous end and this one onto fewer pages.
    """

    group: str
    end_slot: int
    repacks: bool = False


class Removed(Struct, frozen=True, array_like=True, tag="Removed", gc=False):
    """Removes a learned slot that has these revisions. Also removes these ids, unless later commands reused them.

    `first_revision` is 0 if the slot is damaged, because its revisions are then unknown. In that case the store
    searches for the revisions itself. Since release 2.

    With a `stub`, only the ids are removed, and the slot gets that value and these notes. Since release 8.
    """

    group: str
    slot: int
    first_revision: int
    end_revision: int
    ids: tuple[str, ...]
    stub: bytes = b""
    notes: bytes = b""


class Repaired(Struct, frozen=True, array_like=True, tag="Repaired", gc=False):
    """Replaces a damaged learned slot with this copy from another node. Does nothing if the slot is missing or intact.

    Since release 7.
    """

    group: str
    slot: int
    ballot: Ballot
    value: bytes
    first_revision: int
    command_count: int
    notes: bytes = b""


class PeerStore(Struct, frozen=True, array_like=True, tag="PeerStore", gc=False):
    """The random id of a peer's store, `NODE/acceptor` or `NODE/log`.

    A different id under the same name means that the disk was lost.

    Names that begin with a slash are metadata of the local store; paxos/membership/facts.py lists them.
    """

    store: str
    store_id: str


class Mark(Struct, frozen=True, array_like=True, gc=False):
    """A write position: a store's count of synced writes in one incarnation, with stamps of the most recent writes."""

    incarnation: Slot
    write_count: Slot
    trail: bytes


class Marked(Struct, frozen=True, array_like=True, tag="Marked", gc=False):
    """The latest write positions of a peer's store, `NODE/acceptor/ID` or `NODE/log/ID`, or of the local store.

    It replaces the previous record for that store. Since release 4.
    """

    store: str
    marks: tuple[Mark, ...]


Record = (
    Promised
    | Voted
    | RoundUsed
    | KnownChosen
    | Learned
    | Truncated
    | Horizon
    | Purged
    | ReducedThrough
    | Removed
    | Repaired
    | PeerStore
    | Marked
)

LAZY = (Learned, KnownChosen, Marked, ReducedThrough)
"""Records that need no sync before the next message is sent, if the write has no others."""

_WAITING_BYTES = 4096


def may_wait(record: Record) -> bool:
    """Return whether a lazy record may be held back and written together with later records.

    Only the record of a small learned slot of the log may be held back. Until the record is written, the replica keeps
    the ids of the slot's commands in memory.
    """
    if type(record) is not Learned or record.group != LOG:
        return False
    size_of = unpacked_size if record.value.startswith(PACKED_LABELS) else len
    return size_of(record.value) <= _WAITING_BYTES


def in_order(records: Sequence[Record]) -> Sequence[Record]:
    """Return one write's records in the order in which they apply, with truncations last.

    This order lets a store merge writes.
    """
    if Truncated not in map(type, records):
        return records
    return sorted(records, key=lambda record: isinstance(record, Truncated))
