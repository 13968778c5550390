"""Tells the leader that clients read at this node, so that it sends its decisions promptly (paxos/consensus/decision_broadcaster.py).

The node sends a `ReadIndex`, which leaders of all releases understand. An older leader replies, and the node ignores the reply. If the
message is lost, the leader sends its decisions with the next heartbeat.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Effects, sending
from redpaxos.paxos.messages.local import Following
from redpaxos.paxos.messages.log import ReadSlots
from redpaxos.paxos.messages.reads import Read, ReadIndex
from redpaxos.paxos.messages.wire import ReadLog

DEMAND = ReadIndex(0)
"""No read has this number."""
_REPEAT_MILLISECONDS = 1000


class Demand:
    """Reports the clients that read at one node, once a second."""

    handles = (Read, ReadLog, ReadSlots, Following)

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        # Empty if this node leads, or knows no leader.
        self._leader = ""
        self._next_report_at = 0

    def handle(self, source: str, message: Read | ReadLog | ReadSlots | Following) -> Effects:
        """Report a reader, unless the leader knows of one."""
        if isinstance(message, Following):
            self._leader, self._next_report_at = "" if message.leader == self._node else message.leader, 0
            return NOTHING
        if isinstance(message, Read) and message.linearizable and not message.waits:
            # The query handler asks the leader for this one, which counts as a report.
            return NOTHING
        if not self._leader or self._time.milliseconds < self._next_report_at:
            return NOTHING
        self._next_report_at = self._time.milliseconds + _REPEAT_MILLISECONDS
        return sending(self._leader, DEMAND)
