"""Drop the votes of an acceptor that has no replica on its node, as far as the leader has truncated its own log.

The leader truncates a slot only when it and as many other nodes as may lose their disks have a synced snapshot of it
(paxos/replica/truncation.py). Other nodes' reports do not count: two temporary learners may each have truncated based
on the other's report. docs/internals/protocol.md#snapshots-and-truncation has the argument.
"""

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Effects, sending
from redpaxos.paxos.messages.replicas import NoReplica, SnapshotSaved
from redpaxos.paxos.releases import STANDALONE_TRUNCATION_RELEASE


class StandaloneAcceptor:
    """Truncates the votes of the log's acceptor on a node that only accepts."""

    handles = (SnapshotSaved,)

    def __init__(self, context: NodeContext, acceptor: Acceptor) -> None:
        self._releases = context.releases
        self._members = context.quorum.members
        self._acceptor = acceptor

    def handle(self, source: str, message: SnapshotSaved) -> Effects:
        """Truncate as far as the promised ballot's owner has. Notify members that they need not wait for this node."""
        # An older learner would ask only this node for the truncated slots.
        if self._releases.cluster < STANDALONE_TRUNCATION_RELEASE:
            return NOTHING
        answer = sending(source, NoReplica()) if source in self._members else NOTHING
        if source != self._acceptor.promised.node:
            return answer
        return answer + self._acceptor.votes.truncate(message.truncated_end)
