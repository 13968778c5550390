"""Build candidates in each state of an election."""

from redpaxos.paxos.election.candidate import ELECTION, Candidate
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, StartTimer
from redpaxos.protocol.messages.local import Expired
from redpaxos.protocol.messages.wire import Heartbeat, ProbeReply
from tests.helpers.node_context import SETTINGS, context

ELECTION_TIMER = StartTimer(ELECTION, SETTINGS.election_timeout_seconds, SETTINGS.election_jitter_seconds)
LEADER = Ballot(3, "p2")
FIRST_NUMBER = context().first_number
TRANSFEREES_PROBE = FIRST_NUMBER + (1 << 28) + 1


def new_candidate(next_slot: int = 0) -> Candidate:
    """Return a candidate that has received nothing."""
    return Candidate(context(), next_slot)


def leaderless(number: int = 1, highest: Ballot = ZERO, chosen_through: int = 0) -> ProbeReply:
    """Return the reply of an acceptor that sees no leader, to the pre-vote with this number."""
    return ProbeReply(FIRST_NUMBER + number, False, highest, chosen_through)


def pre_voting(next_slot: int = 0) -> Candidate:
    """Return a candidate that asks the acceptors whether they see a leader."""
    candidate = new_candidate(next_slot)
    candidate.handle("p1", Expired(ELECTION))
    return candidate


def following() -> Candidate:
    """Return a follower of LEADER. A quorum has reported its promises to this incarnation."""
    candidate = new_candidate()
    candidate.handle("p2", Heartbeat(LEADER, 0))
    for acceptor in ("a1", "a2"):
        assert candidate.handle(acceptor, ProbeReply(TRANSFEREES_PROBE, True, LEADER, 0)) == NOTHING
    return candidate
