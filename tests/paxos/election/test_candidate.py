"""The candidate: only a node that can reach a quorum leads.

Elections matter for liveness only. The cases: "Omni-Paxos" (2023), section 2.
"""

from collections.abc import Callable

import pytest

from redpaxos.paxos.consensus.decision_broadcaster import UNSENT_COUNT
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.election.candidate import ELECTION, Campaigning, Candidate, InOffice, PreVoting, Waiting
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import (
    ACCEPTORS,
    EVERYONE,
    NOTHING,
    CancelTimer,
    Effects,
    Send,
    StartTimer,
    sending,
    sending_local,
)
from redpaxos.protocol.messages.leadership import Resigned
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Begin,
    Chosen,
    Deposed,
    Elected,
    Expired,
    Following,
    PrepareToStop,
    StartCampaign,
    StepDown,
    TakeLeadership,
)
from redpaxos.protocol.messages.wire import Accepted, Decided, Echo, Heartbeat, Probe, ProbeReply
from redpaxos.protocol.settings import Settings
from tests.helpers.node_context import FIRST, SETTINGS, batch, context, started
from tests.paxos.election.candidates import (
    ELECTION_TIMER,
    FIRST_NUMBER,
    LEADER,
    TRANSFEREES_PROBE,
    following,
    leaderless,
    new_candidate,
    pre_voting,
)

BEATS_PER_CHECK = 3
RESIGNING = sending(EVERYONE, Resigned(FIRST)) + sending_local(StepDown())


def campaigning() -> Candidate:
    """Return a candidate whose proposer is in phase 1."""
    candidate = pre_voting()
    candidate.handle("a1", leaderless())
    candidate.handle("a2", leaderless())
    return candidate


def leading() -> Candidate:
    """Return a leader at FIRST that has sent its first heartbeat."""
    candidate = campaigning()
    candidate.handle("p1", Elected(FIRST, 0))
    return candidate


def heartbeats(ballot: Ballot, chosen_through: int = 0) -> tuple[Send, ...]:
    """Return what a leader sends at each heartbeat."""
    return (Send(EVERYONE, Heartbeat(ballot, chosen_through, value_bytes=1024 * 1024, has_room=True)),)


# ---- following -------------------------------------------------------------------------------------------------------


def test_the_first_election_starts_after_a_random_delay() -> None:
    assert new_candidate().handle("p1", Begin()) == Effects(
        timers=(StartTimer(ELECTION, 0.0, SETTINGS.election_jitter_seconds),)
    )


def test_a_node_that_sees_a_leader_follows_it() -> None:
    candidate = new_candidate()
    assert candidate.handle("p2", Heartbeat(LEADER, 0)) == Effects(
        timers=(ELECTION_TIMER,), send_local=(Following("p2"),)
    )
    assert candidate.handle("p2", Heartbeat(LEADER, 4)) == Effects(timers=(ELECTION_TIMER,))


def test_a_leader_of_a_higher_ballot_is_followed_instead_and_one_of_a_lower_ballot_is_not() -> None:
    candidate = following()
    higher = Ballot(4, "p3")
    assert candidate.handle("p3", Heartbeat(higher, 0)).send_local == (Following("p3"),)
    assert candidate.handle("p2", Heartbeat(LEADER, 0)) == NOTHING


def test_a_heartbeat_that_the_owner_of_its_ballot_did_not_send_is_ignored() -> None:
    assert new_candidate().handle("p3", Heartbeat(LEADER, 0)) == NOTHING


def test_a_leader_does_not_follow_its_own_heartbeat() -> None:
    candidate = leading()
    assert candidate.handle("p1", Heartbeat(FIRST, 0)) == NOTHING
    assert isinstance(candidate.phase, InOffice)


def test_seeing_a_leader_ends_a_pre_vote() -> None:
    candidate = pre_voting()
    assert candidate.handle("p2", Heartbeat(LEADER, 0)).send_local == (Following("p2"),)
    assert candidate.handle("a1", leaderless()) + candidate.handle("a2", leaderless()) == NOTHING


