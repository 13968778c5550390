"""Send a large proposal again only to the acceptors that have lost it.

Needless copies of large values would bury a slow link, and a longer timeout would delay the recovery from a loss. So
the leader sends a probe with each heartbeat. The probe and its reply wait in the same links and inboxes as the proposal
and its vote. A reply without a vote therefore shows a loss. Reordered messages merely cause copies.
"""

from collections.abc import Callable, Collection

from msgspec import Struct

from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.consensus.proposer_phases import Leading, Phase
from redpaxos.paxos.context import NUMBER_BITS, CycleTime
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer, sending
from redpaxos.protocol.messages.wire import Probe, ProbeReply

# No incarnation uses this number for a request (NodeContext.asked).
_PROBE_NUMBER = 0xFFFF_FFFF << NUMBER_BITS
# Copies of less than this cost a link little, and an actor's inbox holds only one of each.
_LARGE_WINDOW_BYTES = 16 * 1024
# A vote may trail a reply by this much, for example while rollback detection holds it.
_REORDERING_MILLISECONDS = 10


def is_loss_probe(message: object) -> bool:
    """Return whether the message is such a probe or its reply, which must not overtake an actor's inbox."""
    return isinstance(message, (Probe, ProbeReply)) and message.number == _PROBE_NUMBER


class _Inquiry(Struct):
    """What the probes have shown about the oldest slot in flight."""

    ballot: Ballot
    slot: int
    # When the first probe was sent, in milliseconds.
    began_at: int
    # When each acceptor first replied. It then gets a copy at each timeout, until it votes.
    replied_at: dict[str, int] = {}
    # Whether a timeout has passed, so that a copy is due as soon as a loss is known.
    is_overdue: bool = False


class LostProposals:
    """Selects the receivers of the leader's copies. Each method gets the leader's phase and first unlearned slot."""

    def __init__(self, time: CycleTime) -> None:
        # Returns the acceptors that have voted in a slot at a ballot. The node's learner supplies it.
        self.voters: Callable[[int, Ballot], Collection[str]] = lambda slot, ballot: ()
        self._time = time
        self._inquiry: _Inquiry | None = None

    def probe(self, phase: Phase, slot: int) -> Effects:
        """Probe the acceptors if large values are in flight."""
        if not isinstance(phase, Leading) or phase.in_flight_bytes < _LARGE_WINDOW_BYTES:
            self._inquiry = None
            return NOTHING
        now = self._time.milliseconds
        self._inquiry = self._current(phase, slot) or _Inquiry(phase.ballot, slot, now)
        return sending(ACCEPTORS, Probe(_PROBE_NUMBER, now))

    def select(self, phase: Leading, slot: int, resend: Effects) -> Effects:
        """Withhold the copies of a timeout from the acceptors whose proposal or vote may still be on its way."""
        inquiry = self._current(phase, slot)
        if inquiry is None or not resend.send:
            return resend
        inquiry.is_overdue = True
        voters = self.voters(slot, phase.ballot)
        latest = self._time.milliseconds - _REORDERING_MILLISECONDS
        lacking = [name for name, at in inquiry.replied_at.items() if at <= latest and name not in voters]
        if not lacking:
            # Nothing suggests that the rest of the window is lost either.
            phase.lost = []
        # A broadcast crosses the leader's link only once.
        targets = [ACCEPTORS] if len(lacking) > 1 else lacking
        copies = tuple(Send(target, copy.message) for target in targets for copy in resend.send)
        return Effects(send=copies, timers=resend.timers) + self.probe(phase, slot)

    def note_reply(self, phase: Phase, slot: int, acceptor: str, reply: ProbeReply) -> Effects:
        """Record a reply, and end the timeout early if a copy was withheld from that acceptor."""
        inquiry = self._current(phase, slot)
        if inquiry is None or not is_loss_probe(reply) or acceptor in inquiry.replied_at:
            return NOTHING
        # An earlier probe may have preceded the proposal.
        if reply.probed_at < inquiry.began_at:
            return NOTHING
        inquiry.replied_at[acceptor] = self._time.milliseconds
        if not inquiry.is_overdue or acceptor in self.voters(slot, inquiry.ballot):
            return NOTHING
        return Effects(timers=(StartTimer(RETRY, 2 * _REORDERING_MILLISECONDS / 1000),))

    def _current(self, phase: Phase, slot: int) -> _Inquiry | None:
        inquiry = self._inquiry
        if inquiry is None or not isinstance(phase, Leading):
            return None
        is_same_proposal = inquiry.ballot == phase.ballot and inquiry.slot == slot
        return inquiry if is_same_proposal else None
