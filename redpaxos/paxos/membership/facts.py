"""A store's metadata about itself, kept as PeerStore records.

The record names begin with a slash, so they cannot collide with node names.

name                  value    meaning
/admitted             own id   the store may vote
/acquainted/[N/]NODE  own id   NODE has registered the store, after N corrections of the first members
/abstains/GROUP       own id   the acceptor takes no part in this group
/refreshed/NUMBER     own id   the acceptor has copied the votes of a quorum of membership NUMBER
/seat/MEMBER_ID       own id   the store took this member id under a former member's name, before it had voted
/copied               own id   the store is behind a copy that has participated, and may never participate again
/heard                own id   before its admission, the store saw an existing cluster, and so never bootstraps
/heard/N              own id   the same for a cluster without an id, after N corrections of the first members
/namesake/STATE       own id   another node has replied under this node's name; STATE is `waiting` or `admitted`
/life/INCARNATION     N:HEX    a former incarnation made N synced writes, of which the last had these stamps
/members              names    the first members
/members-corrected/N  names    the first members, as they were corrected before the store took part
/members/NUMBER       JSON     the members after a change
/cluster-id           the id   the cluster's id (protocol/store/cluster_id.py)
/founder              empty    a node of release 4 or later created this log store (replica/execution/upgrade.py)
/non-member/NODE/N    state    whether a wipe must expect this node (non_members.py)
/release/NUMBER       empty    the cluster version is this release (protocol/store/formats.py)
"""

from redpaxos.protocol.members import Membership, decode_members, encode_members
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Mark, PeerStore

ADMITTED = "/admitted"
ABSTAINS = "/abstains/"
CORRECTED = "/members-corrected/"
_REGISTERED_BY = "/acquainted/"
_REFRESHED = "/refreshed/"
_MEMBER_ID = "/seat/"
_COPIED = "/copied"
_SEEN_CLUSTER = "/heard"
_DUPLICATE_NAME = "/namesake/"
_INCARNATION = "/life/"
_FIRST = "/members"
_LATER = "/members/"


class StoreFacts:
    """A snapshot of one store's metadata, taken when this object is created.

    Each `note_` or `record_` method returns the record that the caller must write.
    """

    def __init__(self, store_reader: StoreReader, store_id: str = "") -> None:
        self.store_id = store_id or store_reader.identity.store_id
        self._known = store_reader.peer_stores()
        # How often the operator has corrected the names of the first members.
        self._correction_count = len(self._under(CORRECTED))
        # The prefix of the records that name the members which have registered this store. A registration counts only
        # among the members for which it was given, so each correction of the first members has its own prefix.
        self._registered_by = f"{_REGISTERED_BY}{self._correction_count}/" if self._correction_count else _REGISTERED_BY
        # Whether the store may vote, or once was allowed to.
        self.is_admitted = self._known.get(ADMITTED) == self.store_id
        # Whether the store was found to be stale, and so may never participate again.
        self.is_copied = _COPIED in self._known
        # The groups in which the acceptor takes no part.
        self.abstentions = frozenset(self._under(ABSTAINS))
        # A cluster without an id cannot invite a store. So a store that saw it because of a typo in --members must
        # forget it after the correction, or it could never join.
        self._seen_without_id = f"{_SEEN_CLUSTER}/{self._correction_count}"
        # Whether the store has seen an existing cluster before its admission.
        self.has_seen_cluster = _SEEN_CLUSTER in self._known or self._seen_without_id in self._known
        # A duplicate node that the store saw while it waited is gone once the store is admitted.
        self._duplicate_name = _DUPLICATE_NAME + ("admitted" if self.is_admitted else "waiting")
        # Whether another node has replied under this node's name.
        self.has_seen_duplicate_name = self._duplicate_name in self._known

    def _under(self, prefix: str) -> dict[str, str]:
        """Return the facts whose names begin with the prefix, keyed by name without the prefix."""
        return {name.removeprefix(prefix): value for name, value in self._known.items() if name.startswith(prefix)}

    def is_registered_by(self, member: str) -> bool:
        return self._known.get(self._registered_by + member) == self.store_id

    def is_refreshed(self, members: Membership) -> bool:
        return f"{_REFRESHED}{members.number}" in self._known

    def has_member_id(self, member_id: str) -> bool:
        return _MEMBER_ID + member_id in self._known

    @property
    def first_members(self) -> str:
        """Return the names of the first members, as last corrected. The result is empty for a new store."""
        name = f"{CORRECTED}{self._correction_count}" if self._correction_count else _FIRST
        return self._known.get(name, "")

    @property
    def later_members(self) -> Membership:
        """Return the membership after the last recorded change, or an empty membership if there was no change."""
        found = map(decode_members, self._under(_LATER).values())
        return max(filter(None, found), key=lambda members: members.number, default=Membership())

    @property
    def former_incarnations(self) -> list[Mark]:
        """Return the last write position of each incarnation before the latest."""
        by_incarnation = {int(incarnation): text.split(":") for incarnation, text in self._under(_INCARNATION).items()}
        return [
            Mark(incarnation, int(count), bytes.fromhex(trail))
            for incarnation, (count, trail) in by_incarnation.items()
        ]

    def note_former_incarnation(self, last: Mark) -> PeerStore:
        return PeerStore(f"{_INCARNATION}{last.incarnation}", f"{last.write_count}:{last.trail.hex()}")

    def note_admitted(self) -> PeerStore:
        return PeerStore(ADMITTED, self.store_id)

    def note_registered_by(self, member: str) -> PeerStore:
        return PeerStore(self._registered_by + member, self.store_id)

    def note_abstention(self, group: str) -> PeerStore:
        return PeerStore(ABSTAINS + group, self.store_id)

    def note_refreshed(self, members: Membership) -> PeerStore:
        return PeerStore(f"{_REFRESHED}{members.number}", self.store_id)

    def record_member_id(self, member_id: str) -> PeerStore:
        return PeerStore(_MEMBER_ID + member_id, self.store_id)

    def note_copied(self) -> PeerStore:
        return PeerStore(_COPIED, self.store_id)

    def record_seen_cluster(self, cluster_id: str) -> PeerStore:
        """Return a record saying that this store has seen an existing cluster.

        `cluster_id` is empty for a cluster at release 3 or earlier.
        """
        return PeerStore(_SEEN_CLUSTER if cluster_id else self._seen_without_id, self.store_id)

    def note_duplicate_name(self) -> PeerStore:
        return PeerStore(self._duplicate_name, self.store_id)

    def note_first_members(self, members: Membership) -> PeerStore:
        """Return the record of the first members. A record is never replaced, so each correction has a new name."""
        name = f"{CORRECTED}{self._correction_count + 1}" if self.first_members else _FIRST
        return PeerStore(name, members.shown)

    def note_later_members(self, members: Membership) -> PeerStore:
        return PeerStore(f"{_LATER}{members.number}", encode_members(members).decode())
