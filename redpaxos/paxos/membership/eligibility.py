"""Check at startup that a node's stores belong together, and that the node is a member.

Each function returns why the node must not start, or an empty string.
"""

from collections.abc import Mapping

from redpaxos.paxos.membership.facts import StoreFacts
from redpaxos.protocol.errors import Diagnosis, Option, Remedy
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.members import Membership
from redpaxos.protocol.store.reader import StoreReader


def objection_to_stores(node: str, stores: Mapping[str, StoreReader]) -> str:
    """Return an error if the node's stores do not belong together, judging by the store ids recorded in them.

    Other members would also notice a replaced store, but a single-member cluster has no other members.
    """
    for store in stores.values():
        for name, other in stores.items():
            found = other.identity.store_id
            expected = store.peer_stores().get(f"{node}/{name}", found)
            if expected != found:
                return Diagnosis(
                    f"node {node} had the {name} store {expected}, this one is {found}: ", Remedy.FIND_STORE
                )
    return ""


def objection_to_correction(node: str, name: str, stores: Mapping[str, StoreReader], asked: Membership) -> str:
    """Return an error if it is too late to correct the initial membership in the store `name`.

    Until the node has participated, an operator may fix a typo in --members by restarting. A new store has no members
    to correct. The caller has already found that `asked`, the requested membership, differs from the store's members.
    """
    facts = StoreFacts(stores[name])
    is_used = any(map(_is_used, stores.values()))
    # An admission is valid only for the membership in which it was granted.
    has_taken_part = is_used or any(StoreFacts(store).is_admitted for store in stores.values())
    if not facts.first_members or not has_taken_part:
        return ""
    expected = facts.later_members.shown or facts.first_members
    advice = f" {expected}"
    if not is_used:
        advice += ", or if those were a mistake, remove this node's data directory, on which no other node relies yet"
    problem = f"the {name} store of node {node} belongs to members {expected}, expected {asked.shown}"
    return Diagnosis(f"{problem}: use ", Option.MEMBERS, advice)


def _is_used(store: StoreReader) -> bool:
    """Return whether the store contains anything that other nodes may rely on."""
    has_promise_or_vote = bool(store.next_group(""))
    has_used_round = bool(store.round_used(LOG))
    has_chosen_value = bool(store.learned_end(LOG)[0])
    if has_promise_or_vote or has_used_round or has_chosen_value:
        return True
    # A store that has recorded a membership change has followed a running cluster.
    return StoreFacts(store).later_members.number > 0


def objection_to_voting(node: str, acceptor: StoreFacts, latest: Membership) -> str:
    """Return an error unless this acceptor may vote, now or after its state transfer."""
    if node not in latest.members and latest.number == 0:
        return f"node {node} is not among the members {latest.shown}, so it cannot be an acceptor"
    if node not in latest.members:
        # The membership records only for the last change whether it was a removal or a replacement.
        last_change = "it was removed" if latest.has_shrunk else "another node has replaced it"
        how = last_change if latest.former[-1:] == (node,) else "it was removed or replaced"
        return f"node {node} is not a member any more, {how}: the members are {latest.shown}"
    store_id = acceptor.store_id
    is_admitted = acceptor.is_admitted
    is_members_store = is_admitted or latest.store_of(node) == store_id
    # A store that no decision has named can be admitted only in the initial membership.
    if latest.number > 0 and not is_members_store:
        return Diagnosis(
            f"node {node} has acceptor store {store_id}, which never belonged to a member: ", Remedy.FIND_STORE
        )
    # A store that voted under a former member id has missed what was chosen since, even if the members name it.
    has_former_member_id = node in latest.returned and not acceptor.has_member_id(latest.member_id_of(node))
    if is_admitted and has_former_member_id:
        return f"node {node} has rejoined with a new disk, and this is the old one: do not reuse store {store_id}"
    return ""