@pytest.mark.parametrize("make", [campaigning, leading])
def test_a_candidate_or_leader_that_sees_another_leader_steps_down(make: Callable[[], Candidate]) -> None:
    candidate = make()
    assert candidate.handle("p2", Heartbeat(LEADER, 0)) == sending_local(StepDown())
    assert candidate.handle("p1", Deposed(FIRST)).send_local == (Following("p2"),)
    assert candidate.handle("p2", Heartbeat(LEADER, 0)).send_local == ()


def test_a_candidate_ignores_a_leader_that_its_campaign_deposes() -> None:
    candidate = pre_voting()
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(highest=LEADER))
    for lower in (LEADER, Ballot(4, "p0")):
        assert candidate.handle(lower.node, Heartbeat(lower, 0)) == NOTHING
    assert isinstance(candidate.phase, Campaigning)
    assert candidate.handle("p2", Heartbeat(Ballot(4, "p2"), 0)) == sending_local(StepDown())


def test_a_leader_ignores_one_of_a_lower_ballot() -> None:
    candidate = leading()
    assert candidate.handle("p0", Heartbeat(Ballot(1, "p0"), 0)) == NOTHING
    assert isinstance(candidate.phase, InOffice)


def test_a_failed_campaign_hides_no_leader_of_a_lower_ballot() -> None:
    candidate = campaigning()
    candidate.handle("p1", Deposed(Ballot(9, "p1")))
    assert candidate.handle("p2", Heartbeat(LEADER, 0)).send_local == (Following("p2"),)
    assert candidate.highest == Ballot(9, "p1")


# ---- pre-votes and campaigns -----------------------------------------------------------------------------------------


def test_a_follower_without_its_leader_asks_the_acceptors_before_it_campaigns() -> None:
    candidate = following()
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(
        send=(Send(ACCEPTORS, Probe(FIRST_NUMBER + 1)),), timers=(ELECTION_TIMER,), send_local=(Following(""),)
    )
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(
        send=(Send(ACCEPTORS, Probe(FIRST_NUMBER + 2)),), timers=(ELECTION_TIMER,)
    )


def test_a_campaign_needs_a_quorum_that_sees_no_leader() -> None:
    candidate = pre_voting()
    assert candidate.handle("a1", leaderless()) == NOTHING
    assert candidate.handle("a1", leaderless()) == NOTHING
    assert candidate.handle("a9", leaderless()) == NOTHING
    assert candidate.handle("a2", leaderless(number=7)) == NOTHING
    assert candidate.handle("a3", leaderless()) == sending_local(StartCampaign(ZERO))
    assert isinstance(candidate.phase, Campaigning)


def test_chained_a_node_that_is_only_cut_off_from_the_leader_does_not_campaign() -> None:
    candidate = following()
    for number in range(1, 20):
        candidate.handle("p1", Expired(ELECTION))
        candidate.handle("a1", leaderless(number))
        assert candidate.handle("a2", ProbeReply(FIRST_NUMBER + number, True, LEADER, 0)) == NOTHING
    assert isinstance(candidate.phase, PreVoting)


def test_a_campaign_exceeds_every_ballot_seen() -> None:
    candidate = pre_voting()
    candidate.handle("a1", leaderless(highest=Ballot(8, "p3")))
    assert candidate.handle("a2", leaderless(highest=LEADER)) == sending_local(StartCampaign(Ballot(8, "p3")))


def test_an_unanswered_campaign_is_given_up_for_another_pre_vote() -> None:
    candidate = campaigning()
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(
        send=(Send(ACCEPTORS, Probe(FIRST_NUMBER + 2)),), timers=(ELECTION_TIMER,), send_local=(StepDown(),)
    )
    assert candidate.handle("p1", Deposed(FIRST)) == NOTHING
    assert isinstance(candidate.phase, PreVoting)


