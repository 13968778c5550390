"""Check that every acknowledged entry survives the number of lost disks that docs/guarantees.md states.

An acknowledged entry is in the votes of a quorum until an acceptor on disk deletes its vote. From then on it depends on
the replicas' disks. So at every moment, there must be more complete copies of the deleted slots than disks that may
still be lost. Replicas on one disk are one copy. The checker counts those copies from the synced writes, and uses
none of the nodes' own conclusions.

At the end of a run, it reads all entries from every replica of the core.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.quorum import Quorum
from redpaxos.protocol.store.records import Horizon, Learned, Record, Truncated
from redpaxos.simulation.checkers.invariants import Invariants
from redpaxos.simulation.scenarios.fault_kinds import (
    COPIES,
    EMPTIED,
    FLIPPED,
    JOINED,
    LATENT,
    REMOVED,
    REPLACED,
    RETURNED,
    SECOND_BOOTSTRAP,
    SNAPSHOT_LOST,
)
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.world.disks import Disk
from redpaxos.simulation.world.node import SimulatedNode

DURABILITY = "durability"

_MEMBER_CHANGES = {REPLACED, JOINED, REMOVED, RETURNED, SECOND_BOOTSTRAP}
_DISK_LOSSES = {"wipe", "wrong disk", "old copy", "old log", EMPTIED, FLIPPED, SNAPSHOT_LOST, *COPIES, *LATENT}


def can_count_copies(plan: Plan) -> bool:
    """Return whether the members stay the same, and only the faults of runs/retirements.py lose or damage data.

    The disks must be simulated, because the checker does not see when the snapshot of a real store is synced.
    """
    return not plan.has_real_stores and (_MEMBER_CHANGES | _DISK_LOSSES).isdisjoint(fault.kind for fault in plan.faults)


class _SyncedLog(Struct):
    """The extent of the log that is synced on one replica's disk."""

    end_slot: int = 0
    truncated_end: int = 0
    # The replica can restore its state only if its log reaches this slot (replica/execution/purge.py).
    numbered_end: int = 0


class DurabilityChecker:
    """Counts the complete copies whenever votes are deleted, a disk is lost, or a lost disk is considered replaced."""

    def __init__(self, invariants: Invariants, quorum: Quorum, nodes: Mapping[str, SimulatedNode]) -> None:
        self._invariants = invariants
        self._nodes = nodes
        self._members = quorum.members
        self._lost_count = 0
        # An acceptor on disk has deleted its votes below this slot.
        self._deleted_end = 0
        self._logs: dict[str, _SyncedLog] = {}

    @property
    def spare_count(self) -> int:
        """How many more disks may be lost now. Nothing is promised if members share a disk."""
        has_own_disks = len({self._nodes[member].plan.disk for member in self._members}) == len(self._members)
        return (len(self._members) - 1) // 2 - self._lost_count if has_own_disks else 0

    def durable(self, disk: Disk, records: Sequence[Record]) -> None:
        """Track the synced extent of each log, and check each deletion of votes."""
        if self._nodes[disk.node].plan.is_in_memory:
            return
        log = self._logs.setdefault(disk.key, _SyncedLog())
        for record in records:
            if not isinstance(record, Learned | Truncated | Horizon) or record.group != LOG:
                continue
            if isinstance(record, Learned):
                log.end_slot = max(log.end_slot, record.slot + 1)
            elif isinstance(record, Horizon):
                log.numbered_end = max(log.numbered_end, record.end_slot)
            elif disk.store == "log":
                log.truncated_end = max(log.truncated_end, record.slot)
                log.end_slot = max(log.end_slot, record.slot)
            elif record.slot > self._deleted_end:
                self._deleted_end = record.slot
                self._count_copies(f"{disk.node} deletes votes")

    def note_loss(self, node: str) -> None:
        """Record that this node's disk is lost."""
        self._lost_count += 1
        self._count_copies(f"the disk of {node} is lost")

    def note_replacement(self, node: str) -> None:
        """Record that this node has passed its health check, so that an operator may retire another disk."""
        self._lost_count -= 1
        self._count_copies(f"{node} passes its health check")

    def _count_copies(self, occasion: str) -> None:
        """Fail unless a complete copy would remain after the loss of all spare disks."""
        copies = sorted({node.plan.disk for node in self._nodes.values() if self._is_complete_copy(node)})
        if self._deleted_end and len(copies) <= self.spare_count:
            self._invariants.fail(
                DURABILITY,
                f"{occasion}: the votes below slot {self._deleted_end} are deleted, {self.spare_count} more disks may "
                f"be lost, and the disks with those slots are: {', '.join(copies) or 'none'}",
            )

    def _is_complete_copy(self, node: SimulatedNode) -> bool:
        """Return whether the node could restore all deleted slots from its disk after a power failure."""
        disk = node.disks.get("log")
        if disk is None or disk.key not in self._logs:
            return False
        log = self._logs[disk.key]
        has_state = disk.snapshot_file.durable_slot >= log.truncated_end and log.end_slot >= log.numbered_end
        return has_state and log.end_slot >= self._deleted_end

    def read_entries(self, core: Sequence[str]) -> None:
        """Check that each running replica of the core, which has caught up, can read every untrimmed entry."""
        group = self._invariants.group(LOG)
        for name in core:
            node = self._nodes[name]
            store = node.stores.get("log")
            if store is None or not node.is_up:
                continue
            first_revision = store.horizon(LOG).first_revision
            for slot, execution in enumerate(group.executions):
                if not execution.command_count or execution.first_revision < first_revision:
                    continue
                learned = store.learned_at_revision(LOG, execution.first_revision)
                if learned is None or learned.slot != slot or not group.has_value(slot, learned.value):
                    self._invariants.fail(DURABILITY, f"{name} cannot read revision {execution.first_revision}")
