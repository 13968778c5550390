"""Proposers and learners send no copies while answers are merely late."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.consensus.catch_up import CATCH_UP, CatchingUpLearner
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.effects import ACCEPTORS, NOTHING
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.local import Chosen, Expired, Propose, StartCampaign
from redpaxos.paxos.messages.wire import Accepted, ChosenPage, Heartbeat, ProbeReply, Vote, VotesPage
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
    return [send.target for send in learner.handle("n9", Expired(CATCH_UP)).send]


def propose_large(proposer):
    proposer.handle("p1", Propose((LARGE,)))
    return proposer.flush()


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


@pytest.mark.parametrize(("answer_milliseconds", "next_timeout"), [(1, 0.25), (200, 0.9)])
def test_large_values_wait_longer_after_one_late_answer(time, answer_milliseconds, next_timeout):
    proposer = leading_with(LARGE_VALUE, time)
    time.milliseconds = 250
    proposer.handle("p1", Expired(RETRY))
    time.milliseconds += answer_milliseconds
    proposer.handle("p1", Chosen(0, FIRST, LARGE_VALUE))
    time.milliseconds += 250
    proposer.handle("p1", Expired(RETRY))
    assert started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds == pytest.approx(next_timeout)


@pytest.mark.parametrize(
    ("voter", "slot", "next_timeout"),
    [("a2", 0, 1.0), ("a1", 0, 0.25), ("a3", 0, 0.25), ("a2", 1, 0.25)],
    ids=["repeated", "an earlier voter", "a slow minority", "the next slot"],
)
def test_a_repeated_vote_shows_that_the_quorum_was_late(time, voter, slot, next_timeout):
    proposer = leading_with(LARGE_VALUE, time)
    time.milliseconds = 250
    proposer.handle("p1", Expired(RETRY))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Accepted(FIRST, 0, 0))
    proposer.handle("p1", Chosen(0, FIRST, LARGE_VALUE))
    time.milliseconds = 750
    proposer.handle(voter, Accepted(FIRST, slot, slot))
    assert started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds == next_timeout


def test_a_repeated_vote_is_ignored_once_a_later_slot_has_needed_no_copy(time):
    proposer = leading_with(LARGE_VALUE, time)
    time.milliseconds = 250
    proposer.handle("p1", Expired(RETRY))
    time.milliseconds = 260
    for slot in range(2):
        proposer.handle("a2", Accepted(FIRST, slot, slot))
        proposer.handle("p1", Chosen(slot, FIRST, LARGE_VALUE))
    time.milliseconds = 5000
    proposer.handle("a2", Accepted(FIRST, 0, 0))
    proposer.handle("p1", Expired(RETRY))
    assert started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds == 0.25


@pytest.mark.parametrize("value", [VALUE, LARGE_VALUE], ids=["small", "large"])
def test_proposals_keep_their_interval_however_many_copies_are_lost(time, value):
    proposer = leading_with(value, time)
    for _ in range(40):
        time.milliseconds += 250
        resent = proposer.handle("p1", Expired(RETRY))
        assert (len(resent.send), started(resent)[RETRY].after_seconds) == (3, 0.25)


def test_late_answers_hold_back_the_copies_of_a_large_value_for_three_seconds_which_retries_make_up(time):
    proposer = leading_with(LARGE_VALUE, time)
    for slot in range(2):
        time.milliseconds += 8000
        chosen = proposer.handle("p1", Chosen(slot, FIRST, LARGE_VALUE))
    assert started(chosen)[RETRY].after_seconds == 3
    time.milliseconds += 3000
    for seconds in [0.125] * 22 + [0.25] * 2:
        resent = proposer.handle("p1", Expired(RETRY))
        assert (len(resent.send), started(resent)[RETRY].after_seconds) == (1, seconds)
        time.milliseconds += round(1000 * seconds)


def test_a_campaign_keeps_its_interval_however_many_copies_are_lost(time):
    proposer = LogProposer(LOG, context(time=time), empty_store())
    proposer.handle("p1", StartCampaign(ZERO))
    for _ in range(10):
        time.milliseconds += 250
        assert started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds == 0.25


def test_small_proposals_keep_their_interval_after_late_answers(proposer, time):
    for slot in range(2):
        time.milliseconds += 250
        proposer.handle("p1", Expired(RETRY))
        time.milliseconds += 200
        chosen = proposer.handle("p1", Chosen(slot, FIRST, VALUE))
    assert started(chosen)[RETRY].after_seconds == 0.25


@pytest.mark.parametrize("proposed_at", [0, 100, 240])
def test_a_large_value_is_timed_from_its_proposal_although_an_older_timer_was_running(time, proposed_at):
    proposer = leading(time=time)
    time.milliseconds = proposed_at
    assert RETRY not in started(propose_large(proposer))
    time.milliseconds = 250
    assert proposer.handle("p1", Expired(RETRY)).send == ()
    for slot, chosen_at in enumerate((490, 690)):
        time.milliseconds = chosen_at
        proposer.handle("p1", Chosen(slot, FIRST, proposer.values_in_flight()[slot]))
        timer = started(propose_large(proposer))[RETRY]
    assert timer.after_seconds == pytest.approx((690 - proposed_at) / 1000), "twice the mean of both latencies"


def test_losing_the_first_copy_of_every_large_value_delays_no_retry(time):
    proposer = leading(time=time)
    for slot in range(4):
        time.milliseconds += 250
        proposer.handle("p1", Expired(RETRY))
        assert started(propose_large(proposer))[RETRY].after_seconds == 0.25
        time.milliseconds += 250
        (copy,) = proposer.handle("p1", Expired(RETRY)).send
        time.milliseconds += 5
        proposer.handle("p1", Chosen(slot, FIRST, copy.message.value))


def test_a_learner_waits_for_a_page_that_holds_up_the_heartbeats(learner, time):
    time.milliseconds = 900
    assert asked(learner) == []
    assert started(learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000)))[CATCH_UP].after_seconds == 1.8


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


@pytest.mark.parametrize(("hears_leader", "request_count"), [(True, 1), (False, 0)])
def test_a_late_page_delays_a_retry_beyond_three_seconds_only_on_a_busy_link(
    learner, time, hears_leader, request_count
):
    time.milliseconds = 4000
    assert started(learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9000)))[CATCH_UP].after_seconds == 3
    time.milliseconds = 7000
    if hears_leader:
        learner.handle("p1", Heartbeat(FIRST, 9000))
    assert len(asked(learner)) == request_count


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