def leads_by(probe: int, timeout_count: int) -> bool:
    """Return whether a candidate campaigns if a quorum replies to this pre-vote after `timeout_count` timeouts."""
    candidate = pre_voting()
    for number in range(2, timeout_count + 2):
        assert candidate.handle("p1", Expired(ELECTION)).send == (Send(ACCEPTORS, Probe(FIRST_NUMBER + number)),)
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(probe))
    return isinstance(candidate.phase, Campaigning)


def test_each_failed_attempt_doubles_the_wait_for_answers() -> None:
    assert [leads_by(1, timeout_count) for timeout_count in (0, 1)] == [True, False]
    assert [leads_by(2, timeout_count) for timeout_count in (1, 2, 3)] == [True, True, False]
    assert [leads_by(4, timeout_count) for timeout_count in (3, 6, 7)] == [True, True, False]


def test_no_attempt_waits_forever() -> None:
    assert [leads_by(probe, 1000) for probe in (1000 - 41, 1000 - 40)] == [False, True]


def test_a_campaign_waits_as_long_as_the_pre_vote_before_it() -> None:
    candidate = pre_voting()
    candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(2))
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(timers=(ELECTION_TIMER,))
    assert StepDown() in candidate.handle("p1", Expired(ELECTION)).send_local


def test_late_answers_increase_the_jitter() -> None:
    candidate = pre_voting()
    for _ in range(2):
        candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(2))
    late = StartTimer(ELECTION, SETTINGS.election_timeout_seconds, 2 * SETTINGS.election_jitter_seconds)
    assert late in candidate.handle("p1", Deposed(LEADER)).timers


def test_a_follower_uses_the_plain_jitter_again() -> None:
    candidate = pre_voting()
    for _ in range(2):
        candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(2))
    candidate.handle("p1", Deposed(LEADER))
    assert candidate.handle("p2", Heartbeat(LEADER, 0)).timers == (ELECTION_TIMER,)
    assert candidate.handle("p1", Expired(ELECTION)).timers == (ELECTION_TIMER,)


def test_the_longer_wait_for_answers_outlasts_a_leader() -> None:
    candidate = pre_voting()
    for _ in range(2):
        candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(2))
    candidate.handle("p1", Deposed(LEADER))
    candidate.handle("p2", Heartbeat(LEADER, 0))
    for _ in range(2):
        candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(4))
    assert isinstance(candidate.phase, Campaigning)


def test_an_acceptor_that_sees_a_leader_again_does_not_count() -> None:
    candidate = pre_voting()
    candidate.handle("a1", leaderless())
    candidate.handle("a1", ProbeReply(FIRST_NUMBER + 1, True, LEADER, 0))
    assert candidate.handle("a2", leaderless()) == NOTHING


def test_a_leader_waits_for_echoes_as_long_as_promises_took() -> None:
    candidate = pre_voting()
    candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(number=2))
    candidate.handle("p1", Expired(ELECTION))
    candidate.handle("p1", Elected(FIRST, 0))
    for _ in range(3 * BEATS_PER_CHECK - 1):
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_quick_echoes_shorten_the_wait_after_a_long_election() -> None:
    candidate = pre_voting()
    for _ in range(6):
        candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(number=4))
    candidate.handle("p1", Elected(FIRST, 0))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, Echo(FIRST))
    for _ in range(2 * BEATS_PER_CHECK - 1):
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_a_leader_with_late_echoes_waits_longer_the_next_time() -> None:
    candidate = leading()
    for _ in range(BEATS_PER_CHECK - 1):
        candidate.handle("p1", Expired(HEARTBEAT))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, Echo(FIRST))
    for _ in range(2 * BEATS_PER_CHECK):
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_a_campaign_continues_while_it_makes_progress() -> None:
    candidate = campaigning()
    candidate.handle("p1", Chosen(0, FIRST, b""))
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(timers=(ELECTION_TIMER,))
    assert isinstance(candidate.phase, Campaigning)
    assert StepDown() in candidate.handle("p1", Expired(ELECTION)).send_local


