"""Turn the cluster to a later release, by a decision in its log, once every node has that release.

Each message of a node says which release it offers. When all members offer a later one, the leader asks every node for a report, because
nodes that are no members are mostly silent. If all members answer, the leader proposes `Upgrade` to the lowest offer. From that action
on, replicas execute commands as the new release does. A node of an older release cannot decode it, and so never executes a later slot.

A member that is about to be removed or replaced need not answer: that change may need the later release, and the member may be lost.

A cluster that runs as ID_RELEASE needs an id. The leader draws one, and has it decided in a group of its own. That decision names a
release, and so turns a cluster whose log is empty: programs may expect their first value in slot 0. A cluster that has an id and an empty
log turns after its first write, or when a client needs the release.

The first leader of a new cluster lets commands wait for the id, so that none runs as release 1. It draws as soon as all members offer
ID_RELEASE, and names the lowest offer. After an election time-out, as many members as may begin a cluster are enough. A node older than
ID_RELEASE that it hears ends that.
"""

from collections.abc import Callable
from typing import assert_never, get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.paxos.messages.local import HEARTBEAT, Begin, Deposed, Elected, Expired, IdDrawn, Propose, Upgraded
from redpaxos.paxos.messages.wire import AskReport, FindLeader
from redpaxos.paxos.storage.cluster_id import FOUNDER, ID_RELEASE, draw_cluster_id
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import PeerStore
from redpaxos.paxos.values import Upgrade

UpgradeMessage = Begin | Elected | Deposed | Expired | FindLeader | Upgraded

FOUND = "found"
# A founder looks at the offers and for the id after pauses that double, from the first to the longest.
_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 0.001, 0.01
_LONGEST_SILENCE_SECONDS = 1.0

# The leader waits for so many heartbeats for the reports, and asks again after the second number.
_ANSWER_HEARTBEATS = 3
_ROUND_HEARTBEATS = 20
# A client that wants members to leave has given up after this time.
_LEAVING_MILLISECONDS = 5000


