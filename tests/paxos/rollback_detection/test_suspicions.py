"""Each role that counts a quorum discards the reply of a suspected acceptor, and counts it when it is sent again."""

from redpaxos.paxos.consensus.catch_up import CatchingUpLearner
from redpaxos.paxos.consensus.first_ballots import FirstBallots
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.proposer_phases import Leading
from redpaxos.paxos.membership.state_transfer import NEXT_STATE, StateTransfer
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Send
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.local import Begin, Expired, Propose, Proposed, StartCampaign, Suspected
from redpaxos.protocol.messages.membership import AskState, StatePage
from redpaxos.protocol.messages.reads import ConfirmLeader, LeaderConfirmed, ReadIndex, ReadIndexReply
from redpaxos.protocol.messages.wire import Accept, Accepted, Prepare, Promise, Submit
from redpaxos.protocol.values import value_digest
from redpaxos.replica.assembly import assemble_proposer
from tests.helpers.node_context import BLUE, FIRST, batch, context, empty_store

SUSPECTED = Suspected("a2")
PROMISE = Promise(FIRST, 0, END_SLOT, ())


def test_a_learner_discards_a_vote():
    learner, vote = CatchingUpLearner(LOG, context(), empty_store()), Accepted(FIRST, 0, 0)
    for source, message in (("p1", Proposed(0, FIRST, batch(BLUE))), ("a2", vote), ("p1", SUSPECTED), ("a3", vote)):
        learner.handle(source, message)
    assert learner.next_slot == 0
    learner.handle("a2", vote)
    assert learner.next_slot == 1


def test_a_proposer_discards_a_promise_and_asks_again():
    proposer = LogProposer(LOG, context(), empty_store())
    assert proposer.handle("p1", SUSPECTED) == NOTHING
    proposer.handle("p1", StartCampaign(ZERO))
    proposer.handle("a2", PROMISE)
    assert proposer.handle("p1", SUSPECTED).send == (Send("a2", Prepare(FIRST, 0)),)
    proposer.handle("a3", PROMISE)
    assert not isinstance(proposer.phase, Leading)
    proposer.handle("a2", PROMISE)
    assert isinstance(proposer.phase, Leading)


def test_a_leader_asks_immediately_for_the_vote_that_its_oldest_proposal_has_lost():
    roles = assemble_proposer(context(), LOG, empty_store())
    for source, message in (("p1", StartCampaign(ZERO)), ("a1", PROMISE), ("a2", PROMISE), ("p1", Propose((BLUE,)))):
        roles.handle(source, message)
    (accept,) = (send.message for send in roles.flush().send if isinstance(send.message, Accept))
    assert roles.handle("p1", SUSPECTED).send == (Send("a2", accept),)


def test_a_leader_discards_the_confirmation_of_a_read():
    roles = assemble_proposer(context(), LOG, empty_store())
    for source, message in (("p1", StartCampaign(ZERO)), ("a1", PROMISE), ("a2", PROMISE), ("p1", SUSPECTED)):
        roles.handle(source, message)
    asked = roles.handle("p2", ReadIndex(5)) + roles.flush()
    (number,) = (send.message.number for send in asked.send if isinstance(send.message, ConfirmLeader))

    def is_answered(source, message):
        return any(
            isinstance(send.message, ReadIndexReply) for send in (roles.handle(source, message) + roles.flush()).send
        )

    confirmed = LeaderConfirmed(FIRST, number)
    steps = ("a2", confirmed), ("p1", SUSPECTED), ("a3", confirmed), ("a2", confirmed)
    assert [is_answered(*step) for step in steps] == [False, False, False, True]


def test_the_fast_path_of_a_decree_discards_a_vote():
    first_ballots = FirstBallots(owner := context("a1"))
    first_ballots.won_phase_1()
    roles = assemble_proposer(owner, decree_group("who"), empty_store("a1"), first_ballots)
    roles.handle("client-1", Submit(commands=(BLUE,), attempt=1, incarnation=1))
    (accept,) = roles.flush().send
    vote = Accepted(Ballot(0, "a1"), 0, 0, value_digest(accept.message.value))
    steps = ("a2", vote), ("a1", SUSPECTED), ("a3", vote), ("a2", vote)
    assert [bool(roles.handle(*step).persist) for step in steps] == [False, False, False, True]


def test_a_new_member_refetches_the_last_page_of_a_suspected_store_and_finishes_despite_further_suspicions():
    members = first_members(("a1", "a2", "a3")).joined("a4", "store-1", 1, lost="a1")
    transfer = StateTransfer(context("a4", membership=members), empty_store("a4"), "store-1")
    page, pause = StatePage(AskState("", 0), AskState("", 0), (), ()), ("a4", Expired(NEXT_STATE))
    for step in (("a4", Begin()), ("a2", page), pause, ("a4", SUSPECTED), ("a3", page), pause):
        transfer.handle(*step)
    assert (transfer.answered_by, transfer.is_over) == ({"a3"}, False)
    for step in (("a4", SUSPECTED), ("a4", Suspected("a3")), ("a2", page)):
        transfer.handle(*step)
    assert transfer.is_over
