"""Counts the copies of the log that other replicas report, so that truncation.py deletes only what enough disks hold.

A *copy* of a slot is a replica whose snapshot covers that slot. Its log then has all earlier entries too. A replica in
memory is no copy, because it ends with its process. A non-member whose directory will not last reports the same.

A non-member can leave permanently at any time. So its snapshot counts only for a short time after each report, if at
all. A new non-member may be the replacement of one that has just left, so their disks count together only if the older
one reports again.

A cluster is *volatile* if more of its members run in memory than it can afford to lose, as in a test. Its writes do not
survive the end of its processes anyway. Its replicas may therefore rely on each other's memory to truncate their own
logs, but an acceptor on disk still keeps its votes.

A member counts only the snapshots of members, unless too few members have a replica on disk. A non-member counts those
of all replicas.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.messages.replicas import NoReplica, SnapshotSaved

_FRESH_MILLISECONDS = 3000
"""How long the report of a non-member is valid."""


class Copies:
    """One replica's knowledge of the other replicas' snapshots."""

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        self._members = context.quorum.members
        self._spare_count = context.quorum.spare_count
        self._is_in_memory = context.is_in_memory
        # The last report of each other replica.
        self._reports: dict[str, SnapshotSaved] = {}
        # The time of each non-member's last report.
        self._reported_at_milliseconds: dict[str, int] = {}
        # The non-members that have ever reported a snapshot on disk.
        self._known_disks: set[str] = set()
        # The members that have reported that they have no replica.
        self._without_replica: set[str] = set()
        # The members that are known to run in memory.
        self._in_memory = {self._node} & self._members if context.is_in_memory else frozenset[str]()

    def note_snapshot(self, source: str, report: SnapshotSaved) -> None:
        """Record a replica's report. This node's own report is ignored."""
        self._without_replica.discard(source)
        if source == self._node:
            return
        if source not in self._members and report.saved_slot and source not in self._known_disks:
            self._known_disks.add(source)
            for node in list(self._reported_at_milliseconds):
                self._forget(node)
        self._reports[source] = report
        if source not in self._members:
            self._reported_at_milliseconds[source] = self._time.milliseconds
        elif report.is_in_memory:
            self._in_memory |= {source}

    def note_no_replica(self, source: str, report: NoReplica) -> None:
        """Record that a member has only an acceptor."""
        self._without_replica.add(source)
        if report.is_in_memory:
            self._in_memory |= self._members & {source}

    @property
    def is_volatile(self) -> bool:
        """Whether more members run in memory than the cluster can afford to lose."""
        return len(self._in_memory) > self._spare_count

    def counts_non_members(self, needed_count: int) -> bool:
        """Return whether the snapshots of non-members count towards this number of copies."""
        # Non-members may leave at any time, so a member relies only on members if enough of them can hold a copy.
        unable = self._without_replica if self.is_volatile else self._without_replica | self._in_memory
        lacks_replicas = bool(unable) and len(self._members - unable) < needed_count
        return self._node not in self._members or lacks_replicas

    def end_on_disks(self, own_slot: int, needed_count: int) -> int:
        """Return the slot below which this many disks hold the log. This node has a snapshot of `own_slot`."""
        others = [report.saved_slot for report in self._counted_reports(needed_count).values()]
        return _reached_by(needed_count, others if self._is_in_memory else [own_slot, *others])

    def end_anywhere(self, own_slot: int, needed_count: int) -> int:
        """Return the slot below which this many replicas hold the log, on disk or in memory."""
        others = [report.memory_slot or report.saved_slot for report in self._counted_reports(needed_count).values()]
        return _reached_by(needed_count, [own_slot, *others])

    def _counted_reports(self, needed_count: int) -> dict[str, SnapshotSaved]:
        """Return the reports of the nodes that this node may rely on."""
        self._forget_old_reports()
        counts_all = self.counts_non_members(needed_count)
        return {node: report for node, report in self._reports.items() if counts_all or node in self._members}

    def _forget_old_reports(self) -> None:
        """Discard the expired reports of non-members, because those nodes may have left."""
        for node, reported_at in list(self._reported_at_milliseconds.items()):
            if self._time.milliseconds > reported_at + _FRESH_MILLISECONDS:
                self._forget(node)

    def _forget(self, non_member: str) -> None:
        del self._reported_at_milliseconds[non_member]
        del self._reports[non_member]


def _reached_by(count: int, slots: list[int]) -> int:
    """Return the highest slot that `count` of these slots reach, or 0 if there are too few."""
    return sorted(slots)[-count] if len(slots) >= count else 0
