"""The transferee: it is ready only when it could lead, and campaigns when it is told to.

See docs/internals/protocol.md#leadership-transfer.
"""

import pytest

from redpaxos.paxos.election.transferee import Transferee
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Effects, sending, sending_local
from redpaxos.protocol.messages.leadership import AskReady, Ready, TakeOver
from redpaxos.protocol.messages.local import Chosen, PrepareToStop, TakeLeadership
from redpaxos.protocol.messages.wire import Heartbeat, ProbeReply
from redpaxos.protocol.settings import Settings
from tests.helpers.node_context import FIRST, context
from tests.paxos.election.transfers import LEADER, READY, probe_of, reply


def test_it_is_ready_when_a_quorum_answers_it() -> None:
    transferee = Transferee(context(), 0)
    number = probe_of(transferee.handle("p2", AskReady(LEADER, 0)))
    assert transferee.handle("a1", reply(number)) == NOTHING
    assert transferee.handle("a1", reply(number)) == NOTHING
    assert transferee.handle("x1", reply(number)) == NOTHING
    assert transferee.handle("a2", reply(number - 1)) == NOTHING
    assert transferee.handle("a2", reply(number)) == READY
    assert transferee.handle("a3", reply(number)) == NOTHING


def test_it_is_not_ready_before_it_has_learned_what_the_leader_had() -> None:
    transferee = Transferee(context(), 1)
    number = probe_of(transferee.handle("p2", AskReady(LEADER, 3)))
    assert transferee.handle("a1", reply(number)) + transferee.handle("a2", reply(number)) == NOTHING
    assert transferee.handle("p1", Chosen(1, LEADER, b"")) == NOTHING
    assert transferee.handle("p1", Chosen(2, LEADER, b"")) == READY


def test_it_replies_again_to_a_repeated_request() -> None:
    transferee = Transferee(context(), 0)
    number = probe_of(transferee.handle("p2", AskReady(LEADER, 0)))
    assert probe_of(transferee.handle("p2", AskReady(LEADER, 0))) == number
    assert transferee.handle("a1", reply(number)) + transferee.handle("a2", reply(number)) == READY
    again = probe_of(transferee.handle("p2", AskReady(LEADER, 0)))
    assert again != number, "earlier answers do not count any more"
    assert transferee.handle("a3", reply(again)) == NOTHING
    assert transferee.handle("a1", reply(again)) == READY


def test_it_campaigns_immediately_when_told_to_take_over() -> None:
    assert Transferee(context(), 0).handle("p2", TakeOver(LEADER)) == sending_local(TakeLeadership(LEADER))


@pytest.mark.parametrize("message", [AskReady(LEADER, 0), TakeOver(LEADER)])
def test_only_the_owner_of_the_ballot_is_obeyed(message: AskReady | TakeOver) -> None:
    assert Transferee(context(), 0).handle("p3", message) == NOTHING


@pytest.mark.parametrize("message", [AskReady(FIRST, 0), TakeOver(FIRST)])
def test_a_leader_is_not_its_own_transferee(message: AskReady | TakeOver) -> None:
    assert Transferee(context(), 0).handle("p1", message) == NOTHING


@pytest.mark.parametrize("message", [AskReady(LEADER, 0), TakeOver(LEADER)])
def test_a_node_that_is_about_to_stop_does_not_take_over(message: AskReady | TakeOver) -> None:
    transferee = Transferee(context(), 0)
    assert transferee.handle("p1", PrepareToStop()) == NOTHING
    assert transferee.handle("p2", message) == NOTHING


def test_an_answer_to_another_pre_vote_is_ignored() -> None:
    transferee = Transferee(context(), 0)
    assert transferee.handle("a1", ProbeReply(0, False, ZERO, 0)) == NOTHING


# ---- priorities ------------------------------------------------------------------------------------------------------


def beats(transferee: Transferee, count: int, chosen_through: int = 0, priority: int = 1) -> list[Effects]:
    """Send heartbeats of a leader with this priority. Return all effects that are not empty."""
    results = [transferee.handle("p2", Heartbeat(LEADER, chosen_through, priority)) for _ in range(count)]
    return [effects for effects in results if effects != NOTHING]


def test_a_node_that_keeps_up_offers_to_replace_a_leader_of_lower_priority() -> None:
    transferee = Transferee(context(priority=2), 0)
    assert beats(transferee, 99) == []
    (asked,) = beats(transferee, 1)
    number = probe_of(asked)
    assert transferee.handle("a1", reply(number)) + transferee.handle("a2", reply(number)) == sending(
        "p2", Ready(LEADER, 2)
    )


def test_after_an_offer_without_effect_it_waits_twice_as_long() -> None:
    transferee = Transferee(context(priority=2), 0)
    assert len(beats(transferee, 100)) == 1
    assert beats(transferee, 199) == []
    assert len(beats(transferee, 1)) == 1
    assert transferee.handle("p3", Heartbeat(Ballot(4, "p3"), 0)) == NOTHING
    assert beats(transferee, 399) == [], "another leader in between does not shorten the wait"
    assert len(beats(transferee, 1)) == 1


@pytest.mark.parametrize(("own_heartbeat_count", "wanted"), [(199, 200), (200, 100), (300, 50), (1000, 10)])
def test_after_leading_for_as_long_as_it_waited_it_waits_half_as_long(own_heartbeat_count: int, wanted: int) -> None:
    transferee = Transferee(context(priority=2), 0)
    assert len(beats(transferee, 100)) == 1
    for _ in range(own_heartbeat_count):
        assert transferee.handle("p1", Heartbeat(Ballot(9, "p1"), 0, 2)) == NOTHING
    assert beats(transferee, wanted - 1) == []
    assert len(beats(transferee, 1)) == 1


def test_after_each_short_term_of_leadership_it_waits_longer() -> None:
    transferee = Transferee(context(priority=2), 0)
    for wanted in (100, 200, 400):
        assert beats(transferee, wanted - 1) == []
        assert len(beats(transferee, 1)) == 1
        for _ in range(wanted):
            assert transferee.handle("p1", Heartbeat(Ballot(9, "p1"), 0, 2)) == NOTHING


def test_a_leader_of_the_same_priority_gets_no_offer() -> None:
    assert beats(Transferee(context(priority=2), 0), 100, priority=2) == []


def test_a_node_that_is_behind_makes_no_offer() -> None:
    transferee = Transferee(context(priority=2, settings=Settings(window_slots=5)), 0)
    assert beats(transferee, 1000, chosen_through=6) == []
    assert beats(transferee, 99, chosen_through=5) == []
    assert len(beats(transferee, 1, chosen_through=5)) == 1


def test_with_priority_0_it_never_leads_and_says_so() -> None:
    transferee = Transferee(context(priority=0), 0)
    assert transferee.handle("p2", AskReady(LEADER, 0)) == sending("p2", Ready(LEADER, 0))
    assert transferee.handle("p3", AskReady(LEADER, 0)) == NOTHING
    assert transferee.handle("p2", TakeOver(LEADER)) == NOTHING


def test_pre_vote_numbers_differ_between_incarnations_and_from_those_of_candidates() -> None:
    first, second = (
        probe_of(Transferee(context(incarnation=incarnation), 0).handle("p2", AskReady(LEADER, 0)))
        for incarnation in (1, 2)
    )
    assert second - first == 1 << 29
    assert first > context().first_number + (1 << 28)
