"""The lines about a cluster that are neither a verdict nor a warning. `status` and the status page show them all."""

from collections.abc import Iterator

from redpaxos.admin.health import Health
from redpaxos.admin.quota import usage_in
from redpaxos.admin.replicas import copies_lines


def cluster_facts(health: Health) -> Iterator[str]:
    """Yield the cluster's id, its usage, its delayed values, its copies and its versions."""
    if health.cluster_id:
        yield f"cluster id: {health.cluster_id}"
    if usage := usage_in(health.reports):
        yield usage.line
    if delayed := health.newest_proposer().delayed:
        yield "delayed: {count:,} waiting, {bytes:,} bytes, {overdue_seconds} s overdue".format(**delayed)
    yield from copies_lines(health)
    yield "versions: " + ", ".join(f"{report.node} has {report.minor_version}" for report in health.reports)
    yield health.release_line()


def node_facts(health: Health) -> Iterator[str]:
    """Yield the messages that the nodes have refused, and their signs of load."""
    for report in health.reports:
        if report.refused:
            counts = ", ".join(f"{kind} {count}" for kind, count in sorted(report.refused.items()))
            yield f"{report.node} refused: {counts}"
    yield from health.load_notes()
