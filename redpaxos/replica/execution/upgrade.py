"""Finalize the upgrade to a later release through the log, once every node supports that release.

Every message states which release its sender can run, the sender's *offer*. When all members offer a later release, the
leader requests a report from every node, because non-members rarely send messages. If all members respond, the leader
proposes an `Upgrade` to the lowest offer. From that action on, replicas execute commands with the new release's
semantics. A node of an older release cannot decode the action, so it never executes a later slot.

A node starts at OLDEST_RELEASE or later, whatever its log says. The log keeps the rules under which it was written,
until a leader has appended an `Upgrade` (paxos/consensus/upgrades.py).

A cluster needs an id. The leader generates a random id, and proposes it in a separate group. That decision includes a
release, so it finalizes an upgrade without using a slot. This matters while the log is empty, because programs may
expect their first value in slot 0. A cluster that has an id and an empty log upgrades after its first write, or when a
client needs the release.

The *bootstrap leader* is the first leader of a new cluster. It defers commands until the id is decided. It proposes the
id, with the lowest offer, as soon as all members have sent one. After an election timeout, a quorum is sufficient.

A cluster whose stores come from a release before ID_RELEASE has no id either, but it is not new. Its leader defers
nothing, and proposes an id with the current cluster version.
"""

from collections.abc import Callable
from typing import assert_never, get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import EVERYONE, NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Begin,
    BootstrapEnded,
    Deposed,
    Elected,
    Expired,
    IdDrawn,
    Propose,
    Upgraded,
)
from redpaxos.protocol.messages.wire import AskReport, FindLeader
from redpaxos.protocol.retry import backoff
from redpaxos.protocol.store.cluster_id import FOUNDER, draw_cluster_id
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import PeerStore
from redpaxos.protocol.values import Upgrade

UpgradeMessage = Begin | Elected | Deposed | Expired | FindLeader | Upgraded

FOUND = "found"
# The bootstrap leader polls for offers and for the id with exponential backoff between these delays.
_FIRST_PAUSE_SECONDS = 0.001
_LONGEST_PAUSE_SECONDS = 0.01
_LONGEST_WAIT_SECONDS = 1.0

# In each round, the leader waits this many heartbeats for the reports.
_RESPONSE_HEARTBEATS = 3
# A round lasts this many heartbeats, after which the leader may start another.
_ROUND_HEARTBEATS = 20


