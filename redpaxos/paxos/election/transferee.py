"""Leadership transfer, the transferee's side: the node that is to lead next.

The leader asks whether the transferee is ready. The transferee confirms once it has caught up with the leader and has
heard from a quorum of acceptors. So a transfer never picks a node that cannot lead, or waits for its campaign. On
`TakeOver` it campaigns immediately, without a pre-vote. A node with a higher priority than the leader offers to take
over after it has kept up for a while. A node with priority 0 never leads. See
docs/internals/protocol.md#leadership-transfer.

A node that cannot run a replicated class, or is short of disk space, makes no offer, since it would have to hand
leadership back once elected. A hung node neither offers nor confirms. A node that has restarted since it confirmed, and
so has lost proposals without an id, ignores `TakeOver`. The leader then resumes and commits them.

A *probe* requests any reply from the acceptors, to show that a quorum is reachable.
"""

from collections.abc import Callable
from typing import assert_never, get_args

from redpaxos.paxos.context import NUMBER_BITS, NodeContext
from redpaxos.paxos.election.class_support import ClassSupport
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, sending, sending_local
from redpaxos.protocol.hooks import Observing
from redpaxos.protocol.messages.leadership import AskReady, Ready, TakeOver
from redpaxos.protocol.messages.local import Chosen, HangChanged, JobDone, PrepareToStop, TakeLeadership
from redpaxos.protocol.messages.wire import Heartbeat, Probe, ProbeReply

TransfereeMessage = AskReady | TakeOver | ProbeReply | Chosen | Heartbeat | PrepareToStop | HangChanged | JobDone

_FIRST_PROBE = 1 << (NUMBER_BITS - 1)
"""The transferee's probes use the upper half of an incarnation's numbers, so the candidate ignores their replies."""
_MIN_HEARTBEATS = 10
"""The shortest wait before an offer to take over, in heartbeats."""
_INITIAL_HEARTBEATS = 100
"""The wait before the first offer is long, because a node that has just started may be about to stop again."""
_MAX_HEARTBEATS = 700
"""The longest wait between two offers to take over, in heartbeats."""


