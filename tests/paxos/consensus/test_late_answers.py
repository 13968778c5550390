"""Proposers and learners send no copies while answers are merely late."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.consensus.catch_up import CATCH_UP, CatchingUpLearner
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, NOTHING
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Expired, StartCampaign
from redpaxos.protocol.messages.wire import ChosenPage, Heartbeat, Probe, ProbeReply, Vote, VotesPage
from tests.helpers.node_context import BLUE, FIRST, batch, context, empty_store, started
from tests.paxos.consensus.proposers import leading

VALUE = batch(BLUE)
LARGE = replace(BLUE, value=bytes(20_000))
LARGE_VALUE = batch(LARGE)


@pytest.fixture
def time():
    return CycleTime()


@pytest.fixture
def proposer(time):
    """A leader with three slots in flight since the time 0."""
    return leading_with(VALUE, time)


@pytest.fixture
def learner(time):
    """A learner that has asked the leader for a page at the time 0."""
    learner = CatchingUpLearner(LOG, context("n9", time=time), empty_store("n9"))
    learner.handle("p1", Heartbeat(FIRST, 9000))
    assert asked(learner) == ["p1"]
    return learner


def leading_with(value, time):
    return leading(*(Vote(slot, Ballot(1, "p0"), value) for slot in range(3)), time=time)


def asked(learner):
    return [send.target for send in learner.handle("n9", Expired(CATCH_UP)).send if type(send.message) is not Probe]


def probe_of(learner):
    send, _ = learner.handle("n9", Expired(CATCH_UP)).send
    assert isinstance(send.message, Probe)
    return send.message


def reply_to(probe):
    return ProbeReply(probe.number, True, FIRST, 0, probed_at=probe.probed_at)


def votes(learner, slot):
    learner.handle("a1", VotesPage((Vote(slot, FIRST, VALUE),)))
    return learner.handle("a2", VotesPage((Vote(slot, FIRST, VALUE),)))


def test_a_leader_resends_only_after_a_whole_timeout_without_progress(proposer, time):
    time.milliseconds = 10
    proposer.handle("p1", Chosen(0, FIRST, VALUE))
    time.milliseconds = 250
    waiting = proposer.handle("p1", Expired(RETRY))
    assert (waiting.send, started(waiting)[RETRY].after_seconds) == ((), pytest.approx(0.01))
    time.milliseconds = 260
    assert [send.message.slot for send in proposer.handle("p1", Expired(RETRY)).send] == [1, 2]


@pytest.mark.parametrize("value", [VALUE, LARGE_VALUE], ids=["small", "large"])
def test_proposals_keep_their_interval_however_many_copies_are_lost(time, value):
    proposer = leading_with(value, time)
    for _ in range(40):
        time.milliseconds += 250
        resent = proposer.handle("p1", Expired(RETRY))
        assert (len(resent.send), started(resent)[RETRY].after_seconds) == (3, 0.25)


def test_a_campaign_keeps_its_interval_however_many_copies_are_lost(time):
    proposer = LogProposer(LOG, context(time=time), empty_store())
    proposer.handle("p1", StartCampaign(ZERO))
    for _ in range(10):
        time.milliseconds += 250
        assert started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds == 0.25


@pytest.mark.parametrize("milliseconds", [60, 900], ids=["just requested", "no heartbeats"])
def test_a_learner_asks_again_as_soon_as_a_probe_shows_that_no_page_is_in_transit(learner, time, milliseconds):
    time.milliseconds = milliseconds
    reply = reply_to(probe_of(learner))
    time.milliseconds += 50
    for source, useless in [("n9", reply), ("a1", replace(reply, probed_at=1)), ("a1", replace(reply, number=7))]:
        assert CATCH_UP not in started(learner.handle(source, useless))
        assert asked(learner) == []
    assert started(learner.handle("a1", reply))[CATCH_UP].after_seconds == 0
    assert asked(learner) == [ACCEPTORS]
    assert CATCH_UP not in started(learner.handle("a2", reply))


def test_the_reply_to_a_probe_adds_no_source_of_pages(learner, time):
    time.milliseconds = 60
    learner.handle("a1", replace(reply_to(probe_of(learner)), chosen_through=9000))
    assert [asked(learner) for _ in range(3)] == [[ACCEPTORS], ["p1"], [ACCEPTORS]]


def test_sources_get_every_probe_and_other_learners_some_so_that_catch_up_needs_no_acceptor(learner, time):
    for count in range(20):
        time.milliseconds = 900 + 60 * count
        probes = learner.handle("n9", Expired(CATCH_UP)).send
        assert [probe.target for probe in probes] == ([EVERYONE] if count % 5 == 1 else [ACCEPTORS, "p1"])
    other = CatchingUpLearner(LOG, context(), empty_store())
    assert other.handle("n9", Probe(1)) == NOTHING, "only acceptors answer a pre-vote"
    (reply,) = other.handle("n9", probes[0].message).send
    learner.handle("p1", reply.message)
    assert len(asked(learner)) == 1


def test_a_reply_through_another_server_does_not_end_the_wait_for_a_page_that_is_arriving(time):
    learner = CatchingUpLearner(LOG, replace(context("n9", time=time), is_receiving=lambda: True), empty_store("n9"))
    learner.handle("p1", Heartbeat(FIRST, 9000))
    assert asked(learner) == ["p1"]
    time.milliseconds = 900
    learner.handle("p1", Heartbeat(FIRST, 9000))
    assert CATCH_UP not in started(learner.handle("a1", reply_to(probe_of(learner))))
    assert asked(learner) == []


@pytest.mark.parametrize(
    ("source", "sign"), [("p1", Heartbeat(FIRST, 9000)), ("a1", ProbeReply(1, False, FIRST, 9000))]
)
def test_a_learner_asks_elsewhere_if_the_link_is_free_or_the_leader_is_dead(learner, time, source, sign):
    time.milliseconds = 300
    learner.handle(source, sign)
    assert asked(learner) == [ACCEPTORS]


def test_a_learner_does_not_wait_for_heartbeats_forever(learner, time):
    time.milliseconds = 5000
    assert asked(learner) == [ACCEPTORS]


def test_a_late_page_delays_the_next_retry_only_by_a_probe(learner, time):
    time.milliseconds = 4000
    assert started(learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000)))[CATCH_UP].after_seconds == 0.25
    time.milliseconds = 4300
    learner.handle("p1", Heartbeat(FIRST, 9000))
    learner.handle("a1", reply_to(probe_of(learner)))
    assert len(asked(learner)) == 1


def test_a_large_duplicate_restarts_the_wait_for_the_next_page(learner):
    page = ChosenPage(0, ((FIRST, VALUE),) * 1000, 9000)
    learner.handle("p1", page)
    repeated = learner.handle("p2", page)
    assert (repeated.send, list(started(repeated))) == ((), [CATCH_UP])
    assert learner.handle("p2", ChosenPage(0, ((FIRST, VALUE),), 9000)) == NOTHING


@pytest.mark.parametrize(("slot", "timeouts"), [(0, [0.05, 0.1, 0.2, 0.4]), (1, [0.05] * 4)])
def test_a_learner_backs_off_for_duplicates_but_not_for_the_votes_of_a_minority(learner, slot, timeouts):
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000))
    for seconds in timeouts:
        assert started(learner.handle("n9", Expired(CATCH_UP)))[CATCH_UP].after_seconds == seconds
        learner.handle("a1", VotesPage((Vote(slot, FIRST, LARGE_VALUE),)))


def test_a_learner_keeps_its_interval_however_many_requests_are_lost(learner):
    assert {started(learner.handle("n9", Expired(CATCH_UP)))[CATCH_UP].after_seconds for _ in range(40)} == {0.05}


def test_a_learner_returns_from_the_votes_to_a_leader_that_is_alive(learner):
    assert asked(learner) == [ACCEPTORS]
    learner.handle("p1", Heartbeat(FIRST, 9000))
    assert [send.target for send in votes(learner, 0).send] == ["p1"]


def test_late_votes_start_no_second_copy(learner):
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000))
    late = votes(learner, 1)
    assert (late.send_local, late.send) == ((Chosen(1, FIRST, VALUE),), ())


def test_a_learner_does_not_back_off_while_its_sources_promptly_have_nothing(learner):
    for _ in range(6):
        learner.handle("p1", ChosenPage(0, (), 9000))
        assert started(learner.handle("n9", Expired(CATCH_UP)))[CATCH_UP].after_seconds == 0.05


def test_another_learner_is_asked_before_a_source_that_has_stopped_sending_pages(learner):
    learner.handle("p2", ChosenPage(0, (), 9000))
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000))
    assert [asked(learner) for _ in range(3)] == [["p2"], ["p1"], [ACCEPTORS]]
