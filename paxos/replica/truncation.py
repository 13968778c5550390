"""Truncation: deletes slots that only changed state machines, so that the log does not grow for ever.

A slot that gave entries stays, since users read the values that were proposed. Any other slot is deleted once enough
nodes have its effects in a snapshot on disk: this one, and as many others as may lose their disks. Some of the log is
kept behind the snapshot, for nodes that were away for a moment; a node that was away for longer copies a snapshot
(paxos/replica/snapshot_transfer.py). The acceptor on the same node deletes its votes for these slots. Chandra,
Griesemer, Redstone, "Paxos Made Live" (2007), section 5.5. docs/design.md#snapshots-and-truncation says why nothing is
lost.

A *position* is a slot at which the log may be cut. The replica notes one at regular distances in bytes (snapshots.py).
"""

from typing import get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, NOTHING, Effects, Send
from redpaxos.paxos.messages.local import Executed
from redpaxos.paxos.messages.replicas import SnapshotSaved
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import Truncated

TruncationMessage = Executed | SnapshotSaved

_MAX_POSITIONS = 4
"""At most this many positions are truncated at a time, so that the store need not delete too much at once."""


class Truncation:
    """Truncates the log of one node."""

    handles = get_args(TruncationMessage)
    observes = Executed

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._node = context.node
        self._group = replica.group
        self._snapshots = replica.snapshots
        quorum = context.quorum
        # If this node is a member, only snapshots of members count: other nodes may leave at any time.
        self._members = quorum.members
        # The number of other nodes that must have a snapshot of a slot before it is deleted.
        self._needed_snapshots = max(1, len(quorum.members) - max(quorum.prepare_count, quorum.accept_count))
        self._kept_bytes = context.settings.kept_log_bytes
        # The replica's last position when truncation was last considered.
        self._last_position = replica.snapshots.log_positions[-1]
        self._truncated_slot = store_reader.truncated(replica.group)
        # What this node last told the others; a lost message is made up for by the next one.
        self._last_sent = SnapshotSaved(0, 0)
        # The slot of the snapshot that each other node has on disk.
        self._saved_slots: dict[str, int] = {}
        # Whether this role may miss slots (paxos/role_group.py). It may not after a step that truncated _MAX_POSITIONS,
        # because more may be left, and one step for many slots would not keep up.
        self.is_idle = True

    def handle(self, source: str, message: TruncationMessage) -> Effects:
        """Note the snapshots of other nodes, and truncate the log when the replica has a new position."""
        if isinstance(message, SnapshotSaved):
            # A member relies only on members, since other nodes may leave at any time.
            counts = source in self._members or self._node not in self._members
            if counts and source != self._node:
                self._saved_slots[source] = message.saved_slot
            return NOTHING
        # A slot was executed. Truncation is considered only once for each new position.
        if self._snapshots.log_positions[-1] == self._last_position:
            return NOTHING
        self._last_position = self._snapshots.log_positions[-1]
        return self._truncate()

    def _truncate(self) -> Effects:
        """Truncate the log as far as possible, and tell the other nodes about this node's snapshot."""
        saved = sorted(self._saved_slots.values(), reverse=True)
        # Enough other nodes have a snapshot of every slot below this one.
        shared = saved[self._needed_snapshots - 1] if len(saved) >= self._needed_snapshots else 0
        limit_slot = min(self._snapshots.durable_slot, shared)
        # A node that missed less than a snapshot's size catches up faster from the log.
        limit_bytes = self._snapshots.executed_bytes - max(self._kept_bytes, self._snapshots.saved_bytes)
        slot = self._truncated_slot
        log_positions = self._snapshots.log_positions
        position_count = len(log_positions)
        # The last position stays, since the distance to the next one is counted from there.
        for position in log_positions[:-1][:_MAX_POSITIONS]:
            if position.slot <= limit_slot and position.executed_bytes <= limit_bytes:
                slot = max(slot, position.slot)
                log_positions.remove(position)
        self.is_idle = position_count - len(log_positions) < _MAX_POSITIONS
        is_shorter = slot > self._truncated_slot
        self._truncated_slot = slot
        former = self._last_sent
        self._last_sent = SnapshotSaved(self._snapshots.durable_slot, slot)
        if former == self._last_sent:
            return NOTHING
        return Effects(
            persist=(Truncated(self._group, slot),) if is_shorter else (),
            send=(Send(EVERYONE, self._last_sent),),
        )
