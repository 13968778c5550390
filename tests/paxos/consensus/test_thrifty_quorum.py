"""A single proposal goes to the quorum that voted first, and to all acceptors as soon as that may not be enough."""

import pytest

from redpaxos.paxos.consensus.thrifty_quorum import BROADCAST_INTERVAL_SLOTS, THRIFTY_TIMEOUT, ThriftyQuorum
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, CancelTimer, Effects, sending
from redpaxos.protocol.messages.local import Deposed, Expired, Suspected
from redpaxos.protocol.messages.wire import Accept, Accepted
from redpaxos.protocol.settings import Settings
from tests.helpers.node_context import MEMBERS, SETTINGS, context, started

BALLOT = Ballot(1, "a1")
FIVE = ("a1", "a2", "a3", "a4", "a5")
TO_ALL = [ACCEPTORS]
CANCELLED = Effects(timers=(CancelTimer(THRIFTY_TIMEOUT),))


class Leader:
    """A leader that has sent slot 1 to all acceptors, which voted in the given order."""

    def __init__(self, *voters, node="a1", members=MEMBERS, settings=SETTINGS):
        self.context = context(node, members, settings)
        self.thrifty_quorum = ThriftyQuorum(self.context)
        self.slot = 0
        assert self.propose() == TO_ALL
        self.vote(*voters)

    def propose(self, value=b"v"):
        """Propose in the next slot, and return the targets."""
        self.slot += 1
        self.accept = Accept(BALLOT, self.slot, value, self.slot)
        self.effects = self.thrifty_quorum.propose(self.accept)
        assert {send.message for send in self.effects.send} == {self.accept}
        return [send.target for send in self.effects.send]

    def vote(self, *voters):
        return [self.thrifty_quorum.handle(voter, Accepted(BALLOT, self.slot, self.slot)) for voter in voters]

    def time_out(self):
        return self.thrifty_quorum.handle("a1", Expired(THRIFTY_TIMEOUT))


@pytest.mark.parametrize(
    ("members", "voters", "thrifty_quorum"),
    [
        (MEMBERS, ("a1", "a3", "a2"), ("a3", "a1")),
        (FIVE[:4], ("a4", "a1", "a2"), ("a4", "a2", "a1")),
        (FIVE, ("a1", "a5", "a3"), ("a5", "a3", "a1")),
        (FIVE, ("a2", "a5", "a3"), ("a2", "a5", "a3", "a1")),
    ],
)
def test_the_first_voters_and_the_local_acceptor_become_the_thrifty_quorum(members, voters, thrifty_quorum):
    assert Leader(*voters, members=members).propose() == [f"{member}/others" for member in thrifty_quorum]


@pytest.mark.parametrize(
    ("voters", "options"),
    [
        pytest.param(("a1",), {"members": ("a1",)}, id="one member"),
        pytest.param(("a1", "a2"), {"members": ("a1", "a2")}, id="two members"),
        pytest.param(("a2", "a3"), {}, id="the own acceptor was last"),
        pytest.param(("a1", "a2"), {"node": "p1"}, id="the leader is no member"),
        pytest.param(("a1", "a2"), {"settings": Settings(quorum_first=False)}, id="turned off"),
        pytest.param(("a2", "a2"), {}, id="one member has voted twice"),
        pytest.param(("a1", "a9"), {}, id="a stranger has voted"),
    ],
)
def test_without_a_smaller_quorum_a_proposal_goes_to_all_and_needs_no_timer(voters, options):
    leader = Leader(*voters, **options)
    assert (leader.propose(), leader.effects.timers) == (TO_ALL, ())


@pytest.mark.parametrize("vote", [Accepted(Ballot(0, "a1"), 2, 2), Accepted(BALLOT, 1, 1), Accepted(BALLOT, 3, 4)])
def test_a_vote_for_another_proposal_does_not_end_the_wait(vote):
    leader = Leader("a1", "a2")
    leader.propose()
    leader.vote("a1")
    assert leader.thrifty_quorum.handle("a2", vote) is NOTHING
    assert leader.time_out() == sending(ACCEPTORS, leader.accept)


def test_the_timer_is_short_and_runs_until_a_quorum_has_voted():
    leader = Leader("a1", "a2")
    leader.propose()
    assert started(leader.effects)[THRIFTY_TIMEOUT].after_seconds == 0.01
    assert leader.thrifty_quorum.handle("a1", Expired("another timer")) is NOTHING
    assert leader.vote("a1", "a2") == [NOTHING, CANCELLED]
    assert leader.time_out() is NOTHING


def test_after_a_timeout_32_proposals_go_to_all_before_a_new_thrifty_quorum_is_selected():
    leader = Leader("a1", "a2")
    leader.propose()
    assert leader.time_out() == sending(ACCEPTORS, leader.accept)
    for _ in range(BROADCAST_INTERVAL_SLOTS + 1):
        assert leader.propose() == TO_ALL
        assert leader.time_out() is NOTHING
        leader.vote("a3", "a1")
    assert leader.propose() == ["a3/others", "a1/others"]


def test_one_slot_in_32_goes_to_all():
    leader = Leader("a1", "a2")
    to_all = []
    for _ in range(2 * BROADCAST_INTERVAL_SLOTS):
        to_all += [leader.slot] if leader.propose() == TO_ALL else []
        leader.vote("a1", "a2")
    assert to_all == [32, 64]


def test_one_slot_in_each_heartbeat_goes_to_all():
    leader = Leader("a1", "a2")
    leader.context.time.milliseconds = 99
    assert leader.propose() != TO_ALL
    leader.context.time.milliseconds = 100
    assert leader.propose() == TO_ALL


def test_a_large_value_goes_to_all():
    assert Leader("a1", "a2").propose(bytes(4097)) == TO_ALL


def test_a_deposed_leader_resends_nothing_and_has_no_thrifty_quorum():
    leader = Leader("a1", "a2")
    leader.propose()
    leader.thrifty_quorum.handle("a1", Deposed(Ballot(2, "a2")))
    assert leader.time_out() is NOTHING
    assert leader.propose() == TO_ALL


def test_the_vote_of_a_suspected_acceptor_counts_only_when_it_is_sent_again():
    leader = Leader("a1", "a2")
    leader.propose()
    leader.vote("a2")
    leader.thrifty_quorum.handle("a1", Suspected("a2"))
    assert leader.vote("a1", "a2") == [NOTHING, CANCELLED]
