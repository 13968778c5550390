"""Priorities: a candidate lets nodes with a higher one go first, and with priority 0 it never campaigns."""

from redpaxos.paxos.election.candidate import ELECTION, Candidate
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, NOTHING, Effects, Send, sending
from redpaxos.protocol.messages.local import Elected, Expired, Following, StartCampaign
from redpaxos.protocol.messages.wire import Decided, Heartbeat, Probe, ProbeReply
from tests.helpers.node_context import FIRST, context
from tests.paxos.election.candidates import (
    ELECTION_TIMER,
    FIRST_NUMBER,
    LEADER,
    following,
    leaderless,
    new_candidate,
    pre_voting,
)


def test_a_candidate_that_is_outranked_skips_one_election_only() -> None:
    candidate = new_candidate()
    for campaigns in (False, True):
        candidate.handle("p1", Expired(ELECTION))
        number = 2 if campaigns else 1
        candidate.handle("a1", ProbeReply(FIRST_NUMBER + number, False, ZERO, 0, priority=2))
        messages = candidate.handle("a2", leaderless(number)).send_local
        assert messages == ((StartCampaign(ZERO),) if campaigns else ())


def test_a_candidate_does_not_wait_for_nodes_of_the_same_or_a_lower_priority() -> None:
    candidate = pre_voting()
    candidate.handle("a1", ProbeReply(FIRST_NUMBER + 1, False, ZERO, 0, priority=1))
    assert candidate.handle("a2", ProbeReply(FIRST_NUMBER + 1, False, ZERO, 0, priority=0)).send_local == (
        StartCampaign(ZERO),
    )


def test_a_node_with_priority_0_never_campaigns_but_asks_what_is_chosen() -> None:
    candidate = Candidate(context(priority=0), 0)
    assert candidate.handle("p1", Expired(ELECTION)) == sending(ACCEPTORS, Probe(FIRST_NUMBER + 1)) + Effects(
        timers=(ELECTION_TIMER,)
    )
    assert [candidate.handle(acceptor, leaderless()) for acceptor in ("a1", "a2", "a3")] == [NOTHING] * 3
    candidate.handle("p2", Heartbeat(LEADER, 0))
    lost = candidate.handle("p1", Expired(ELECTION))
    assert lost == Effects(
        send=(Send(ACCEPTORS, Probe(FIRST_NUMBER + 2)),), timers=(ELECTION_TIMER,), send_local=(Following(""),)
    )


def test_heartbeats_carry_the_leaders_priority() -> None:
    candidate = Candidate(context(priority=3), 0)
    assert (
        Send(EVERYONE, Heartbeat(FIRST, 0, 3, value_bytes=1024 * 1024, has_room=True))
        in candidate.handle("p1", Elected(FIRST, 0)).send
    )


def test_decisions_of_another_node_do_not_count_for_the_leader() -> None:
    candidate = following()
    candidate.handle("p3", Decided(Ballot(1, "p3"), 0, b""))
    assert isinstance(candidate.handle("p1", Expired(ELECTION)).send[0].message, Probe)
