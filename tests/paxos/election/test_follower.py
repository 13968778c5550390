"""The follower: on a node without a proposer, it only knows the leader."""

from redpaxos.paxos.election.candidate import ELECTION
from redpaxos.paxos.election.leader_timeout import LEADER_TIMEOUT, Follower
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer
from redpaxos.protocol.messages.local import Begin, Expired, Following
from redpaxos.protocol.messages.wire import Heartbeat, Probe
from tests.helpers.node_context import FIRST, SETTINGS, context

LEADER = Ballot(3, "p2")
TIMEOUT = StartTimer(LEADER_TIMEOUT, SETTINGS.election_timeout_seconds)


def following() -> Follower:
    """Return a follower of LEADER."""
    follower = Follower(context())
    follower.handle("p2", Heartbeat(LEADER, 0))
    return follower


def test_a_new_leader_is_reported_once() -> None:
    follower = Follower(context())
    effects = follower.handle("p2", Heartbeat(LEADER, 0))
    assert effects == Effects(timers=(TIMEOUT,), send_local=(Following("p2"),))
    assert follower.handle("p2", Heartbeat(LEADER, 4)) == Effects(timers=(TIMEOUT,))


def test_after_the_timeout_a_leader_of_any_ballot_is_followed() -> None:
    follower = following()
    assert follower.handle("n9", Expired(ELECTION)) == NOTHING
    assert follower.handle("n9", Expired(LEADER_TIMEOUT)).send_local == (Following(""),)
    assert follower.handle("p1", Heartbeat(FIRST, 0)).send_local == (Following("p1"),)


def test_without_a_leader_the_acceptors_are_polled() -> None:
    follower = Follower(context("l1"))
    assert follower.handle("l1", Begin()) == Effects(timers=(TIMEOUT,))
    asked = Effects(send=(Send(ACCEPTORS, Probe(0)),), timers=(TIMEOUT,))
    assert follower.handle("l1", Expired(LEADER_TIMEOUT)) == follower.handle("l1", Expired(LEADER_TIMEOUT)) == asked


def test_a_leader_of_a_lower_ballot_and_one_that_does_not_own_its_ballot_are_not_followed() -> None:
    follower = following()
    assert follower.handle("p1", Heartbeat(FIRST, 0)) == NOTHING
    assert follower.handle("p1", Heartbeat(Ballot(9, "p9"), 0)) == NOTHING


def test_a_timer_of_another_role_does_not_change_the_leader() -> None:
    follower = Follower(context("l1"))
    follower.handle("p2", Heartbeat(Ballot(1, "p2"), 0))
    follower.handle("l1", Expired("retry"))
    assert follower.handle("p1", Heartbeat(FIRST, 0)) == NOTHING
