"""A decree's proposer: classic single-decree Paxos, in slot 0 of a group of its own, with any number of competitors."""

from itertools import permutations

import pytest

from redpaxos.paxos.consensus.decree_proposer import BACK_OFF, DecreeProposer
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.consensus.proposer_phases import Idle, Leading, Preparing
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, CancelTimer, Effects, Send, StartTimer, sending_local
from redpaxos.protocol.errors import StaleStoreError
from redpaxos.protocol.groups import FOUNDING, decree_group, members_group
from redpaxos.protocol.messages.local import (
    Chosen,
    ConflictingVotes,
    Deposed,
    Elected,
    Expired,
    FindDecision,
    Propose,
    Undecided,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.wire import Accept, Nack, Prepare, Promise, Vote
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import RoundUsed
from redpaxos.protocol.values import Command
from tests.helpers.node_context import BLUE, FIRST, RED, SETTINGS, batch, context, empty_store, started

GROUP = decree_group("colour")
HIGH = Ballot(7, "p2")
RETRYING = StartTimer(RETRY, SETTINGS.retry_seconds, SETTINGS.retry_seconds)


def new_proposer(settings: Settings = SETTINGS) -> DecreeProposer:
    """Return a proposer without work."""
    return DecreeProposer(GROUP, context(settings=settings), empty_store())


def proposing(*commands: Command, settings: Settings = SETTINGS) -> DecreeProposer:
    """Return a proposer in phase 1 with these commands."""
    proposer = new_proposer(settings)
    proposer.handle("p1", Propose(commands or (BLUE,)))
    return proposer


def promised(proposer: DecreeProposer, *votes: Vote) -> Effects:
    """Let two acceptors promise the proposer's ballot."""
    assert isinstance(proposer.phase, Preparing)
    promise = Promise(proposer.phase.ballot, 0, END_SLOT, votes)
    return proposer.handle("a1", promise) + proposer.handle("a2", promise)


def refused(proposer: DecreeProposer, by: Ballot = HIGH) -> Effects:
    """Let an acceptor refuse the proposer's ballot."""
    assert isinstance(proposer.phase, Preparing | Leading)
    return proposer.handle("a1", Nack(proposer.phase.ballot, by))


def test_work_begins_a_campaign_immediately() -> None:
    assert new_proposer().handle("p1", Propose((BLUE,))) == Effects(
        persist=(RoundUsed(GROUP, 1),), send=(Send(ACCEPTORS, Prepare(FIRST, 0)),), timers=(RETRYING,)
    )


def test_one_command_is_proposed_and_only_in_slot_zero() -> None:
    proposer = proposing(BLUE, RED)
    promised(proposer)
    assert proposer.flush().send == (Send(ACCEPTORS, Accept(FIRST, 0, batch(BLUE), 0)),)
    assert proposer.flush() == NOTHING


def test_p2c_a_found_value_is_proposed_instead_of_a_new_one() -> None:
    proposer = proposing()
    effects = promised(proposer, Vote(0, Ballot(1, "p0"), batch(RED)))
    assert effects.send == (Send(ACCEPTORS, Accept(FIRST, 0, batch(RED), 0)),)
    assert proposer.flush() == NOTHING


def test_the_decision_ends_all_work() -> None:
    proposer = proposing(BLUE, RED)
    promised(proposer)
    proposer.flush()
    assert proposer.handle("p1", Chosen(0, FIRST, batch(BLUE))) == Effects(
        timers=(CancelTimer(RETRY), CancelTimer(BACK_OFF))
    )
    assert proposer.queue.size_bytes == 0
    assert isinstance(proposer.phase, Idle)
    assert not proposer.queue
    assert proposer.handle("p1", Expired(BACK_OFF)) == NOTHING


# ---- refusals --------------------------------------------------------------------------------------------------------


def test_a_rejected_proposer_backs_off_with_full_jitter_and_reports_that_it_stopped() -> None:
    assert refused(proposing()) == Effects(
        timers=(CancelTimer(RETRY), StartTimer(BACK_OFF, 0.0, SETTINGS.backoff_base_seconds * 2)),
        send_local=(Withdrawn(()), Deposed(HIGH)),
    )


def test_after_its_backoff_it_goes_straight_above_the_ballot_that_it_lost_to() -> None:
    proposer = proposing()
    refused(proposer)
    effects = proposer.handle("p1", Expired(BACK_OFF))
    assert (effects.persist, effects.send) == ((RoundUsed(GROUP, 8),), (Send(ACCEPTORS, Prepare(Ballot(8, "p1"), 0)),))


def test_the_backoff_doubles_up_to_a_cap() -> None:
    proposer = proposing()
    ceilings = []
    for round_ in range(10, 50):
        ceilings.append(started(refused(proposer, Ballot(round_, "p2")))[BACK_OFF].jitter_seconds)
        proposer.handle("p1", Expired(BACK_OFF))
    assert ceilings[:4] == pytest.approx([0.04, 0.08, 0.16, 0.32])
    assert ceilings[-1] == max(ceilings) == SETTINGS.backoff_cap_seconds


@pytest.mark.parametrize(
    ("group", "factors"), [(GROUP, [2, 4, 8]), (FOUNDING, [1, 1, 1]), (members_group(1), [1, 1, 1])]
)
def test_resends_become_rarer_unless_the_cluster_waits_for_its_id_or_members(group: str, factors: list[int]) -> None:
    proposer = DecreeProposer(group, context(), empty_store())
    proposer.handle("p1", Propose((BLUE,)))
    pauses = [started(proposer.handle("p1", Expired(RETRY)))[RETRY].after_seconds for _ in factors]
    assert pauses == [factor * SETTINGS.retry_seconds for factor in factors]


def test_more_work_does_not_cut_a_backoff_short() -> None:
    proposer = proposing()
    refused(proposer)
    assert proposer.handle("p1", Propose((RED,))) == NOTHING
    assert proposer.handle("p1", FindDecision()) == NOTHING


def test_a_value_refused_in_phase_two_is_proposed_again_after_the_backoff() -> None:
    proposer = proposing(BLUE)
    promised(proposer)
    proposer.flush()
    refused(proposer)
    proposer.handle("p1", Expired(BACK_OFF))
    promised(proposer)
    assert proposer.flush().send == (
        Send(ACCEPTORS, Accept(Ballot(8, "p1"), 0, batch(BLUE, ballot=Ballot(8, "p1")), 0)),
    )


def test_after_a_backoff_without_work_nothing_happens_and_refusals_are_forgotten() -> None:
    proposer = proposing()
    refused(proposer)
    proposer.handle("p1", Withdraw((BLUE,)))
    assert proposer.handle("p1", Expired(BACK_OFF)) == NOTHING
    assert proposer.handle("p1", Propose((RED,))).send == (Send(ACCEPTORS, Prepare(Ballot(8, "p1"), 0)),)
    assert started(refused(proposer, Ballot(9, "p2")))[BACK_OFF].jitter_seconds == SETTINGS.backoff_base_seconds * 2


def test_a_proposer_that_was_refused_once_and_then_ran_out_of_work_takes_work_again() -> None:
    proposer = proposing()
    refused(proposer)
    proposer.handle("p1", Expired(BACK_OFF))
    proposer.handle("p1", Withdraw((BLUE,)))
    assert isinstance(proposer.phase, Idle)
    assert proposer.handle("p1", Propose((RED,))).send == (Send(ACCEPTORS, Prepare(Ballot(9, "p1"), 0)),)


# ---- withdrawing -----------------------------------------------------------------------------------------------------


def test_not_done_is_reported_only_for_commands_that_were_never_proposed() -> None:
    proposer = proposing(BLUE)
    assert proposer.handle("p1", Withdraw((BLUE,))) == sending_local(Withdrawn((BLUE,))) + Effects(
        timers=(CancelTimer(RETRY),)
    )
    assert isinstance(proposer.phase, Idle)
    proposer = proposing(BLUE)
    promised(proposer)
    proposer.flush()
    assert proposer.handle("p1", Withdraw((BLUE,))) == sending_local(Withdrawn(()))
    refused(proposer)
    assert proposer.handle("p1", Withdraw((BLUE,))) == sending_local(Withdrawn(()))
    assert proposer.handle("p1", Expired(BACK_OFF)).send != ()


def test_a_proposed_command_is_not_withdrawn_although_it_was_asked_for_twice() -> None:
    proposer = proposing(BLUE, BLUE)
    promised(proposer)
    proposer.flush()
    assert proposer.handle("p1", Withdraw((BLUE,))) == sending_local(Withdrawn(()))


def test_withdrawing_some_commands_continues_with_the_rest() -> None:
    proposer = proposing(BLUE, RED)
    assert proposer.handle("p1", Withdraw((BLUE,))) == sending_local(Withdrawn((BLUE,)))
    assert isinstance(proposer.phase, Preparing)


# ---- queries ---------------------------------------------------------------------------------------------------------


def test_a_query_is_answered_with_undecided_when_a_quorum_has_not_voted() -> None:
    proposer = new_proposer()
    assert proposer.handle("p1", FindDecision()).send == (Send(ACCEPTORS, Prepare(FIRST, 0)),)
    assert promised(proposer).send_local == (Elected(FIRST, 0), Undecided())
    assert isinstance(proposer.phase, Idle)
    assert proposer.handle("p1", Expired(RETRY)) == NOTHING


def test_a_query_that_was_answered_is_not_asked_again() -> None:
    proposer = new_proposer()
    proposer.handle("p1", FindDecision())
    promised(proposer)
    assert proposer.handle("p1", Expired(BACK_OFF)) == NOTHING


def test_a_query_is_never_answered_by_promises_older_than_itself() -> None:
    proposer = proposing(BLUE)
    assert proposer.handle("p1", FindDecision()).send == (Send(ACCEPTORS, Prepare(Ballot(2, "p1"), 0)),)
    proposer = proposing(BLUE)
    promised(proposer)
    proposer.handle("p1", Withdraw((BLUE,)))
    proposer.handle("p1", FindDecision())
    assert proposer.handle("a3", Promise(FIRST, 0, END_SLOT, ())) == NOTHING


def test_a_query_waits_for_the_decision_if_a_value_is_in_flight() -> None:
    proposer = proposing(BLUE)
    promised(proposer)
    proposer.flush()
    assert proposer.handle("p1", FindDecision()) == NOTHING
    assert isinstance(proposer.phase, Leading)


def test_a_query_proposes_a_value_that_it_finds() -> None:
    proposer = new_proposer()
    proposer.handle("p1", FindDecision())
    effects = promised(proposer, Vote(0, Ballot(1, "p0"), batch(RED)))
    assert effects.send == (Send(ACCEPTORS, Accept(FIRST, 0, batch(RED), 0)),)
    assert Undecided() not in effects.send_local


def test_a_query_waits_for_the_decision_if_there_is_work() -> None:
    proposer = new_proposer()
    proposer.handle("p1", FindDecision())
    proposer.handle("p1", Propose((BLUE,)))
    assert Undecided() not in promised(proposer).send_local
    assert proposer.flush().send == (Send(ACCEPTORS, Accept(FIRST, 0, batch(BLUE), 0)),)


def test_a_query_that_was_refused_is_asked_again_after_the_backoff() -> None:
    proposer = new_proposer()
    proposer.handle("p1", FindDecision())
    refused(proposer)
    assert proposer.handle("p1", Expired(BACK_OFF)).send == (Send(ACCEPTORS, Prepare(Ballot(8, "p1"), 0)),)


def test_after_a_refused_query_was_answered_undecided_a_proposal_begins_immediately() -> None:
    proposer = new_proposer()
    proposer.handle("p1", FindDecision())
    refused(proposer)
    proposer.handle("p1", Expired(BACK_OFF))
    assert Undecided() in promised(proposer).send_local
    assert proposer.handle("p1", Propose((BLUE,))).send == (Send(ACCEPTORS, Prepare(Ballot(9, "p1"), 0)),)


def test_a_query_begins_a_new_campaign_after_all_work_was_withdrawn() -> None:
    proposer = proposing(BLUE)
    promised(proposer)
    proposer.handle("p1", Withdraw((BLUE,)))
    assert proposer.flush() == NOTHING
    assert proposer.handle("p1", FindDecision()).send == (Send(ACCEPTORS, Prepare(Ballot(2, "p1"), 0)),)


def test_an_unanswered_decree_is_sent_again_less_and_less_often() -> None:
    proposer = proposing(BLUE)
    waits = [proposer.handle("p1", Expired(RETRY)).timers[0] for _ in range(5)]
    factors = [2, 4, 8, 8, 8]
    assert waits == [
        StartTimer(RETRY, SETTINGS.retry_seconds * factor, SETTINGS.retry_seconds * factor) for factor in factors
    ]


# ---- a ballot that was used twice ------------------------------------------------------------------------------------

TWICE = Ballot(1, "p0")
VOTES = {"a1": RED, "a2": BLUE, "a3": RED}


def voted(command: Command, ballot: Ballot = TWICE) -> Promise:
    """Return the promise of an acceptor that voted for this command."""
    return Promise(FIRST, 0, END_SLOT, (Vote(0, ballot, batch(command)),))


@pytest.mark.parametrize("order", list(permutations(VOTES)))
def test_a_promise_that_contradicts_another_is_not_counted(order: tuple[str, ...]) -> None:
    """PMS 2.2, P2c: a quorum that agrees on the vote at each ballot has seen every value that was chosen."""
    proposer = proposing()
    effects = NOTHING
    for acceptor in order:
        if effects.send == ():
            # A repeated promise counts only once.
            effects = proposer.handle(acceptor, voted(VOTES[acceptor])) + proposer.handle(
                acceptor, voted(VOTES[acceptor])
            )
    assert effects.send == (Send(ACCEPTORS, Accept(FIRST, 0, batch(RED), 0)),)


def test_conflicting_votes_are_reported() -> None:
    proposer = proposing()
    assert proposer.handle("a1", voted(RED)) == NOTHING
    assert proposer.handle("a2", voted(BLUE)) == Effects(send_local=(ConflictingVotes(TWICE),))
    assert str(ConflictingVotes(TWICE)) == "votes for two values at 1.p0: node p0 was started with a stale log store"
    assert isinstance(proposer.phase, Preparing)


def test_a_node_that_used_a_ballot_twice_stops() -> None:
    proposer = proposing()
    own = Ballot(0, "p1")
    proposer.handle("a1", voted(RED, own))
    with pytest.raises(StaleStoreError, match=r"votes for two values in slot 0 at 0\.p1"):
        proposer.handle("a2", voted(BLUE, own))


def test_a_vote_at_a_decree_ballot_that_is_still_in_phase_1_stops_the_node() -> None:
    with pytest.raises(StaleStoreError, match=r"this node used 1\.p1 for slot 0 and does not remember it"):
        proposing().handle("a1", voted(RED, FIRST))


def test_a_proposer_whose_ballot_has_another_value_campaigns_at_a_higher_one() -> None:
    proposer = proposing(BLUE)
    assert proposer.handle("a1", Nack(FIRST, FIRST)) == NOTHING, "nothing was proposed at it yet"
    promised(proposer)
    proposer.flush()
    assert proposer.handle("a1", Nack(FIRST, FIRST)).send_local == (Withdrawn(()), Deposed(FIRST))
    assert proposer.handle("p1", Expired(BACK_OFF)).send == (Send(ACCEPTORS, Prepare(Ballot(2, "p1"), 0)),)
