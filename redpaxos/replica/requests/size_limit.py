"""Keep the refusal of a published value final, while the nodes have different `value_bytes`.

Every proposer receives each published proposal, and keeps it in case the leader fails. So a node must neither propose
a value that another leader may have refused for its size, nor finally refuse one that another leader may choose. Each
leader therefore states its limit in its heartbeats. A node applies the lowest limit of the recent leaders, and its
refusal is final only if they all had its own limit. Acceptors repeat the lowest limit in their replies to a pre-vote,
so that a successor knows it even if it has missed a whole term. They keep that limit only in memory.

A leader counts as recent to itself only when its heartbeats come back. After a long pause it thus refuses nothing
finally until it has read its messages, which include those of any successor.
"""

from collections.abc import Callable

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.command_checks import too_large
from redpaxos.protocol.values import LogCommand
from redpaxos.replica.requests.verdicts import TooLarge


def note_leader_limit(context: NodeContext, value_bytes: int) -> None:
    """Record a leader's limit. An acceptor that knows of none reports 0."""
    if value_bytes:
        context.leader_limits[value_bytes] = context.time.milliseconds + context.recent_leader_milliseconds


def published_limit(context: NodeContext) -> int:
    """Return the size of the largest published value that this node may keep or propose."""
    lowest = context.settings.value_bytes
    for limit in context.leader_limits:
        if limit < lowest and context.time.milliseconds <= context.leader_limits[limit]:
            lowest = limit
    return lowest


def excess_of(
    context: NodeContext, command: LogCommand, may_be_retry: Callable[[LogCommand], bool] = lambda command: False
) -> TooLarge | None:
    """Return the evidence against a published command that is too large, or None."""
    reason = too_large(command, published_limit(context))
    return TooLarge(reason, is_limit_shared(context), may_be_retry(command)) if reason else None


def is_limit_shared(context: NodeContext) -> bool:
    """Return whether there was a recent leader, and every such leader refuses the same sizes as this node."""
    recent = [limit for limit, until in context.leader_limits.items() if context.time.milliseconds <= until]
    return recent == [context.settings.value_bytes]
