"""Truncation: deletes slots that only changed state machines, so that the log does not grow without bound.

A slot that produced entries is kept, because users read the proposed values. Any other slot is deleted once its effects
are in this node's snapshot, and in snapshots on one disk more than the cluster may lose (copies.py). Some of the log
before the snapshot is retained for nodes that were briefly offline; a node that was offline for longer copies a
snapshot (replica/execution/snapshot_transfer.py). The acceptor on the same node deletes its votes for these slots, and
an acceptor without a replica follows the leader. Chandra, Griesemer, Redstone, "Paxos Made Live" (2007), section 5.5.
docs/internals/protocol.md#snapshots-and-truncation explains why nothing is lost.

A replica may have truncated further than the present copies justify, for example because it started from another
replica's snapshot. So each report counts the copies again, and lets acceptors delete only what those copies hold.

A non-member's report expires, so a non-member repeats its report while the log grows.

While disk space is short (protocol/room.py), no log is retained before the snapshot. In a full cluster the log hardly
grows, so each replica saves its snapshot early, and the acceptors can delete nearly all their votes.

Before release 5, the log carried the calls of a replicated class (*old calls*). Another version of the class would
compute different results for them. The slots with those calls are therefore deleted right after the class is converted,
even in an idle cluster. Each node saves a snapshot, and repeats its report until it is allowed to truncate. A new
member then copies the state and runs no old calls.

The slots before a compaction (compaction.py) are deleted in the same way, because executing them would load the deleted
state back into memory. Both kinds of slot are *obsolete*. So are the slots that a repair has truncated ahead of this
role, once an acceptor has a damaged vote that it can only delete (replica/scrub/repair.py), and the slots that a
wipe covers (wiper.py).
"""

from typing import get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.disks import Disk
from redpaxos.protocol.effects import EVERYONE, NOTHING, Effects, Send, StartTimer, sending
from redpaxos.protocol.hooks import Observing
from redpaxos.protocol.messages.local import Begin, Executed, Expired, Wipe
from redpaxos.protocol.messages.replicas import NoReplica, SnapshotSaved
from redpaxos.protocol.messages.wire import AskChosen, Heartbeat
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Truncated
from redpaxos.replica.execution.copies import Copies
from redpaxos.replica.execution.replica import Replica

TruncationMessage = Begin | Executed | SnapshotSaved | NoReplica | AskChosen | Expired | Wipe | Heartbeat

OBSOLETE = "truncate obsolete slots"
REPORT = "repeat the snapshot's report"
REPORT_AGAIN = Effects(timers=(StartTimer(REPORT, 0.0),))
# The retry delay doubles, because too few nodes may be up for a long time.
_FIRST_PAUSE_SECONDS = 0.1
_LONGEST_PAUSE_SECONDS = 10.0

# The minimum interval between the reports that a non-member or a wipe repeats.
_REPEAT_MILLISECONDS = 1000

_MAX_POSITIONS = 4
"""At most this many positions are truncated in one step, which limits the size of each deletion in the store."""