def test_a_refused_candidate_waits_before_it_asks_again() -> None:
    candidate = campaigning()
    assert candidate.handle("p1", Deposed(LEADER)) == Effects(
        timers=(CancelTimer(HEARTBEAT), ELECTION_TIMER), send_local=(Following(""),)
    )
    assert candidate.highest == LEADER


def test_constrained_a_candidate_that_is_behind_skips_one_election_only() -> None:
    candidate = new_candidate()
    leads: list[int] = []
    for number in range(1, 8):
        candidate.handle("p1", Expired(ELECTION))
        results = [
            candidate.handle(acceptor, leaderless(number, chosen_through=UNSENT_COUNT + 1))
            for acceptor in ("a1", "a2", "a3")
        ]
        leads += [number] * results.count(sending_local(StartCampaign(ZERO)))
    assert leads[0] == 2


def test_a_candidate_that_lacks_only_what_the_leader_held_back_skips_no_election() -> None:
    candidate = pre_voting(next_slot=5)
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(chosen_through=5 + UNSENT_COUNT))
    assert isinstance(candidate.phase, Campaigning)


def test_a_candidate_that_has_caught_up_skips_no_election() -> None:
    candidate = new_candidate()
    candidate.handle("p2", Heartbeat(LEADER, 1))
    candidate.handle("p1", Expired(ELECTION))
    assert candidate.handle("a1", leaderless()) + candidate.handle("a2", leaderless()) == NOTHING
    candidate.handle("p1", Chosen(0, LEADER, batch()))
    assert candidate.handle("p1", Expired(ELECTION)).send_local == (), "it had no leader that it could lose"
    assert candidate.handle("a1", leaderless(2)) + candidate.handle("a2", leaderless(2)) == sending_local(
        StartCampaign(LEADER)
    )


# ---- leading ---------------------------------------------------------------------------------------------------------


def test_an_elected_leader_sends_a_heartbeat_immediately() -> None:
    candidate = campaigning()
    assert candidate.handle("p1", Elected(FIRST, 0)) == Effects(
        send=heartbeats(FIRST),
        timers=(CancelTimer(ELECTION), StartTimer(HEARTBEAT, SETTINGS.heartbeat_seconds)),
        send_local=(Following("p1"),),
    )


def test_heartbeats_say_up_to_where_slots_are_chosen() -> None:
    candidate = leading()
    candidate.handle("p1", Chosen(0, FIRST, batch()))
    assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST, 1)


def test_quorum_loss_a_leader_that_no_quorum_echoes_resigns() -> None:
    candidate = leading()
    for _ in range(BEATS_PER_CHECK - 1):
        candidate.handle("a1", Echo(FIRST))
        assert HEARTBEAT in started(candidate.handle("p1", Expired(HEARTBEAT)))
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING
    candidate.handle("p1", Deposed(FIRST))
    assert candidate.phase == Waiting(ZERO)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == NOTHING


def test_a_leader_that_loses_its_quorum_resigns_at_the_next_check() -> None:
    candidate = leading()
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, Echo(FIRST))
    for _ in range(2 * BEATS_PER_CHECK - 1):
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_a_burst_of_published_requests_postpones_the_quorum_check_for_a_limited_time() -> None:
    candidate = leading()
    candidate._context.time.burst_until = 1.0  # noqa: SLF001 - the actor sets it.
    for _ in range(10 * BEATS_PER_CHECK - 1):
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_a_leader_that_a_quorum_echoes_never_resigns() -> None:
    candidate = leading()
    for _ in range(5 * BEATS_PER_CHECK):
        candidate.handle("a1", Echo(FIRST))
        candidate.handle("a3", Echo(FIRST))
        assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)


@pytest.mark.parametrize(("source", "ballot"), [("a2", LEADER), ("a9", FIRST), ("a1", FIRST)])
def test_repeated_echoes_and_those_of_other_ballots_or_nodes_do_not_count(source: str, ballot: Ballot) -> None:
    candidate = leading()
    candidate.handle("a1", Echo(FIRST))
    candidate.handle(source, Echo(ballot))
    for _ in range(BEATS_PER_CHECK - 1):
        candidate.handle("p1", Expired(HEARTBEAT))
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


