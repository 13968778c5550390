"""The messages of a leadership transfer."""

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, Effects, sending
from redpaxos.protocol.messages.leadership import Ready
from redpaxos.protocol.messages.wire import Probe, ProbeReply

LEADER = Ballot(3, "p2")
READY = sending("p2", Ready(LEADER))


def probe_of(effects: Effects) -> int:
    """Return the number of the transferee's pre-vote."""
    (send,) = effects.send
    assert send.target == ACCEPTORS
    assert isinstance(send.message, Probe)
    return send.message.number


def reply(number: int) -> ProbeReply:
    """Return the reply of an acceptor that sees a live leader."""
    return ProbeReply(number, True, LEADER, 0)
