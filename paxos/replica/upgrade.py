"""Turn the cluster to the next release, by a decision in its log, once every node has that release.

Each message of a node says which release it offers. When all members offer the next one, the leader asks every node for a report, because
nodes that are no members are mostly silent. If all members answer, and no node offers less, the leader proposes `Upgrade`. From that action
on, replicas execute commands as the new release does. A node of an older release cannot decode it, and so never executes a later slot.
"""

from typing import assert_never, get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, NOTHING, Effects, sending, sending_local
from redpaxos.paxos.messages.local import HEARTBEAT, Deposed, Elected, Expired, Piggyback, Propose, Upgraded
from redpaxos.paxos.messages.wire import AskReport, FindLeader
from redpaxos.paxos.values import Upgrade

UpgradeMessage = Elected | Deposed | Expired | FindLeader | Upgraded

# The leader waits for so many heartbeats for the reports, and asks again after the second number.
_ANSWER_HEARTBEATS = 3
_ROUND_HEARTBEATS = 20


class ClusterUpgrade:
    """Proposes the upgrade while this node leads, and records it when it is executed."""

    handles = get_args(UpgradeMessage)

    def __init__(self, context: NodeContext) -> None:
        self._releases = context.releases
        self._members = context.quorum.members
        self._own_offer = context.settings.highest_release
        # Heartbeats since the leader asked for reports; 0 if it has not.
        self._heartbeat_count = 0
        # In a new cluster the upgrade takes no slot of its own, unless a client waits for it.
        self._may_wait = False
        # Whether the proposer has the upgrade, to go along with the next batch.
        self._is_piggybacked = False

    def handle(self, source: str, message: UpgradeMessage) -> Effects:
        """Look at the offers with each heartbeat of this node, or record the upgrade."""
        match message:
            case Expired():
                return self._heartbeat() if message.timer == HEARTBEAT and self._releases.cluster < self._own_offer else NOTHING
            case FindLeader():
                if message.needed_release <= self._releases.cluster:
                    return NOTHING
                was_piggybacked, self._may_wait, self._is_piggybacked = self._is_piggybacked, False, False
                return self._propose() if was_piggybacked else NOTHING
            case Elected() | Deposed():
                self._may_wait = isinstance(message, Elected) and message.free_slot == 0
                self._heartbeat_count, self._is_piggybacked = 0, False
                return NOTHING
            case Upgraded():
                self._heartbeat_count, self._is_piggybacked = 0, False
                return Effects(persist=self._releases.turn_to(message.release))
            case _:
                assert_never(message)

    def _heartbeat(self) -> Effects:
        offered, present = self._releases.offered, self._releases.cluster
        members_offer = all(offered.get(member, 0) > present for member in self._members)
        if self._is_piggybacked or not (members_offer or self._heartbeat_count):
            return NOTHING
        count, self._heartbeat_count = self._heartbeat_count, (self._heartbeat_count + 1) % _ROUND_HEARTBEATS
        if count == 0:
            # Only what nodes say from now on counts: one may have been set back, or be gone.
            offered.clear()
            return sending(EVERYONE, AskReport())
        return self._propose() if count == _ANSWER_HEARTBEATS and members_offer and min(offered.values()) > present else NOTHING

    def _propose(self) -> Effects:
        upgrade, self._is_piggybacked = Upgrade(self._releases.cluster + 1), self._may_wait
        return sending_local(Piggyback(upgrade) if self._may_wait else Propose((upgrade,)))