def test_messages_that_do_not_fit_the_phase_are_ignored() -> None:
    assert following().handle("a1", Echo(LEADER)) == NOTHING
    assert leading().handle("p1", Expired(ELECTION)) == NOTHING
    assert following().handle("p1", Expired(HEARTBEAT)) == NOTHING
    assert following().handle("p1", Expired("retry")) == NOTHING
    assert following().handle("p1", Deposed(FIRST)) == NOTHING


def test_the_check_for_echoes_waits_for_two_beats_at_least() -> None:
    slow = Settings(heartbeat_seconds=0.1, election_timeout_seconds=0.1)
    candidate = Candidate(context(settings=slow), 0)
    candidate.handle("p1", Elected(FIRST, 0))
    assert candidate.handle("p1", Expired(HEARTBEAT)).send == heartbeats(FIRST)
    assert candidate.handle("p1", Expired(HEARTBEAT)) == RESIGNING


# ---- under load ------------------------------------------------------------------------------------------------------


def test_a_leaders_decisions_postpone_the_next_election() -> None:
    candidate = Candidate(context(time=(time := CycleTime())), 0)
    time.milliseconds = 1000
    candidate.handle("p2", Heartbeat(LEADER, 0))
    time.milliseconds = 1070
    assert candidate.handle("p2", Decided(LEADER, 0, b"")) == NOTHING
    assert candidate.handle("p1", Expired(ELECTION)) == Effects(timers=(StartTimer(ELECTION, 0.07),))
    assert candidate.handle("p1", Expired(ELECTION)).send != ()


def test_votes_at_the_leaders_ballot_count_as_echoes() -> None:
    candidate = new_candidate()
    candidate.handle("p1", Elected(FIRST, 0))
    for _ in range(20):
        for acceptor in ("a1", "a2"):
            candidate.handle(acceptor, Accepted(FIRST, 0, 0))
        assert StepDown() not in candidate.handle("p1", Expired(HEARTBEAT)).send_local


# ---- leadership transfer ---------------------------------------------------------------------------------------------


def test_a_node_that_is_told_to_take_leadership_campaigns_without_a_pre_vote() -> None:
    candidate = following()
    assert candidate.handle("p1", TakeLeadership(LEADER)) == Effects(
        timers=(ELECTION_TIMER,), send_local=(StartCampaign(LEADER),)
    )
    assert isinstance(candidate.phase, Campaigning)
    assert candidate.handle("p1", TakeLeadership(LEADER)) == NOTHING


@pytest.mark.parametrize(
    ("source", "number"),
    [
        ("a1", TRANSFEREES_PROBE),
        ("x1", TRANSFEREES_PROBE),
        ("a2", 0),
        ("a2", FIRST_NUMBER),
        ("a2", FIRST_NUMBER + (1 << 29)),
        ("a2", TRANSFEREES_PROBE + (1 << 29)),
    ],
    ids=[
        "again",
        "no acceptor",
        "a learner's",
        "one that was not asked",
        "the first of another incarnation",
        "another incarnation's",
    ],
)
def test_a_transferee_campaigns_only_after_a_quorum_has_answered_this_incarnation(source: str, number: int) -> None:
    """PMS 2.2: a proposal number is used once, even by a node that has forgotten using it."""
    candidate = new_candidate()
    candidate.handle("p2", Heartbeat(LEADER, 0))
    candidate.handle("a1", ProbeReply(TRANSFEREES_PROBE, True, LEADER, 0))
    candidate.handle(source, ProbeReply(number, True, LEADER, 0))
    assert candidate.handle("p1", TakeLeadership(LEADER)).send_local == ()
    assert not isinstance(candidate.phase, Campaigning)
    promised = Ballot(5, "p1")
    candidate.handle("a2", ProbeReply(TRANSFEREES_PROBE, True, promised, 0))
    assert candidate.handle("p1", TakeLeadership(LEADER)).send_local == (StartCampaign(promised),)


