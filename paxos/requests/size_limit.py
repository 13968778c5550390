"""Keep the refusal of a published value final, while the nodes have different `value_bytes`.

Every proposer receives each published proposal, and keeps it in case the leader fails. So a node must neither propose
a value that another leader may have refused for its size, nor finally refuse one that another leader may choose. Each
leader therefore states its limit in its heartbeats. A node applies the lowest limit of the recent leaders, and its
refusal is final only if they all had its own limit.

A leader counts as recent to itself only when its heartbeats come back. After a long pause it thus refuses nothing
finally until it has read its messages, which include those of any successor.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.requests.command_checks import too_large
from redpaxos.paxos.values import LogCommand

# A leader is recent for this many timeouts, which is longer than a follower keeps a proposal that no leader takes.
_RECENT_TIMEOUTS = 3


def note_leader_limit(context: NodeContext, value_bytes: int) -> None:
    """Record a leader's limit. A leader before release 12 states none, which is 0."""
    if value_bytes:
        settings = context.settings
        seconds = _RECENT_TIMEOUTS * max(settings.request_timeout_seconds, settings.election_timeout_seconds)
        context.leader_limits[value_bytes] = context.time.milliseconds + 1000 * seconds


def published_limit(context: NodeContext) -> int:
    """Return the size of the largest published value that this node may keep or propose."""
    lowest = context.settings.value_bytes
    for limit in context.leader_limits:
        if limit < lowest and context.time.milliseconds <= context.leader_limits[limit]:
            lowest = limit
    return lowest


def size_refusal(context: NodeContext, command: LogCommand) -> str:
    """Return the reason for refusing a published command that is too large, or an empty string."""
    reason = too_large(command, published_limit(context))
    return with_finality(context, reason) if reason else ""


def with_finality(context: NodeContext, reason: str) -> str:
    """Mark a refusal for size as unknown, unless every recent leader refuses the same sizes."""
    recent = [limit for limit, until in context.leader_limits.items() if context.time.milliseconds <= until]
    if recent == [context.settings.value_bytes]:
        return reason
    return f"unknown: {reason}, but another proposer may have a higher value_bytes"
