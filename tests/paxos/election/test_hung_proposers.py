"""A hung proposer gives way to any node that can lead, and does not compete until it continues."""

from unittest.mock import Mock

import pytest

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.election.candidate import ELECTION, Campaigning
from redpaxos.paxos.election.leadership_transfer import LeadershipTransfer
from redpaxos.paxos.election.transferee import Transferee
from redpaxos.protocol.effects import EVERYONE, NOTHING, PROPOSERS, Send, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import AskReady, Ready, Resigned, TakeOver
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Elected,
    Expired,
    Following,
    HangChanged,
    NothingInFlight,
    PrepareToStop,
    ReadyToStop,
    StepDown,
    TakeLeadership,
)
from redpaxos.protocol.messages.wire import Heartbeat
from tests.helpers.handlers import anonymous_copies
from tests.helpers.node_context import FIRST, context, empty_store
from tests.paxos.election.candidates import following, leaderless, pre_voting
from tests.paxos.election.transfers import LEADER, READY, probe_of, reply

HUNG = HangChanged(is_hung=True)
CONTINUED = HangChanged(is_hung=False)


def hung_leader(classes=None):
    transfer = LeadershipTransfer(
        context(priority=9), LogProposer(LOG, context(), empty_store()), anonymous_copies(), classes
    )
    transfer.handle("p1", Elected(FIRST, 0))
    assert transfer.handle("p1", HUNG) == NOTHING
    return transfer


@pytest.mark.parametrize("broken", ["", "a"])
def test_a_hung_leader_keeps_asking_and_resigns_once_any_node_can_lead(broken):
    transfer = hung_leader(Mock(known_broken=lambda: frozenset(broken)))
    sent = [transfer.handle("p1", Expired(HEARTBEAT)).send for _ in range(100)]
    assert sent[0] == sent[-1] == (Send(PROPOSERS, AskReady(FIRST, 0)),)
    assert transfer.handle("p3", Ready(FIRST, priority=0)) == NOTHING
    effects = transfer.handle("p2", Ready(FIRST))
    assert effects.send == (Send(EVERYONE, Resigned(FIRST, "p2")),)
    assert StepDown() in effects.send_local
    assert transfer.handle("p1", NothingInFlight()) == transfer.handle("p4", Ready(FIRST)) == NOTHING


def test_a_leader_that_continues_stops_asking_and_ignores_a_late_answer():
    transfer = hung_leader()
    transfer.handle("p1", Expired(HEARTBEAT))
    transfer.handle("p1", CONTINUED)
    assert transfer.handle("p2", Ready(FIRST)) == transfer.handle("p1", Expired(HEARTBEAT)) == NOTHING


def test_a_hung_leader_that_stops_does_not_wait_for_its_votes():
    transfer = hung_leader()
    transfer.handle("p1", PrepareToStop())
    assert StepDown() in transfer.handle("p2", Ready(FIRST)).send_local
    assert ReadyToStop() in transfer.handle("p1", Following("p2")).send_local


def test_a_hung_candidate_campaigns_only_after_it_continues():
    candidate = pre_voting()
    for number, change in enumerate((HUNG, HUNG, CONTINUED), 1):
        assert candidate.handle("p1", change) == NOTHING
        if number > 1:
            candidate.handle("p1", Expired(ELECTION))
        for acceptor in ("a1", "a2"):
            candidate.handle(acceptor, leaderless(number))
        assert isinstance(candidate.phase, Campaigning) == (change is CONTINUED)
    assert candidate.handle("p1", HUNG) == sending_local(StepDown())


def test_a_hung_follower_does_not_take_the_leadership():
    candidate = following()
    candidate.handle("p1", HUNG)
    assert candidate.handle("p1", TakeLeadership(LEADER)) == NOTHING


def test_a_hung_transferee_answers_only_after_it_continues():
    transferee = Transferee(context(), 0)
    number = probe_of(transferee.handle("p2", AskReady(LEADER, 0)))
    transferee.handle("p1", HUNG)
    assert transferee.handle("a1", reply(number)) == transferee.handle("a2", reply(number)) == NOTHING
    assert transferee.handle("p2", AskReady(LEADER, 0)) == transferee.handle("p2", TakeOver(LEADER)) == NOTHING
    transferee.handle("p1", CONTINUED)
    number = probe_of(transferee.handle("p2", AskReady(LEADER, 0)))
    assert transferee.handle("a1", reply(number)) + transferee.handle("a2", reply(number)) == READY


def test_a_hung_node_does_not_claim_the_leadership_by_priority():
    transferee = Transferee(context(priority=2), 0)
    for change in (HUNG, CONTINUED):
        transferee.handle("p1", change)
        has_offered = any(transferee.handle("p2", Heartbeat(LEADER, 0)).send for _ in range(1000))
        assert has_offered == (change is CONTINUED)