class Truncation(Observing):
    """Truncates the log of one node."""

    handles = get_args(TruncationMessage)
    observes = Executed
    is_idle = True

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._node = context.node
        self._time = context.time
        self._group = replica.group
        self._replica = replica
        self._snapshots = replica.snapshots
        # The delay of the timer for obsolete slots; 0 while the timer is not running.
        self._pause_seconds = 0.0
        self._members = context.quorum.members
        self._copy_count = context.quorum.copy_count
        self._copies = Copies(context)
        self._is_in_memory = context.is_in_memory
        self._disk = context.disk
        self._room = context.room
        self._kept_bytes = context.settings.kept_log_bytes
        # The replica's last position when truncation was last considered.
        self._last_position = replica.snapshots.log_positions[-1]
        self._store_reader = store_reader
        self._truncated_slot = store_reader.truncated(replica.group)
        # A repair has truncated the store below this slot, or a wipe has asked for that.
        self._declared_end = 0
        # The furthest truncation that any replica has reported.
        self._reported_end = 0
        # The last report that this node sent. If it is lost, the next one supersedes it.
        self._last_sent: SnapshotSaved | None = None
        self._sent_at_milliseconds = context.time.milliseconds
        # Whether this role may skip slots (paxos/role_group.py). This is False after a step that truncated
        # _MAX_POSITIONS, because more may remain, and one step for many slots would fall behind.
        self.is_idle = True

    @property
    def _obsolete_end(self) -> int:
        """The slot below which all slots are obsolete."""
        executor = self._replica.executor
        return max(executor.conversions.old_calls_end, executor.compacted_end, self._declared_end)

    def handle(self, source: str, message: TruncationMessage) -> Effects:
        """Record the snapshots of other nodes, and truncate the log when the replica reaches a truncation point."""
        if isinstance(message, SnapshotSaved):
            return self._record_report(source, message)
        if isinstance(message, Wipe):
            return self._truncate_for(message)
        if isinstance(message, Heartbeat):
            return self._make_room() if self._room.is_tight else NOTHING
        if isinstance(message, NoReplica):
            self._copies.note_no_replica(source, message)
            return NOTHING
        if isinstance(message, AskChosen):
            # The requester must know that it is not a complete copy until it has these slots (completeness.py).
            return sending(source, self._report()) if message.first_slot < self._truncated_slot else NOTHING
        if isinstance(message, Expired):
            if message.timer == REPORT:
                return self._report_for_repair()
            return self._truncate_obsolete() if message.timer == OBSOLETE else NOTHING
        effects = NOTHING
        # The timer must run as long as obsolete slots remain.
        if self._obsolete_end > self._truncated_slot and not self._pause_seconds:
            effects = self._try_after(_FIRST_PAUSE_SECONDS)
        # The node has started, or a slot was executed. Truncation is considered only once for each new position.
        if self._snapshots.log_positions[-1] == self._last_position:
            return effects + self._repeat_report() if self._is_repeat_due() else effects
        self._last_position = self._snapshots.log_positions[-1]
        return effects + self._truncate()

    def _make_room(self) -> Effects:
        """Truncate without waiting for the next position. If no entries arrive, do not wait for a snapshot either."""
        is_worth_saving = self._snapshots.saved_slot < self._snapshots.log_positions[-1].slot
        saving = self._replica.begin_saving() if self._room.is_cluster_full and is_worth_saving else NOTHING
        return saving + self._truncate()

    def _is_repeat_due(self) -> bool:
        """Return whether this node is a non-member that has not reported its snapshot recently."""
        if self._node in self._members or not self._snapshots.durable_slot:
            return False
        return self._time.milliseconds >= self._sent_at_milliseconds + _REPEAT_MILLISECONDS

    def _repeat_report(self) -> Effects:
        """Truncate if possible, and report the snapshot even if nothing has changed."""
        self._last_sent = None
        return self._truncate()

    def _report_for_repair(self) -> Effects:
        """Repeat the report for an acceptor with a damaged vote, and catch up with any further truncation."""
        # After an interrupted wipe, the others may have deleted every copy of a row that this node still keeps.
        others_end = min(self._reported_end, self._replica.next_slot - 1)
        end_slot = max(self._store_reader.truncated(self._group), others_end)
        if end_slot <= self._truncated_slot:
            return self._repeat_report()
        return self._declare_obsolete(end_slot)

    def _truncate_for(self, wipe: Wipe) -> Effects:
        """Truncate the slots of a wipe. After that, keep reporting, because an acceptor may still have their votes."""
        # A store cannot repair a last row that is truncated, so a later slot must exist.
        if wipe.end_slot >= self._replica.next_slot:
            return NOTHING
        has_reported = self._time.milliseconds < self._sent_at_milliseconds + _REPEAT_MILLISECONDS
        if has_reported and wipe.end_slot <= self._truncated_slot:
            return NOTHING
        return self._declare_obsolete(wipe.end_slot)

    def _declare_obsolete(self, end_slot: int) -> Effects:
        self._declared_end = max(self._declared_end, end_slot)
        self._pause_seconds = _FIRST_PAUSE_SECONDS
        return self._truncate_obsolete()

    def _record_report(self, source: str, message: SnapshotSaved) -> Effects:
        """Record another node's snapshot.

        If that node still has obsolete slots and this node has stopped reporting, reply with this node's report.
        """
        self._copies.note_snapshot(source, message)
        self._reported_end = max(self._reported_end, message.log_start)
        effects = NOTHING
        is_other_non_member = source != self._node and source not in self._members
        if is_other_non_member and self._copies.counts_non_members(self._copy_count):
            # Truncate now, because the report may have expired by the next position.
            effects = self._truncate()
        # The sender still has obsolete slots, and is waiting for snapshot reports. This node has truncated those slots,
        # so its timer has stopped and it would not report again.
        is_awaited = message.log_start < self._obsolete_end <= self._truncated_slot
        return effects + sending(source, self._report()) if is_awaited else effects

    def _truncate_obsolete(self) -> Effects:
        """Save a snapshot that covers the obsolete slots, and truncate them once enough nodes have such a snapshot."""
        end_slot = self._obsolete_end
        saving = self._replica.begin_saving() if self._snapshots.saved_slot < end_slot else NOTHING
        truncated_slot = self._truncated_slot
        # The last report may have been lost.
        effects = saving + self._repeat_report()
        # A cluster with too few replicas never truncates. So after a compaction, a node that has saved its snapshot
        # stops reporting when it reaches the longest delay, until the next slot.
        may_stop_reporting = self._snapshots.saved_slot >= end_slot and self._pause_seconds == _LONGEST_PAUSE_SECONDS
        has_old_calls = self._truncated_slot < self._replica.executor.conversions.old_calls_end
        if self._truncated_slot >= end_slot or (may_stop_reporting and not has_old_calls):
            self._pause_seconds = 0.0
            return effects
        has_advanced = self._truncated_slot > truncated_slot
        pause_seconds = _FIRST_PAUSE_SECONDS if has_advanced else 2 * self._pause_seconds
        return effects + self._try_after(min(pause_seconds, _LONGEST_PAUSE_SECONDS))

    def _try_after(self, pause_seconds: float) -> Effects:
        self._pause_seconds = pause_seconds
        return Effects(timers=(StartTimer(OBSOLETE, pause_seconds),))

    def _shared_slot(self) -> int:
        """Return the slot up to which there are enough copies."""
        own_slot = self._snapshots.durable_slot
        if self._copies.is_volatile:
            return self._copies.end_anywhere(own_slot, self._copy_count)
        return self._copies.end_on_disks(own_slot, self._copy_count, self._copies.cluster_disk)

    def _report(self) -> SnapshotSaved:
        """Return the report of this node's snapshot, and of the slots whose votes may be deleted."""
        own_slot = self._snapshots.durable_slot
        # A member that this node has not heard from may be on another disk, so each acceptor compares its own.
        cluster_disk = self._copies.cluster_disk
        saved_slot, memory_slot = (0, own_slot) if self._is_in_memory else (own_slot, None)
        return SnapshotSaved(
            saved_slot,
            self._deletable_end(None),
            self._truncated_slot,
            memory_slot,
            self._disk,
            cluster_disk,
            self._deletable_end(cluster_disk) if cluster_disk else 0,
        )

    def _deletable_end(self, cluster_disk: Disk | None) -> int:
        """Return the slot below which votes may be deleted, if each replica on `cluster_disk` counts as a copy."""
        copied_end = self._copies.end_on_disks(self._snapshots.durable_slot, self._copy_count, cluster_disk)
        return min(self._truncated_slot, copied_end)

    def _truncate(self) -> Effects:
        """Truncate the log as far as possible, and report this node's snapshot to the other nodes."""
        shared = self._shared_slot()
        limit_slot = min(self._snapshots.durable_slot, shared)
        # A node that missed less than a snapshot's size catches up faster from the log.
        kept_bytes = 0 if self._room.is_tight else max(self._kept_bytes, self._snapshots.saved_bytes)
        limit_bytes = self._snapshots.executed_bytes - kept_bytes
        obsolete_end = self._obsolete_end
        slot = self._truncated_slot
        log_positions = self._snapshots.log_positions
        position_count = len(log_positions)
        # Keep the last position, because the distance to the next one is measured from it.
        for position in log_positions[:-1][:_MAX_POSITIONS]:
            # A position is due if enough of the log would be kept after it, or if it lies among the obsolete slots.
            is_due = position.executed_bytes <= limit_bytes or position.slot <= obsolete_end
            if position.slot <= limit_slot and is_due:
                slot = max(slot, position.slot)
                log_positions.remove(position)
        self.is_idle = position_count - len(log_positions) < _MAX_POSITIONS
        # Truncate obsolete slots without waiting for a later position, unless this step has reached its limit.
        if self.is_idle and obsolete_end <= limit_slot:
            slot = max(slot, obsolete_end)
        is_shorter = slot > self._truncated_slot
        self._truncated_slot = slot
        former = self._last_sent
        self._last_sent = self._report()
        # Neither the snapshot nor the truncation has advanced, so there is nothing to write or report.
        if former == self._last_sent or not (self._snapshots.durable_slot or slot):
            return NOTHING
        self._sent_at_milliseconds = self._time.milliseconds
        return Effects(
            persist=(Truncated(self._group, slot),) if is_shorter else (),
            send=(Send(EVERYONE, self._last_sent),),
        )