class Transferee(Observing):
    """Handles this node's part when leadership is transferred to it."""

    handles = get_args(TransfereeMessage)
    # While it is idle, the transferee needs only the last of several chosen slots (paxos/role_group.py).
    observes = Chosen

    def __init__(
        self,
        context: NodeContext,
        next_slot: int,
        classes: ClassSupport | None = None,
        lacks_proposals: Callable[[TakeOver], bool] = lambda _: False,
    ) -> None:
        self._lacks_proposals = lacks_proposals
        self._classes = classes
        # This node replies only if its broken classes are none, or a proper subset of these. None if they do not
        # matter.
        self._broken_on_leader: frozenset[str] | None = None
        self._node = context.node
        self._quorum = context.quorum
        self._time = context.time
        self._room = context.room
        # Every slot below is learned here.
        self._next_slot = next_slot
        # The ballot of the leader that is waiting for a reply, or ZERO.
        self._requested_by: Ballot = ZERO
        # Every slot below must be learned before replying.
        self._end_slot = 0
        self._probe_number = context.first_number + _FIRST_PROBE
        # Acceptors that have replied since the leader asked.
        self._answered_by: set[str] = set()
        self._is_stopping = False
        self._is_hung = False
        self._priority = context.priority
        self._window_slots = context.settings.window_slots
        # The ballot of the leader whose priority is lower than this node's.
        self._outranked_leader: Ballot = ZERO
        # How many heartbeats of that leader came in a row while this node kept up with the log.
        self._heartbeat_count = 0
        # How many such heartbeats an offer needs. Each offer doubles the number, and leading for that long halves it.
        self._needed_heartbeats = _INITIAL_HEARTBEATS
        # Heartbeats of this node as leader, since they last shortened the wait.
        self._own_heartbeat_count = 0

    @property
    def is_idle(self) -> bool:
        """Whether no leader is waiting for this node to catch up."""
        return self._requested_by == ZERO

    def handle(self, source: str, message: TransfereeMessage) -> Effects:
        """Get ready to lead, or take over."""
        match message:
            case AskReady():
                return self._asked_ready(source, message)
            case ProbeReply():
                if message.number == self._probe_number and source in self._quorum.members:
                    self._answered_by.add(source)
                return self._answer()
            case Chosen():
                self._next_slot = message.slot + 1
                return NOTHING if self._requested_by == ZERO else self._answer()
            case JobDone():
                return self._answer()
            case TakeOver():
                if not self._may_take_over(source, message.ballot) or self._lacks_proposals(message):
                    return NOTHING
                return sending_local(TakeLeadership(message.ballot))
            case Heartbeat():
                return self._heartbeat(source, message)
            case PrepareToStop():
                self._is_stopping = True
                return NOTHING
            case HangChanged():
                self._is_hung = message.is_hung
                self._requested_by = ZERO
                self._heartbeat_count = 0
                return NOTHING
            case _:
                assert_never(message)

    def _is_other_leader(self, source: str, ballot: Ballot) -> bool:
        """Return whether the sender is another node, and owns the ballot."""
        return source != self._node and ballot.node == source

    def _may_take_over(self, source: str, ballot: Ballot) -> bool:
        can_lead = self._priority > 0 and not self._is_stopping and not self._is_hung
        return can_lead and self._is_other_leader(source, ballot)

    def _asked_ready(self, source: str, message: AskReady) -> Effects:
        """Get ready to lead. A node with priority 0 refuses, so that the leader does not wait in vain."""
        if message.needs_room and self._room.is_short:
            return NOTHING
        if self._may_take_over(source, message.ballot):
            self._broken_on_leader = frozenset(message.broken_classes) or None
            return self._get_ready(message.ballot, message.chosen_through)
        if self._priority == 0 and self._is_other_leader(source, message.ballot):
            return sending(source, Ready(message.ballot, priority=0))
        return NOTHING

    def _count_own_heartbeat(self) -> None:
        """Count a heartbeat that this node sent as leader.

        A node waits for a number of heartbeats before it offers to take over. That wait is halved each time the node
        has led for as many heartbeats.
        """
        self._own_heartbeat_count += 1
        if self._own_heartbeat_count >= self._needed_heartbeats:
            self._own_heartbeat_count = 0
            self._needed_heartbeats = max(_MIN_HEARTBEATS, self._needed_heartbeats // 2)

    def _heartbeat(self, source: str, message: Heartbeat) -> Effects:
        """Offer to take over from a leader of lower priority.

        Each offer doubles the wait before the next one, unless this node then leads for long enough.
        """
        if source == self._node:
            self._count_own_heartbeat()
            return NOTHING
        self._own_heartbeat_count = 0
        if message.priority >= self._priority or self._room.is_short or not self._may_take_over(source, message.ballot):
            return NOTHING
        if message.ballot != self._outranked_leader:
            self._outranked_leader = message.ballot
            self._heartbeat_count = 0
        # Under load a follower is always a little behind, so it may lack one window of slots.
        keeps_up = self._next_slot + self._window_slots >= message.chosen_through
        self._heartbeat_count = self._heartbeat_count + 1 if keeps_up else 0
        if self._heartbeat_count < self._needed_heartbeats:
            return NOTHING
        self._heartbeat_count = 0
        self._needed_heartbeats = min(2 * self._needed_heartbeats, _MAX_HEARTBEATS)
        self._broken_on_leader = frozenset()
        return self._get_ready(message.ballot, message.chosen_through)

    def _get_ready(self, leader: Ballot, end_slot: int) -> Effects:
        """Probe the acceptors to check that a quorum is reachable. _answer() replies once this node has caught up."""
        # A repeated request from the same leader keeps the probe number, so earlier replies still count.
        if leader != self._requested_by:
            self._requested_by = leader
            self._probe_number += 1
            self._answered_by = set()
        self._end_slot = end_slot
        return sending(ACCEPTORS, Probe(self._probe_number, self._time.milliseconds))

    def _answer(self) -> Effects:
        """Send `Ready` to a waiting leader, once the slots are learned and a quorum has replied."""
        leader = self._requested_by
        if leader == ZERO:
            return NOTHING
        if self._next_slot < self._end_slot or not self._quorum.prepared(self._answered_by):
            return NOTHING
        is_suitable = self._runs_enough_classes()
        if is_suitable is None:
            return NOTHING
        self._requested_by = ZERO
        return sending(leader.node, Ready(leader, self._priority)) if is_suitable else NOTHING

    def _runs_enough_classes(self) -> bool | None:
        """Return whether this node can run enough replicated classes to take over, or None while it is loading them."""
        if self._classes is None or self._broken_on_leader is None:
            return True
        broken = self._classes.check_broken()
        if broken is None:
            return None
        return not broken or broken < self._broken_on_leader
