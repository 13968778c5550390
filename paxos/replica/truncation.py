"""Truncation: deletes slots that only changed state machines, so that the log does not grow without bound.

A slot that produced entries is kept, because users read the proposed values. Any other slot is deleted once enough
nodes have its effects in a snapshot on disk: this node, and one other node for each disk loss that the cluster
tolerates. Some of the log before the snapshot is retained for nodes that were briefly offline; a node that was offline
for longer copies a snapshot (paxos/replica/snapshot_transfer.py). The acceptor on the same node deletes its votes for
these slots, and an acceptor without a replica follows the leader. Chandra, Griesemer, Redstone, "Paxos Made Live"
(2007), section 5.5. docs/internals/protocol.md#snapshots-and-truncation explains why nothing is lost.

A non-member can leave permanently at any time. So its snapshot counts towards that number only for a short time after
each report, if at all. A non-member therefore repeats its report while the log grows.

Before release 5, the log carried the calls of a replicated class (*old calls*). Another version of the class would
compute different results for them. The slots with those calls are therefore deleted right after the class is converted,
even in an idle cluster. Each node saves a snapshot, and repeats its report until it is allowed to truncate. A new
member then copies the state and runs no old calls.

The slots before a compaction (compaction.py) are deleted in the same way, because executing them would load the deleted
state back into memory. Both kinds of slot are *obsolete*.
"""

from typing import get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, NOTHING, Effects, Send, StartTimer, sending
from redpaxos.paxos.hooks import Observing
from redpaxos.paxos.messages.local import Begin, Executed, Expired
from redpaxos.paxos.messages.replicas import NoReplica, SnapshotSaved
from redpaxos.paxos.releases import STANDALONE_TRUNCATION_RELEASE
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import Truncated

TruncationMessage = Begin | Executed | SnapshotSaved | NoReplica | Expired

OBSOLETE = "truncate obsolete slots"
# The retry delay doubles, because too few nodes may be up for a long time.
_FIRST_PAUSE_SECONDS = 0.1
_LONGEST_PAUSE_SECONDS = 10.0

# The minimum interval between a non-member's repeated reports, and how long such a report is valid.
_REPEAT_MILLISECONDS = 1000
_FRESH_MILLISECONDS = 3000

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
        quorum = context.quorum
        self._members = quorum.members
        # The members that have reported that they have no replica.
        self._without_replica: set[str] = set()
        # The number of other nodes that must have a snapshot of a slot before it is deleted: as many as may be lost
        # while the larger kind of quorum remains, and at least one.
        self._needed_snapshots = max(1, len(quorum.members) - max(quorum.prepare_count, quorum.accept_count))
        self._kept_bytes = context.settings.kept_log_bytes
        # The replica's last position when truncation was last considered.
        self._last_position = replica.snapshots.log_positions[-1]
        self._truncated_slot = store_reader.truncated(replica.group)
        # The last report that this node sent. If it is lost, the next one supersedes it.
        self._last_sent = SnapshotSaved(0, 0)
        self._sent_at_milliseconds = context.time.milliseconds
        # The slot of the snapshot that each other node has on disk.
        self._saved_slots: dict[str, int] = {}
        # The time of each non-member's last report.
        self._reported_at_milliseconds: dict[str, int] = {}
        # Whether this role may skip slots (paxos/role_group.py). This is False after a step that truncated
        # _MAX_POSITIONS, because more may remain, and one step for many slots would fall behind.
        self.is_idle = True

    @property
    def _obsolete_end(self) -> int:
        """The slot below which all slots are obsolete."""
        return max(self._replica.executor.conversions.old_calls_end, self._replica.executor.compacted_end)

    def handle(self, source: str, message: TruncationMessage) -> Effects:
        """Record the snapshots of other nodes, and truncate the log when the replica reaches a truncation point."""
        if isinstance(message, SnapshotSaved):
            return self._record_report(source, message)
        if isinstance(message, NoReplica):
            self._without_replica.add(source)
            return NOTHING
        if isinstance(message, Expired):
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

    def _is_repeat_due(self) -> bool:
        """Return whether this node is a non-member that has not reported its snapshot recently."""
        if self._node in self._members or not self._snapshots.durable_slot:
            return False
        return self._time.milliseconds >= self._sent_at_milliseconds + _REPEAT_MILLISECONDS

    def _repeat_report(self) -> Effects:
        """Truncate if possible, and report the snapshot even if nothing has changed."""
        self._last_sent = SnapshotSaved(0, 0)
        return self._truncate()

    def _record_report(self, source: str, message: SnapshotSaved) -> Effects:
        """Record another node's snapshot.

        If that node still has obsolete slots and this node has stopped reporting, reply with this node's report.
        """
        self._without_replica.discard(source)
        effects = NOTHING
        if source != self._node:
            self._saved_slots[source] = message.saved_slot
            if source not in self._members:
                self._reported_at_milliseconds[source] = self._time.milliseconds
                # Truncate now, because the report may have expired by the next position.
                effects = self._truncate() if self._counts_all() else NOTHING
        # The sender still has obsolete slots, and is waiting for snapshot reports. This node has truncated those slots,
        # so its timer has stopped and it would not report again.
        is_awaited = message.truncated_end < self._obsolete_end <= self._truncated_slot
        if not is_awaited:
            return effects
        return effects + sending(source, SnapshotSaved(self._snapshots.durable_slot, self._truncated_slot))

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
        """Return the slot up to which enough other nodes have a snapshot."""
        # A single-member cluster cannot survive a lost disk anyway, so the node relies on its own snapshot.
        if len(self._members) == 1 and self._replica.executor.release >= STANDALONE_TRUNCATION_RELEASE:
            return self._snapshots.durable_slot
        self._forget_old_reports()
        counts_all = self._counts_all()
        saved = sorted(slot for node, slot in self._saved_slots.items() if counts_all or node in self._members)
        return saved[-self._needed_snapshots] if len(saved) >= self._needed_snapshots else 0

    def _counts_all(self) -> bool:
        """Return whether the snapshots of non-members count."""
        # Non-members may leave at any time, so a member relies only on members if enough of them have a replica.
        replica_count = len(self._members - self._without_replica)
        lacks_replicas = bool(self._without_replica) and replica_count <= self._needed_snapshots
        return self._node not in self._members or lacks_replicas

    def _forget_old_reports(self) -> None:
        """Discard the expired reports of non-members, because those nodes may have left."""
        for node, reported_at in list(self._reported_at_milliseconds.items()):
            if self._time.milliseconds > reported_at + _FRESH_MILLISECONDS:
                del self._reported_at_milliseconds[node]
                del self._saved_slots[node]

    def _truncate(self) -> Effects:
        """Truncate the log as far as possible, and report this node's snapshot to the other nodes."""
        shared = self._shared_slot()
        limit_slot = min(self._snapshots.durable_slot, shared)
        # A node that missed less than a snapshot's size catches up faster from the log.
        limit_bytes = self._snapshots.executed_bytes - max(self._kept_bytes, self._snapshots.saved_bytes)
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
        self._last_sent = SnapshotSaved(self._snapshots.durable_slot, slot)
        # Neither the snapshot nor the truncation has advanced, so there is nothing to write or report.
        if former == self._last_sent:
            return NOTHING
        self._sent_at_milliseconds = self._time.milliseconds
        return Effects(
            persist=(Truncated(self._group, slot),) if is_shorter else (),
            send=(Send(EVERYONE, self._last_sent),),
        )
