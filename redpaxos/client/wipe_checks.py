"""Decide from the stores' replies whether a wipe can succeed, and whether the cluster keeps serving meanwhile.

A store of up to 4 MiB, as an acceptor's usually is after the cleaning, is rebuilt even if the quorum needs it, like one
large write. So is any store of a cluster that tolerates no failure.
"""

from redpaxos.protocol.disks import count_copies, only_disk
from redpaxos.protocol.messages.wipes import store_of
from redpaxos.protocol.quorum import Quorum, majority
from redpaxos.rpc.wipe_polls import Replies, Store

# Rebuilding a store up to this size takes about as long as writing a few large votes, and so counts as no pause.
_BRIEF_BYTES = 4 * 1024 * 1024


def members_in(replies: Replies) -> set[str]:
    """Return the nodes that any store takes for a member."""
    return {member for reply in replies.values() for member in reply.members}


def absent_nodes(replies: Replies) -> set[str]:
    """Return the known nodes of which a store has not replied."""
    known = {node for reply in replies.values() for node in reply.non_members}
    expected = {Store(store.node, store_of(kind)) for store, reply in replies.items() for kind in reply.actors}
    expected |= {Store(member, "acceptor") for member in members_in(replies)}
    return (known - {store.node for store in replies}) | {store.node for store in expected - replies.keys()}


def why_no_quorum(replies: Replies) -> str:
    """Return why these stores may not know the last erasure, or an empty string."""
    quorum = _quorum(replies)
    absent = sorted(absent_nodes(replies) & quorum.members)
    return f"there is no quorum without {', '.join(absent)}" if len(absent) > quorum.spare_count else ""


def why_too_few_copies(replies: Replies) -> str:
    """Return why the acceptors would never delete their votes (replica/execution/copies.py), or an empty string."""
    quorum = _quorum(replies)
    needs_disks = any(store.name == "acceptor" and not reply.is_in_memory for store, reply in replies.items())
    logs = {store.node: reply for store, reply in replies.items() if store.name == "log"}
    copies = {node for node, reply in logs.items() if not (needs_disks and reply.is_in_memory)}
    disks = {store.node: reply.disk for store, reply in replies.items()}
    cluster_disk = only_disk(quorum, disks, {store.node for store, reply in replies.items() if reply.is_in_memory})

    def count(nodes: set[str]) -> int:
        return count_copies([disks[node] for node in sorted(nodes)], cluster_disk) if needs_disks else len(nodes)

    # Members rely only on each other if they may be enough copies. An absent one may have a replica on its own disk.
    possible_count = count(copies & quorum.members) + len(quorum.members - disks.keys())
    if quorum.members & logs.keys() and possible_count >= quorum.copy_count:
        copies &= quorum.members
    if count(copies) >= quorum.copy_count:
        return ""
    problem = f"the acceptors keep their votes until {quorum.copy_count} disks have the log"
    if outdated := sorted(node for node, disk in disks.items() if disk is None):
        return f"{problem}, and nodes before 0.16 name no disk: upgrade {', '.join(outdated)}"
    return (
        f"{problem}, and only {count(copies)} can ({', '.join(sorted(copies)) or 'none'}): "
        "start a learner with a lasting data directory on another disk"
    )


def why_needed(store: Store, replies: Replies) -> str:
    """Return why the cluster cannot do without this store during its rebuild, or an empty string.

    A member keeps voting while it rebuilds its log. A cluster that could never do without the store accepts the pause.
    """
    absent = absent_nodes(replies)
    quorum = _quorum(replies)
    if not absent or not quorum.spare_count or replies[store].used_bytes <= _BRIEF_BYTES:
        return ""
    remedy = f"first start {', '.join(sorted(absent))}"
    if store.name == "acceptor" and len(absent & quorum.members) >= quorum.spare_count:
        return f"{store.node} cannot pause, because the quorum needs it: {remedy}"
    if [each for each, reply in replies.items() if reply.kind == "proposer"] == [store]:
        return f"{store.node} cannot pause, because no other proposer is running: {remedy}"
    return ""


def _quorum(replies: Replies) -> Quorum:
    return majority(members_in(replies))
