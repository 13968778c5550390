"""The election responder: the acceptor's side of an election.

It responds to the leader's heartbeats. It reports to a candidate whether it sees a live leader, and which ballot is
promised. It tracks leaders only in memory, so after a restart it sees none until a heartbeat arrives.
"""

from typing import assert_never, get_args

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.lost_proposals import is_loss_probe
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.election.leader_timeout import LEADER_TIMEOUT, LeaderTimeout
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import NOTHING, Effects, Send, StartTimer
from redpaxos.protocol.messages.leadership import Resigned
from redpaxos.protocol.messages.local import Expired
from redpaxos.protocol.messages.wire import Accept, Echo, Heartbeat, Probe, ProbeReply

ElectionResponderMessage = Heartbeat | Probe | Expired | Accept | Resigned

_TIMEOUT_SHARE = 0.8
"""An acceptor times out the leader slightly earlier than a candidate does, so that the first pre-vote can succeed."""


class ElectionResponder:
    """Tracks which leader is alive, and answers pre-votes for the local acceptor."""

    handles = get_args(ElectionResponderMessage)

    def __init__(self, context: NodeContext, acceptor: Acceptor) -> None:
        self._settings = context.settings
        self._recent_milliseconds = context.recent_leader_milliseconds
        self._time = context.time
        self._is_receiving = context.is_receiving
        self._acceptor = acceptor
        self._room = context.room
        # The priority of this node's proposer; 0 if it has none.
        self._priority = context.priority
        # The highest ballot seen in a heartbeat. Lower ballots get no response.
        self.highest = ZERO
        self._has_leader = False
        # Tracks whether the leader is alive, based on its heartbeats and proposals.
        self._leader_timeout = LeaderTimeout(context.settings.election_timeout_seconds, context.time)
        # Every slot below is chosen, according to heartbeats.
        self._chosen_through = 0
        # The highest ballot whose owner has resigned.
        self._resigned = ZERO
        # When each `value_bytes` was last stated in a heartbeat, in milliseconds.
        self._limits_heard_at: dict[int, int] = {}

    def handle(self, source: str, message: ElectionResponderMessage) -> Effects:
        """Respond to a leader's heartbeat or to a candidate's pre-vote."""
        match message:
            case Accept():
                self.note_proposal(source, message)
                return NOTHING
            case Heartbeat():
                return self._heartbeat(source, message)
            case Probe() if is_loss_probe(message) and self._is_receiving():
                return NOTHING
            case Probe():
                return Effects(send=(Send(source, self._reply(message)),))
            case Expired():
                return self._expired() if message.timer == LEADER_TIMEOUT else NOTHING
            case Resigned():
                return self._resign(source, message)
            case _:
                assert_never(message)

    def note_proposal(self, source: str, accept: Accept) -> None:
        """Record that the leader is alive, if this proposal came from it."""
        if accept.ballot.node == source and accept.ballot >= self.highest:
            self._leader_timeout.note_leader_message()

    def _heartbeat(self, source: str, message: Heartbeat) -> Effects:
        """Record a heartbeat and respond if requested, unless its sender has resigned or been superseded."""
        # Even an outdated leader is right about which slots are chosen.
        self._chosen_through = max(self._chosen_through, message.chosen_through)
        if message.value_bytes:
            self._limits_heard_at[message.value_bytes] = self._time.milliseconds
        is_outdated = message.ballot < self.highest or message.ballot <= self._resigned
        if is_outdated or message.ballot.node != source:
            return NOTHING
        self.highest = message.ballot
        self._room.note_heartbeat(message)
        self._has_leader = True
        self._leader_timeout.restart()
        timeout = StartTimer(LEADER_TIMEOUT, self._settings.election_timeout_seconds * _TIMEOUT_SHARE)
        if not (message.wants_echo or self._room.is_short):
            return Effects(timers=(timeout,))
        echo = Echo(message.ballot, message.bit, self._room.is_short)
        return Effects(send=(Send(source, echo),), timers=(timeout,))

    def _expired(self) -> Effects:
        """Consider the leader dead, unless it has proposed something since its last heartbeat."""
        if self._has_leader and self._leader_timeout.is_leader_alive:
            return Effects(timers=(StartTimer(LEADER_TIMEOUT, self._leader_timeout.extend()),))
        self._has_leader = False
        return NOTHING

    def _resign(self, source: str, message: Resigned) -> Effects:
        """Consider the leader gone, unless another node leads with a higher ballot.

        Late heartbeats from the resigned leader are ignored.
        """
        # Only a ballot's owner can resign it.
        if message.ballot.node != source:
            return NOTHING
        self._resigned = max(self._resigned, message.ballot)
        self._has_leader = self._has_leader and self.highest > message.ballot
        return NOTHING

    def _reply(self, probe: Probe) -> ProbeReply:
        """Return the reply to a pre-vote: whether a leader is alive, the highest ballot, chosen slots and the time."""
        # A quorum has promised each ballot that ever led. So a node whose store was restored from a backup learns its
        # own former ballots before it campaigns. It does not use them again.
        highest = max(self.highest, self._acceptor.promised)
        # The acceptor may know about chosen slots from proposals, without any heartbeat. A new member needs that figure
        # while no node leads, because it may have to learn the log before any node can.
        chosen_through = max(self._chosen_through, self._acceptor.votes.chosen_through)
        now = max(0, self._time.unix_milliseconds)  # A message has no negative numbers.
        # A limit expires only under a later leader, so the last leader's limit outlasts any outage.
        since = max(self._limits_heard_at.values(), default=0) - self._recent_milliseconds
        limit = min((limit for limit, at in self._limits_heard_at.items() if at >= since), default=0)
        return ProbeReply(
            probe.number, self._has_leader, highest, chosen_through, self._priority, probe.probed_at, now, limit
        )