class ClusterUpgrade:
    """Proposes the upgrade while this node leads, and records it when it is executed."""

    handles = get_args(UpgradeMessage)

    def __init__(self, context: NodeContext, next_slot: Callable[[], int], store_reader: StoreReader) -> None:
        self._cluster_id = context.cluster_id
        self._identity = store_reader.identity
        # Whether the store is new, or was made by a node of this release. Any other may belong to an older cluster with an empty log.
        self._is_new_store = self._identity.boot_count == 1 and context.settings.highest_release >= ID_RELEASE
        self._may_found = self._is_new_store or FOUNDER in store_reader.peer_stores()
        self._pause_seconds = _FIRST_PAUSE_SECONDS
        self._has_drawn = False
        self._quorum = context.quorum
        # How long a founder waits for silent members, and when that ends, in milliseconds.
        self._silence_milliseconds = round(
            1000 * min(context.settings.election_timeout_seconds, _LONGEST_SILENCE_SECONDS)
        )
        self._silence_end = 0
        self._releases = context.releases
        self._members = context.quorum.members
        self._own_offer = context.settings.highest_release
        # Programs may expect their first value in slot 0. So an empty log gets an Upgrade only if a client waits for that.
        self._next_slot = next_slot
        self._is_awaited = False
        # Members that need not answer, until the end of the next round of questions, or until that time.
        self._leaving: frozenset[str] = frozenset()
        self._leaving_until = 0
        self._time = context.time
        # Heartbeats since the leader asked for reports; 0 if it has not.
        self._heartbeat_count = 0

    def handle(self, source: str, message: UpgradeMessage) -> Effects:
        """Look at the offers with each heartbeat of this node, or record the upgrade."""
        match message:
            case Expired() if message.timer != HEARTBEAT:
                return self._found() if message.timer == FOUND and self._cluster_id.is_awaited else NOTHING
            case Expired():
                return self._draw_if_due() + (
                    self._heartbeat() if self._releases.cluster < self._own_offer else NOTHING
                )
            case FindLeader():
                self._is_awaited |= message.needed_release > self._releases.cluster
                if message.leaving:
                    self._leaving = self._members.intersection(message.leaving)
                    self._leaving_until = self._time.milliseconds + _LEAVING_MILLISECONDS
                return NOTHING
            case Begin():
                return Effects(persist=(PeerStore(FOUNDER, ""),)) if self._is_new_store else NOTHING
            case Elected():
                return self._elected(message)
            case Deposed():
                self._cluster_id.is_awaited = False
                return NOTHING
            case Upgraded():
                self._heartbeat_count, self._releases.executed = 0, message.release
                return Effects(persist=self._releases.turn_to(message.release))
            case _:
                assert_never(message)

    def _draw_if_due(self) -> Effects:
        present = self._releases.cluster
        return self._draw(present) if not self._cluster_id.known and present >= ID_RELEASE else NOTHING

    def _elected(self, message: Elected) -> Effects:
        """Found the cluster if this node is elected by the first members, and has an empty log that no older release has made."""
        self._heartbeat_count = 0
        is_first = message.free_slot == 0 and self._may_found and self._quorum.number == 0
        if not is_first or not self._releases.offered:
            return self._draw_if_due()
        self._silence_end = self._time.milliseconds + self._silence_milliseconds
        effects = self._found()
        return (
            effects + sending(EVERYONE, AskReport()) if self._cluster_id.is_awaited and not self._has_drawn else effects
        )

    def _found(self) -> Effects:
        """Draw the id if it is time. Look again soon, unless the cluster has an id, or cannot get one now."""
        heard, is_late = (
            self._members.intersection(self._releases.offered),
            self._time.milliseconds >= self._silence_end,
        )
        is_enough = heard == self._members or (is_late and len(heard) > self._quorum.admit_count)
        may_draw = self._lowest_offer() >= ID_RELEASE and (is_enough or not is_late)
        self._cluster_id.is_awaited = not self._cluster_id.expected and (may_draw or self._has_drawn)
        if not self._cluster_id.is_awaited:
            return NOTHING
        pause, self._pause_seconds = self._pause_seconds, min(2 * self._pause_seconds, _LONGEST_PAUSE_SECONDS)
        return Effects(timers=(StartTimer(FOUND, pause),)) + (
            self._draw(self._lowest_offer()) if is_enough else NOTHING
        )

    def _draw(self, release: int) -> Effects:
        """Draw an id, once: the proposer of its decree goes on until one is decided."""
        if self._has_drawn or self._cluster_id.given:
            return NOTHING
        self._has_drawn = True
        return sending_local(IdDrawn(draw_cluster_id(self._identity.store_id, self._identity.incarnation), release))

    def _lowest_offer(self) -> int:
        return min([self._own_offer, *self._releases.offered.values()])

    def _heartbeat(self) -> Effects:
        if self._time.milliseconds > self._leaving_until:
            self._leaving = frozenset()
        offered, present = self._releases.offered, self._releases.cluster
        members_offer = all(offered.get(member, 0) > present for member in self._members - self._leaving)
        needs_slot = self._is_awaited or self._next_slot() > 0
        may_draw = present < ID_RELEASE <= min([self._own_offer, *(offered.get(member, 0) for member in self._members)])
        is_deciding_id = self._has_drawn and not self._cluster_id.known
        if is_deciding_id or not (self._heartbeat_count or (members_offer and (needs_slot or may_draw))):
            return NOTHING
        count, self._heartbeat_count = self._heartbeat_count, (self._heartbeat_count + 1) % _ROUND_HEARTBEATS
        if count == 0:
            # Only what nodes say from now on counts: one may have been set back, or be gone.
            offered.clear()
            return sending(EVERYONE, AskReport())
        if count != _ANSWER_HEARTBEATS:
            return NOTHING
        self._leaving, lowest = frozenset(), self._lowest_offer()
        if not members_offer or lowest <= present:
            return NOTHING
        if present < ID_RELEASE <= lowest and self._next_slot() == 0:
            return self._draw(lowest)
        return sending_local(Propose((Upgrade(lowest),))) if needs_slot else NOTHING