def test_a_restarted_node_takes_over_as_soon_as_a_quorum_has_answered_its_probe():
    candidate = new_candidate()
    candidate.handle("p2", Heartbeat(LEADER, 0))
    (probe,) = candidate.handle("p1", TakeLeadership(LEADER)).send
    promised = Ballot(5, "p1")
    reply = ProbeReply(probe.message.number, True, promised, 0)
    for source in ("a1", "a1", "x1"):
        assert candidate.handle(source, reply) == NOTHING
    assert candidate.handle("a2", reply).send_local == (StartCampaign(promised),)
    assert candidate.handle("a3", reply) == NOTHING


def test_a_late_reply_does_not_repeat_a_takeover_that_has_failed():
    candidate = new_candidate()
    candidate.handle("p2", Heartbeat(LEADER, 0))
    (probe,) = candidate.handle("p1", TakeLeadership(LEADER)).send
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, ProbeReply(TRANSFEREES_PROBE, True, LEADER, 0))
    assert candidate.handle("p1", TakeLeadership(LEADER)).send_local == (StartCampaign(LEADER),)
    candidate.handle("p1", Deposed(Ballot(9, "p3")))
    assert candidate.handle("a3", ProbeReply(probe.message.number, True, LEADER, 0)) == NOTHING


def test_incarnations_of_a_node_use_different_pre_vote_numbers() -> None:
    numbers = []
    for incarnation in (1, 2, (1 << 32) + 2):
        (send,) = Candidate(context(incarnation=incarnation), 0).handle("p1", Expired(ELECTION)).send
        assert isinstance(send.message, Probe)
        numbers.append(send.message.number)
    assert numbers == [(1 << 29) + 1, (2 << 29) + 1, (2 << 29) + 1], "the last 32 bits are drawn"


def test_heartbeats_of_the_old_leader_do_not_end_its_transferees_campaign() -> None:
    candidate = following()
    candidate.handle("p1", TakeLeadership(LEADER))
    assert candidate.handle("p2", Heartbeat(LEADER, 7)) == NOTHING
    assert isinstance(candidate.phase, Campaigning)
    # The campaign does time out, because the old leader may have resumed.
    assert StepDown() in candidate.handle("p1", Expired(ELECTION)).send_local
    assert candidate.handle("p2", Heartbeat(LEADER, 7)).send_local == (Following("p2"),)


def test_another_leader_ends_a_transferees_campaign() -> None:
    candidate = following()
    candidate.handle("p1", TakeLeadership(LEADER))
    higher = Ballot(4, "p3")
    assert candidate.handle("p3", Heartbeat(higher, 0)) == sending_local(StepDown())
    assert candidate.handle("p1", Deposed(higher)).send_local == (Following("p3"),)
    # The old leader's request does not outlive the campaign.
    assert candidate.handle("p1", TakeLeadership(higher)).send_local == (StartCampaign(higher),)
    assert candidate.handle("p2", Heartbeat(LEADER, 7)) == NOTHING


def test_a_late_request_of_a_former_leader_is_ignored() -> None:
    assert following().handle("p1", TakeLeadership(FIRST)) == NOTHING


def test_after_a_resignation_the_next_election_begins_early() -> None:
    candidate = following()
    candidate.handle("p2", Decided(LEADER, 0, batch()))
    effects = candidate.handle("p2", Resigned(LEADER))
    assert effects.send_local == (Following(""),)
    (timer,) = started(effects).values()
    assert (timer.name, timer.after_seconds) == (ELECTION, 0.0)
    assert 0.0 < timer.jitter_seconds < SETTINGS.election_timeout_seconds, "not all followers should begin at once"
    assert isinstance(candidate.handle("p1", Expired(ELECTION)).send[0].message, Probe)


