"""Warn when acceptors have deleted old votes, and too few running nodes still hold the chosen values."""

from redpaxos.admin.health import Health, NodeWarning


def replica_warnings(health: Health) -> list[NodeWarning]:
    """Return at most one warning. `health` needs the reports of all nodes, including non-members."""
    relying = [report.node for report in health.reports if report.relies_on_replicas]
    member_count = len(health.members)
    # The same number that paxos/replica/truncation.py waits for.
    needed_count = 1 if member_count == 1 else max(1, (member_count - 1) // 2) + 1
    replicas = [report.node for report in health.reports if report.has_state]
    if not relying or len(replicas) >= needed_count:
        return []
    text = (
        f"it has deleted old votes, and only {len(replicas)} of the {needed_count} needed nodes with that data are "
        f"running ({', '.join(replicas) or 'none'}): start a proposer or learner on a lasting disk"
    )
    return [NodeWarning(relying[0], "replicas_few", text)]
