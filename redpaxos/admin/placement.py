"""Tell from the nodes' reports which of them share a disk, by the rules of protocol/disks.py."""

from collections.abc import Collection, Iterable

from redpaxos.admin.health import Health
from redpaxos.admin.report import Report
from redpaxos.protocol.disks import Disk, count_copies, count_separate, may_overlap, only_disk
from redpaxos.protocol.quorum import majority


class Placement:
    """The disks of the responding nodes."""

    def __init__(self, health: Health) -> None:
        self._disks = {report.node: _disk_of(report, health.reports) for report in health.reports}
        in_memory = [report.node for report in health.reports if report.is_in_memory]
        self._cluster_disk = only_disk(majority(health.members), self._disks, in_memory) if health.members else None

    def count_copies(self, replicas: Iterable[str]) -> int:
        """Return how many copies these replicas are."""
        return count_copies([self._disks[node] for node in replicas], self._cluster_disk)

    def count_disks(self, nodes: Iterable[str]) -> int:
        """Return how many separate disks these nodes have."""
        return count_separate(self._disks[node] for node in nodes)

    def is_with_all_members(self, node: str) -> bool:
        """Return whether one disk holds this node and all members."""
        return self._disks[node] == self._cluster_disk

    def sharing_groups(self, nodes: Collection[str]) -> list[tuple[str, ...]]:
        """Return each group of several of these nodes that may be lost with one disk."""
        groups = {
            frozenset(other for other in nodes if may_overlap(self._disks[node], self._disks[other])) for node in nodes
        }
        largest = [group for group in groups if not any(group < other for other in groups)]
        return sorted(tuple(sorted(group)) for group in largest if len(group) > 1)


def _disk_of(report: Report, reports: list[Report]) -> Disk:
    """Return a node's disk. One before 0.16 names only its machine, so it gets the disk of the others there."""
    if report.disk is not None:
        return report.disk
    known = {
        other.disk for other in reports if other.disk and other.machine == report.machine and not other.is_in_memory
    }
    return known.pop() if len(known) == 1 else Disk(report.machine)
