"""Make the cluster stop expecting a proposer or learner whose disk is gone, for `redpaxos actor retire`.

The first step of a wipe removes names from the stores' lists (paxos/membership/non_members.py). This takes only that
step, so it changes no other data.
"""

import time
from collections.abc import Collection

from redpaxos.client import Client, thread_of
from redpaxos.client.wipe_checks import absent_nodes, members_in, why_no_quorum
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.rpc.wipe_polls import Replies, WipePolls


def retire(client: Client, names: Collection[str], timeout: float) -> list[str]:
    """Remove these names from the lists of all running nodes. Return the other known nodes that have not replied.

    Raises RejectedError if a name is unknown, is running or is a member's, and NotDoneError on timeout.
    """
    deadline = time.monotonic() + timeout
    thread = thread_of(client)
    polls = WipePolls(thread.engine.connection)

    def poll(forgotten: tuple[str, ...]) -> Replies:
        if time.monotonic() > deadline:
            advice = "wait for any wipe to end, and check the quorum with redpaxos status"
            raise NotDoneError(f"the nodes have not confirmed it within {timeout:g} s: {advice}")
        return thread.run(polls.poll, "hold", 0, "", forgotten, ()).replies

    try:
        replies = poll(())
        while not replies or why_no_quorum(replies):
            replies = poll(())
        replies = poll(())  # A slow node gets a second chance to show that it runs.
        _check(names, replies)
        while not _listed_in(replies).isdisjoint(names):
            replies = poll(tuple(names))
    finally:
        thread.post(polls.release)
    return sorted(absent_nodes(replies))


def _listed_in(replies: Replies) -> set[str]:
    return {node for reply in replies.values() for node in reply.non_members}


def _check(names: Collection[str], replies: Replies) -> None:
    for name in names:
        if name in members_in(replies):
            raise RejectedError(f"{name} is a member: use redpaxos member replace, or member remove")
        if any(store.node == name for store in replies):
            raise RejectedError(f"{name} is running: stop it first")
        if name not in _listed_in(replies):
            known = ", ".join(sorted(_listed_in(replies))) or "none"
            raise RejectedError(f"the cluster expects no proposer or learner {name!r}; it expects {known}")
