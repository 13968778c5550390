"""A leader repeats large proposals once a probe has shown a loss, and then at the usual interval."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.catch_up import CatchingUpLearner
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import HEARTBEAT, Chosen, Expired, StepDown
from redpaxos.protocol.messages.wire import Accept, Accepted, Probe, ProbeReply, Vote
from tests.helpers.node_context import BLUE, FIRST, batch, context, empty_store, started
from tests.paxos.consensus.proposers import leading

LARGE = batch(replace(BLUE, value=bytes(20_000)))


class Leader:
    """A leader that has two large values in flight, and has sent a probe behind them."""

    def __init__(self):
        self.time = CycleTime()
        self.proposer = leading(*(Vote(slot, Ballot(1, "p0"), LARGE) for slot in range(2)), time=self.time)
        self.learner = CatchingUpLearner(LOG, context(), empty_store())
        self.proposer.lost_proposals.voters = self.learner.voters
        self.probe = self.heartbeat()

    def heartbeat(self):
        self.time.milliseconds += 100
        (send,) = self.proposer.handle("p1", Expired(HEARTBEAT)).send
        return send.message

    def reply(self, acceptor, **changes):
        reply = ProbeReply(self.probe.number, True, FIRST, 0, probed_at=self.probe.probed_at)
        return self.proposer.handle(acceptor, replace(reply, **changes))

    def copies_after(self, milliseconds=250):
        self.time.milliseconds += milliseconds
        sends = self.proposer.handle("p1", Expired(RETRY)).send
        return {send.target for send in sends if isinstance(send.message, Accept)}


@pytest.fixture
def leader():
    return Leader()


@pytest.mark.parametrize(
    ("replying", "targets"),
    [([], set()), (["a1"], set()), (["a1", "a2"], {"a2"}), (["a1", "a2", "a3"], {ACCEPTORS})],
)
def test_only_a_reply_without_a_vote_causes_copies(leader, replying, targets):
    leader.learner.handle("a1", Accepted(FIRST, 0, 0))
    for acceptor in replying:
        assert leader.reply(acceptor) == NOTHING
    assert [leader.copies_after() for _ in range(40)] == [targets] * 40


def test_a_withheld_copy_follows_the_reply_without_another_timeout(leader):
    assert not leader.copies_after()
    assert started(leader.reply("a1"))[RETRY].after_seconds == 0.02
    assert leader.reply("a1") == NOTHING
    assert not leader.copies_after(1), "the vote may closely follow the reply"
    assert leader.copies_after(19) == {"a1"}


def test_replies_to_other_probes_show_no_loss(leader):
    leader.reply("a1")
    leader.proposer.handle("p1", Chosen(0, FIRST, LARGE))
    probe = leader.heartbeat()
    leader.reply("a2")
    leader.reply("a3", number=1, probed_at=probe.probed_at)
    assert not any(leader.copies_after() for _ in range(3))


def test_a_deposed_leader_ignores_replies(leader):
    leader.copies_after()
    leader.proposer.handle("p1", StepDown())
    assert leader.reply("a1") == NOTHING


def test_small_proposals_need_no_probe():
    assert leading(Vote(0, Ballot(1, "p0"), batch(BLUE))).handle("p1", Expired(HEARTBEAT)) == NOTHING


def test_an_acceptor_ignores_a_probe_that_may_have_overtaken_the_proposal_but_answers_a_pre_vote(leader):
    receiving = replace(context("a1"), is_receiving=lambda: True)
    responder = ElectionResponder(receiving, Acceptor(LOG, empty_store("a1")))
    assert responder.handle("p1", leader.probe) == NOTHING
    assert responder.handle("p1", Probe(1)).send
