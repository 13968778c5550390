"""Seats: whether the stores of a node that starts belong together, and to the members.

Each function returns why the node must not start, or an empty string.
"""

from collections.abc import Mapping

from redpaxos.paxos.groups import LOG
from redpaxos.paxos.joining.facts import StoreFacts
from redpaxos.paxos.joining.peers import LOST_STORE_ADVICE
from redpaxos.paxos.membership import Membership
from redpaxos.paxos.storage.reader import StoreReader


def objection_to_stores(node: str, stores: Mapping[str, StoreReader]) -> str:
    """Object if a store remembers another store beside it. A single member has no peers to tell it."""
    for store in stores.values():
        for name, other in stores.items():
            found = other.identity.store_id
            if (expected := store.peer_stores().get(f"{node}/{name}", found)) != found:
                return f"node {node} had the {name} store {expected}, this one is {found}: {LOST_STORE_ADVICE}"
    return ""


def objection_to_correction(node: str, name: str, stores: Mapping[str, StoreReader], asked: Membership) -> str:
    """Object to other first members for the store `name` once the node has taken part."""
    facts, is_used = StoreFacts(stores[name]), any(map(_is_used, stores.values()))
    # An admission counts only among the members that it was for.
    if not facts.first_members or not (is_used or any(StoreFacts(each).is_admitted for each in stores.values())):
        return ""
    expected = facts.later_members.shown or facts.first_members
    advice = f"use --members {expected}"
    if not is_used:
        advice += ", or if those were a mistake, remove this node's data directory, on which no other node relies yet"
    return f"the {name} store of node {node} belongs to members {expected}, expected {asked.shown}: {advice}"


def _is_used(store: StoreReader) -> bool:
    """Return whether the store has anything on which other nodes may rely: a promise, a vote, a round, a chosen value or a later member."""
    return bool(
        store.next_group("")
        or store.round_used(LOG)
        or store.learned_end(LOG)[0]
        or StoreFacts(store).later_members.number
    )


def objection_to_seat(node: str, acceptor: StoreFacts, latest: Membership) -> str:
    """Object unless this acceptor may vote, now or after its state transfer."""
    if node not in latest.members and latest.number == 0:
        return f"node {node} is not among the members {latest.shown}, so it cannot be an acceptor"
    if node not in latest.members:
        last_change = "it was removed" if latest.has_shrunk else "another node has replaced it"
        how = last_change if latest.former[-1:] == (node,) else "it was removed or replaced"
        return f"node {node} is not a member any more, {how}: the members are {latest.shown}"
    store_id, is_admitted = acceptor.store_id, acceptor.is_admitted
    if latest.number > 0 and not is_admitted and latest.store_of(node) != store_id:
        return f"node {node} has acceptor store {store_id}, which never belonged to a member: {LOST_STORE_ADVICE}"
    # A store that voted in a former seat has missed what was chosen since, even if the members name it.
    if node in latest.returned and is_admitted and not acceptor.has_seat(latest.seat_of(node)):
        return f"node {node} came back on a new disk, and this is the old one: never use store {store_id} again"
    return ""
