"""Counts the copies of the log that other replicas report, so that truncation.py deletes only what enough disks hold.

A *copy* of a slot is a disk with a replica whose snapshot covers that slot. Its log then has all earlier entries too.
protocol/disks.py says which replicas are on different disks, and why each replica counts if all members share its disk.
A replica in memory is no copy, because it ends with its process. A non-member whose directory will not last reports the
same.

A non-member can leave permanently at any time. So its snapshot counts only for a short time after each report, if at
all. A new non-member may be the replacement of one that has just left, so their disks count together only if the older
one reports again.

A cluster is *volatile* if more of its members run in memory than it can afford to lose, as in a test. Its writes do not
survive the end of its processes anyway. Its replicas may therefore rely on each other's memory to truncate their own
logs, but an acceptor on disk still keeps its votes.

A member counts only the snapshots of members, unless their replicas are too few copies. A non-member counts those of
all replicas.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.disks import Disk, count_copies, only_disk
from redpaxos.protocol.messages.replicas import NoReplica, SnapshotSaved

_FRESH_MILLISECONDS = 3000
"""How long the report of a non-member is valid."""


class Copies:
    """One replica's knowledge of the other replicas' snapshots."""

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        self._quorum = context.quorum
        self._members = context.quorum.members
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
        # The disk of this node, and that of each member that has reported.
        self._disks: dict[str, Disk | None] = {self._node: context.disk}

    def note_snapshot(self, source: str, report: SnapshotSaved) -> None:
        """Record a replica's report. This node's own report is ignored."""
        self._without_replica.discard(source)
        if source == self._node:
            return
        if source not in self._members and report.saved_slot and source not in self._known_disks:
            self._known_disks.add(source)
            for node in list(self._reported_at_milliseconds):
                self._forget(node)
        if source in self._members:
            self._note_member(source, report.disk, is_in_memory=report.is_in_memory)
        else:
            self._reported_at_milliseconds[source] = self._time.milliseconds
        self._reports[source] = report

    def note_no_replica(self, source: str, report: NoReplica) -> None:
        """Record that a member has only an acceptor."""
        if source in self._members:
            self._without_replica.add(source)
            self._note_member(source, report.disk, is_in_memory=report.is_in_memory)

    def _note_member(self, member: str, disk: Disk | None, *, is_in_memory: bool) -> None:
        if is_in_memory:
            self._in_memory |= {member}
        former = self._disks.get(member)
        if former is not None and former != disk:
            # A machine gets a new id when it boots, so the earlier reports of its other members may name this disk too.
            for node, report in list(self._reports.items()):
                if report.disk is not None and report.disk.machine == former.machine:
                    self._forget(node)
        self._disks[member] = disk

    @property
    def is_volatile(self) -> bool:
        """Whether more members run in memory than the cluster can afford to lose."""
        return len(self._in_memory) > self._quorum.spare_count

    @property
    def cluster_disk(self) -> Disk | None:
        """The disk that holds all members, or None."""
        return only_disk(self._quorum, self._disks, self._in_memory)

    def counts_non_members(self, needed_count: int) -> bool:
        """Return whether the snapshots of non-members count towards this number of copies."""
        # Non-members may leave at any time, so a member relies only on members if enough of them can hold a copy.
        able = self._members - self._without_replica
        if self.is_volatile:
            possible_count = len(able)
        else:
            disks = [self._disks.get(member) for member in sorted(able - self._in_memory)]
            # A member that has not named its disk yet may have its own.
            possible_count = disks.count(None) + count_copies(list(filter(None, disks)), self.cluster_disk)
        return self._node not in self._members or possible_count < needed_count

    def end_on_disks(self, own_slot: int, needed_count: int, cluster_disk: Disk | None) -> int:
        """Return the slot below which there are this many copies. This node has a snapshot of `own_slot`.

        Each replica on `cluster_disk` counts.
        """
        snapshots = [(report.saved_slot, report.disk) for report in self._counted_reports(needed_count).values()]
        if not self._is_in_memory:
            snapshots.append((own_slot, self._disks[self._node]))
        disks: list[Disk | None] = []
        for slot, disk in sorted(snapshots, key=lambda snapshot: snapshot[0], reverse=True):
            disks.append(disk)
            if count_copies(disks, cluster_disk) >= needed_count:
                return slot
        return 0

    def end_anywhere(self, own_slot: int, needed_count: int) -> int:
        """Return the slot below which this many replicas hold the log, on disk or in memory."""
        others = [report.memory_slot or report.saved_slot for report in self._counted_reports(needed_count).values()]
        slots = sorted([own_slot, *others])
        return slots[-needed_count] if len(slots) >= needed_count else 0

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

    def _forget(self, node: str) -> None:
        self._reported_at_milliseconds.pop(node, None)
        del self._reports[node]