def test_after_a_resignation_the_transferee_begins_before_the_others() -> None:
    (transferee,) = started(following().handle("p2", Resigned(LEADER, "p1"))).values()
    (others,) = started(following().handle("p2", Resigned(LEADER, "p3"))).values()
    assert transferee == StartTimer(ELECTION, 0.0)
    assert (
        transferee.after_seconds + transferee.jitter_seconds < others.after_seconds < SETTINGS.election_timeout_seconds
    )
    assert others.jitter_seconds > 0.0, "they should not begin all at once"


def test_a_leader_names_a_transferee_that_echoed_lately_and_can_lead() -> None:
    candidate = pre_voting()
    for acceptor, priority in (("a1", 1), ("a2", 0), ("a3", 2)):
        candidate.handle(acceptor, ProbeReply(FIRST_NUMBER + 1, False, ZERO, 0, priority=priority))
    assert candidate.transferee == ""
    candidate.handle("p1", Elected(FIRST, 0))
    assert candidate.transferee == ""
    candidate.handle("a2", Echo(FIRST))
    assert candidate.transferee == "", "there is no proposer beside it"
    candidate.handle("a1", Echo(FIRST))
    assert candidate.transferee == "a1"
    for _ in range(BEATS_PER_CHECK):
        candidate.handle("p1", Expired(HEARTBEAT))
    assert candidate.transferee == "a1", "it echoed before the last check"
    candidate.handle("a3", Echo(FIRST))
    assert candidate.transferee == "a3", "whose priority is higher"


def test_a_leader_does_not_name_itself_as_transferee() -> None:
    candidate = Candidate(context("a1"), 0)
    candidate.handle("a1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, ProbeReply(FIRST_NUMBER + 1, False, ZERO, 0, priority=1))
    candidate.handle("a1", Elected(Ballot(1, "a1"), 0))
    candidate.handle("a1", Echo(Ballot(1, "a1")))
    assert candidate.transferee == ""
    candidate.handle("a2", Echo(Ballot(1, "a1")))
    assert candidate.transferee == "a2"


@pytest.mark.parametrize(("source", "ballot"), [("p3", LEADER), ("p1", FIRST)])
def test_only_the_leader_that_is_followed_can_resign(source: str, ballot: Ballot) -> None:
    assert following().handle(source, Resigned(ballot)) == NOTHING
    assert leading().handle(source, Resigned(ballot)) == NOTHING


def test_a_node_that_is_about_to_stop_campaigns_no_more() -> None:
    candidate = following()
    assert candidate.handle("p1", PrepareToStop()) == NOTHING
    assert candidate.handle("p1", Expired(ELECTION)).send_local == (Following(""),)
    assert [candidate.handle(acceptor, leaderless()) for acceptor in ("a1", "a2", "a3")] == [NOTHING] * 3
    assert candidate.handle("p1", Expired(ELECTION)).send_local == ()
    assert candidate.handle("p1", TakeLeadership(LEADER)) == NOTHING
    assert campaigning().handle("p1", PrepareToStop()) == sending_local(StepDown())


def test_a_node_that_is_about_to_stop_does_not_campaign_after_its_pre_vote() -> None:
    candidate = pre_voting()
    candidate.handle("a1", leaderless())
    candidate.handle("p1", PrepareToStop())
    assert candidate.handle("a2", leaderless()) == NOTHING
    assert candidate.handle("a3", leaderless()) == NOTHING


def test_decisions_of_a_leader_that_is_not_followed_postpone_no_election() -> None:
    candidate = following()
    candidate.handle("p3", Decided(Ballot(2, "p3"), 0, b""))
    assert Following("") in candidate.handle("p1", Expired(ELECTION)).send_local


def test_a_candidate_that_is_behind_again_skips_an_election_again() -> None:
    candidate = pre_voting(next_slot=5)
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(chosen_through=5))
    assert isinstance(candidate.phase, Campaigning)
    candidate.handle("p1", Deposed(LEADER))
    candidate.handle("p1", Expired(ELECTION))
    for acceptor in ("a1", "a2"):
        candidate.handle(acceptor, leaderless(2, chosen_through=UNSENT_COUNT + 6))
    assert isinstance(candidate.phase, Waiting)