class ClusterUpgrade:
    """Proposes the upgrade while this node leads, and records the new release once the upgrade is executed."""

    handles = get_args(UpgradeMessage)

    def __init__(self, context: NodeContext, next_slot: Callable[[], int], store_reader: StoreReader) -> None:
        self._node = context.node
        self._cluster_id = context.cluster_id
        self._identity = store_reader.identity
        # Only a store created by ID_RELEASE or later may bootstrap a cluster. Any other store may belong to an older
        # cluster with an empty log.
        self._is_new_store = self._identity.boot_count == 1
        self._may_bootstrap = self._is_new_store or FOUNDER in store_reader.peer_stores()
        self._pause_seconds = _FIRST_PAUSE_SECONDS
        # Whether this node has generated an id for the cluster.
        self._has_generated_id = False
        self._quorum = context.quorum
        # How long the bootstrap leader waits for unresponsive members.
        wait_seconds = min(context.settings.election_timeout_seconds, _LONGEST_WAIT_SECONDS)
        self._wait_milliseconds = round(1000 * wait_seconds)
        # When that wait ends, in milliseconds.
        self._wait_end = 0
        self._releases = context.releases
        self._members = context.quorum.members
        self._own_offer = context.settings.max_cluster_version
        self._next_slot = next_slot
        # Whether a client needs a release that the cluster has not finalized.
        self._is_needed_by_client = False
        self._time = context.time
        # Heartbeats since the leader asked for reports; 0 if it has not.
        self._heartbeat_count = 0

    def handle(self, source: str, message: UpgradeMessage) -> Effects:
        """At each heartbeat, check which releases the nodes can run. After an upgrade, record the new release."""
        match message:
            case Expired():
                return self._expired(message.timer)
            case FindLeader():
                if message.needed_release > self._releases.cluster:
                    self._is_needed_by_client = True
                return NOTHING
            case Begin():
                # This record lets the store bootstrap a cluster even after a restart.
                return Effects(persist=(PeerStore(FOUNDER, ""),)) if self._is_new_store else NOTHING
            case Elected():
                return self._elected(message)
            case Deposed():
                # Only a leader defers commands until the id is decided.
                self._cluster_id.is_awaited = False
                return NOTHING
            case Upgraded():
                self._heartbeat_count = 0
                self._releases.executed = message.release
                return Effects(persist=self._releases.turn_to(message.release))
            case _:
                assert_never(message)

    def _expired(self, timer: str) -> Effects:
        """Continue the bootstrap. At each heartbeat, generate a missing id and advance any pending upgrade."""
        if timer == FOUND and self._cluster_id.is_awaited:
            return self._continue_bootstrap()
        if timer != HEARTBEAT:
            return NOTHING
        effects = self._generate_id_if_due()
        if self._releases.cluster < self._own_offer:
            effects += self._heartbeat()
        return effects

    # ---- the cluster's id --------------------------------------------------------------------------------------------

    def _generate_id_if_due(self) -> Effects:
        """Generate an id if the cluster has none, and no bootstrap is waiting for offers."""
        is_due = not self._cluster_id.known and not self._cluster_id.is_awaited
        return self._generate_id(self._releases.cluster) if is_due else NOTHING

    def _elected(self, message: Elected) -> Effects:
        """Start the bootstrap if the cluster is new. Otherwise, only generate its id if that is missing."""
        self._heartbeat_count = 0
        # Memberships are numbered from 0. A `free_slot` of 0 means that the election found no value in the log.
        has_first_members = self._quorum.number == 0
        is_new_cluster = message.free_slot == 0 and has_first_members and self._may_bootstrap
        # The bootstrap depends on the nodes' offers, so it cannot start before any has been received.
        if not is_new_cluster or not self._releases.offered:
            return self._generate_id_if_due()
        self._wait_end = self._time.milliseconds + self._wait_milliseconds
        effects = self._bootstrap()
        if self._cluster_id.is_awaited and not self._has_generated_id:
            # Some offers are still missing, and every report contains one.
            effects += sending(EVERYONE, AskReport())
        return effects

    def _bootstrap(self) -> Effects:
        """As the bootstrap leader, generate the id once enough offers have arrived.

        A timer repeats this step for as long as commands are waiting for the id.
        """
        self._cluster_id.is_awaited = self._can_expect_id()
        if not self._cluster_id.is_awaited:
            return NOTHING
        effects = Effects(timers=(StartTimer(FOUND, self._pause_seconds),))
        self._pause_seconds = backoff(self._pause_seconds, _LONGEST_PAUSE_SECONDS)
        if self._has_enough_offers():
            effects += self._generate_id(self._lowest_offer())
        return effects

    def _continue_bootstrap(self) -> Effects:
        """Repeat the bootstrap's step, and report when the wait for the id has ended."""
        effects = self._bootstrap()
        return effects if self._cluster_id.is_awaited else sending_local(BootstrapEnded())

    def _can_expect_id(self) -> bool:
        """Return whether this bootstrap may still produce an id, in which case commands should wait for it."""
        if self._cluster_id.expected:
            # The id is decided, or the operator has given one.
            return False
        if self._has_generated_id:
            # The decision is in flight, and will finalize the upgrade.
            return True
        # If too many members do not respond, commands proceed without an id.
        return self._has_enough_offers() or not self._is_wait_over()

    def _has_enough_offers(self) -> bool:
        """Return whether all members have sent offers or, after the timeout, a quorum of them."""
        responded = self._members.intersection(self._releases.offered)
        if responded == self._members:
            return True
        return self._is_wait_over() and self._quorum.prepared(responded)

    def _is_wait_over(self) -> bool:
        return self._time.milliseconds >= self._wait_end

    def _generate_id(self, release: int) -> Effects:
        """Generate an id at most once. The proposer of its decree retries until an id is decided."""
        # If the operator has configured an id, the node belongs to a cluster that already has that id.
        if self._has_generated_id or self._cluster_id.given:
            return NOTHING
        self._has_generated_id = True
        return sending_local(IdDrawn(draw_cluster_id(self._identity.store_id, self._identity.incarnation), release))

    def _lowest_offer(self) -> int:
        return min([self._own_offer, *self._releases.offered.values()])

    # ---- finalizing an upgrade ---------------------------------------------------------------------------------------

    def _heartbeat(self) -> Effects:
        """Advance the current round: request offers from all nodes, wait, and finalize if the offers allow it."""
        if self._has_generated_id and not self._cluster_id.known:
            # Deciding the id will finalize the upgrade.
            return NOTHING
        count = self._heartbeat_count
        if count == 0 and not self._is_worth_asking():
            return NOTHING
        self._heartbeat_count = (count + 1) % _ROUND_HEARTBEATS
        if count == 0:
            # Only new offers count, because a node may have been downgraded or removed.
            self._releases.offered.clear()
            return sending(EVERYONE, AskReport())
        return self._finalize_if_offered() if count == _RESPONSE_HEARTBEATS else NOTHING

    def _is_worth_asking(self) -> bool:
        """Return whether a round could finalize an upgrade, assuming that the members repeat their last offers."""
        return self._members_offer_more() and self._may_take_slot()

    def _finalize_if_offered(self) -> Effects:
        """Finalize the upgrade to the lowest offer, if every member has responded and no node is too old."""
        # Non-members count here too, because they also have to decode the log.
        lowest = self._lowest_offer()
        if not self._members_offer_more() or lowest <= self._releases.cluster:
            return NOTHING
        return sending_local(Propose((Upgrade(lowest, 0),)))

    def _members_offer_more(self) -> bool:
        """Return whether every member offers a later release than the cluster's current one."""
        return all(self._releases.offered.get(member, 0) > self._releases.cluster for member in self._members)

    def _may_take_slot(self) -> bool:
        """Return whether `Upgrade` may take the next slot.

        Programs may expect their first value in slot 0, so that slot is taken only if a client needs the release.
        """
        return self._is_needed_by_client or self._next_slot() > 0
