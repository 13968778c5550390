"""Record the members in a node's stores before it starts, and refuse stores that do not fit them.

paxos/membership/eligibility.py has the rules, and returns an objection as text if one is broken.
"""

from collections.abc import Iterable, Mapping

from redpaxos.actors.storage.base import OptionMismatchError, Storage, StoreMismatchError
from redpaxos.paxos.members import Membership, first_members
from redpaxos.paxos.membership.admission import ACCEPTOR_STORE
from redpaxos.paxos.membership.changes import learned_members
from redpaxos.paxos.membership.eligibility import objection_to_correction, objection_to_stores, objection_to_voting
from redpaxos.paxos.membership.facts import StoreFacts
from redpaxos.paxos.membership.peers import StoreBehindError
from redpaxos.paxos.storage.cluster_id import ClusterId, recorded_cluster_id
from redpaxos.paxos.storage.formats import Releases


class NotAMemberError(StoreMismatchError):
    """The members have no seat for this node's acceptor store."""


class ReplacedMemberError(NotAMemberError):
    """This node's acceptor store has voted, but its name has come back on another disk since."""


class BannedStoreError(StoreMismatchError):
    """An earlier run has found that a store of this node is behind."""


def check_members(node: str, stores: Mapping[str, Storage], members: Iterable[str]) -> None:
    """Record the cluster's first members in each store.

    Once the node has taken part, raise StoreMismatchError if it is given any that never were members.
    """
    asked = first_members(members)
    for name, store in stores.items():
        facts = StoreFacts(store)
        if facts.first_members == asked.shown:
            continue
        # The operator may also give the members of a later time, which the store knows already.
        if facts.first_members and facts.later_members.follows(asked):
            continue
        # The store is new, or the operator corrects the first members, which is allowed until the node takes part.
        objection = objection_to_correction(node, name, stores, asked)
        if objection:
            raise OptionMismatchError(objection)
        store.write((facts.note_first_members(asked),), sync=True)


def check_peer_stores(node: str, stores: Mapping[str, Storage]) -> None:
    """Raise StoreMismatchError if a store is an old copy, or remembers another store of this node than it has."""
    for name, store in stores.items():
        if StoreFacts(store).is_copied:
            raise BannedStoreError(str(StoreBehindError(node, name, "another process")))
    objection = objection_to_stores(node, stores)
    if objection:
        raise StoreMismatchError(objection)


def check_cluster_id(node: str, stores: Mapping[str, Storage], given: str) -> None:
    """Raise StoreMismatchError if a store belongs to another cluster than the one with the given id."""
    if not given:
        return
    for name, store in stores.items():
        found = recorded_cluster_id(store.peer_stores())
        if found not in ("", given):
            raise OptionMismatchError(
                f"the {name} store of node {node} belongs to the cluster with the id {found}, expected {given}: "
                "check --cluster-id and --data-dir"
            )


def cluster_id_for_actor(stores: Mapping[str, Storage], given: str = "") -> ClusterId:
    """Return the object in which one actor keeps the cluster's id. `given` is the operator's --cluster-id."""
    # The second argument is the id of the acceptor's store; empty on a node without an acceptor.
    return ClusterId(given, stores[ACCEPTOR_STORE].identity.store_id if ACCEPTOR_STORE in stores else "")


def latest_members(node: str, stores: Mapping[str, Storage], known: Membership) -> Membership:
    """Return the latest members that a store or the caller knows, and record them in all stores.

    Raise StoreMismatchError if the acceptor's store does not belong to a member.
    """
    facts = {name: StoreFacts(store) for name, store in stores.items()}
    candidates = [known, *(each.later_members for each in facts.values())]
    latest = max(candidates, key=lambda members: members.number)
    if "log" in stores:
        # The log store may have learned decisions on still later members, which no store has recorded as such yet.
        latest = learned_members(node, latest, stores["log"])
    if ACCEPTOR_STORE in stores:
        _take_seat(node, stores[ACCEPTOR_STORE], facts[ACCEPTOR_STORE], latest)
    # A name that came back has a seat for one acceptor store, so a node without an acceptor cannot be that member.
    elif node in latest.returned:
        raise StoreMismatchError(
            f"node {node} has the name of a member that came back on a new disk, but no acceptor: use another name"
        )
    for name, store in stores.items():
        if facts[name].later_members.number < latest.number:
            # These members were decided, so the cluster has turned to the release that they need. Once that is
            # recorded, this node's frames name that release. An older node refuses such frames, and so cannot misread
            # the members.
            store.write((facts[name].note_later_members(latest), *Releases().turn_to(latest.needed_release)), sync=True)
    return latest


def _take_seat(node: str, acceptor: Storage, facts: StoreFacts, members: Membership) -> None:
    """Raise NotAMemberError if the members have no seat for this store.

    Record the seat of a name that has come back.
    """
    objection = objection_to_voting(node, facts, members)
    if objection:
        # The store has voted, and its name is still a member's: so the name has come back on another disk.
        if facts.is_admitted and node in members.members:
            raise ReplacedMemberError(objection)
        raise NotAMemberError(objection)
    # The store has to remember which of the name's seats is its own.
    if node in members.returned:
        seat = members.member_id_of(node)
        if not facts.has_member_id(seat):
            acceptor.write((facts.record_member_id(seat),), sync=True)


def joined_membership(node: str, acceptor: Storage) -> Membership | None:
    """Return the latest members in the acceptor's store if this node joined them later, or None."""
    known = StoreFacts(acceptor).later_members
    # The members name a store only for those that joined later.
    return known if known.store_of(node) == acceptor.identity.store_id else None
