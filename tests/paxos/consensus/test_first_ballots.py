"""First ballots: the lowest ballot of a decree needs no phase 1, and has one owner, which uses it once."""

import pytest

from redpaxos.paxos.consensus.decree_proposer import BACK_OFF, DecreeProposer
from redpaxos.paxos.consensus.first_ballots import FIRST_ROUND, FirstBallots
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.consensus.proposer_phases import Idle, Preparing
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, Effects, Send, StartTimer
from redpaxos.protocol.errors import StaleStoreError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.members import first_ballot_owner
from redpaxos.protocol.messages.local import Chosen, Elected, Expired, FindDecision, Propose, Proposed, StartCampaign
from redpaxos.protocol.messages.wire import Accept, Nack, Prepare, Promise
from redpaxos.protocol.quorum import Quorum, flexible, majority
from redpaxos.protocol.store.records import RoundUsed
from tests.helpers.node_context import BLUE, RED, SETTINGS, batch, empty_store

GROUP = decree_group("colour")
MEMBERS = ("n2", "n1", "n3")
LOWEST = Ballot(FIRST_ROUND, "n1")
OTHER = Ballot(1, "n2")


def first_ballots(node: str = "n1", quorum: Quorum | None = None) -> FirstBallots:
    """Return the first ballots of a node that has won a phase 1."""
    found = FirstBallots(NodeContext(node, quorum or majority(MEMBERS)))
    found.won_phase_1()
    return found


def new_proposer(group: str = GROUP, shared: FirstBallots | None = None, round_used: int = 0) -> DecreeProposer:
    """Return the proposer of n1 with these first ballots."""
    store_reader = empty_store("n1")
    if round_used:
        store_reader.write((RoundUsed(group, round_used),), sync=True)
    return DecreeProposer(
        group, NodeContext("n1", majority(MEMBERS), SETTINGS), store_reader, first_ballots=shared or first_ballots()
    )


# ---- the owner -------------------------------------------------------------------------------------------------------


def test_one_member_owns_all_first_ballots_in_whatever_order_members_are_named() -> None:
    assert {first_ballot_owner(members) for members in (MEMBERS, sorted(MEMBERS), frozenset(MEMBERS))} == {"n1"}
    assert first_ballot_owner(()) == ""


def test_the_first_ballot_is_below_every_other_and_above_zero() -> None:
    assert ZERO < LOWEST < Ballot(1, "")


def test_only_the_owner_may_use_them_and_only_for_decrees() -> None:
    assert first_ballots().of(GROUP) == LOWEST
    assert first_ballots().of(LOG) is None
    assert first_ballots("n2").of(GROUP) is None
    assert first_ballots("n9").of(GROUP) is None


def test_a_node_uses_first_ballots_only_after_it_has_won_a_phase_1() -> None:
    unknown = FirstBallots(NodeContext("n1", majority(MEMBERS)))
    assert unknown.of(GROUP) is None
    unknown.won_phase_1()
    assert unknown.of(GROUP) == LOWEST


def test_first_ballots_are_not_used_if_quorums_of_one_phase_need_not_intersect() -> None:
    five = ("n1", "n2", "n3", "n4", "n5")
    assert first_ballots(quorum=flexible(five, 2, 4)).of(GROUP) is None
    assert first_ballots(quorum=flexible(five, 4, 2)).of(GROUP) is None
    assert first_ballots(quorum=flexible(five, 4, 3)).of(GROUP) == LOWEST
    four = five[:4]
    assert first_ballots(quorum=flexible(four, 2, 3)).of(GROUP) is None, "two halves need not meet"
    assert first_ballots(quorum=flexible(four, 3, 2)).of(GROUP) is None


# ---- their use -------------------------------------------------------------------------------------------------------


def test_the_owner_proposes_immediately_and_persists_that_its_first_ballot_is_used() -> None:
    proposer = new_proposer()
    effects = proposer.handle("n1", Propose((BLUE,))) + proposer.flush()
    value = batch(BLUE, ballot=LOWEST)
    retry = StartTimer(RETRY, SETTINGS.retry_seconds, SETTINGS.retry_seconds)
    assert effects == Effects(
        persist=(RoundUsed(GROUP, 1),),
        send=(Send(ACCEPTORS, Accept(LOWEST, 0, value, 0)),),
        timers=(retry,),
        send_local=(Elected(LOWEST, 0), Proposed(0, LOWEST, value)),
    )


@pytest.mark.parametrize("round_used", [1, 7])
def test_after_a_restart_the_first_ballot_is_not_used_again(round_used: int) -> None:
    proposer = new_proposer(round_used=round_used)
    effects = proposer.handle("n1", Propose((RED,)))
    assert effects.send == (Send(ACCEPTORS, Prepare(Ballot(round_used + 1, "n1"), 0)),)


def test_a_node_that_has_forgotten_its_first_ballot_stops() -> None:
    with pytest.raises(StaleStoreError, match=r"this node used 0\.n1 and does not remember it"):
        new_proposer().handle("n1", Chosen(0, Ballot(FIRST_ROUND, "n1"), batch(BLUE)))
    new_proposer(round_used=1).handle("n1", Chosen(0, Ballot(FIRST_ROUND, "n1"), batch(BLUE)))


def test_after_a_refused_first_ballot_the_owner_campaigns_above_it() -> None:
    proposer = new_proposer()
    proposer.handle("n1", Propose((BLUE,)))
    proposer.flush()
    proposer.handle("n2", Nack(LOWEST, OTHER))
    assert isinstance(proposer.phase, Idle)
    assert proposer.handle("n1", Expired(BACK_OFF)).send == (Send(ACCEPTORS, Prepare(Ballot(2, "n1"), 0)),)


def test_a_proposer_that_was_refused_before_does_not_use_the_first_ballot() -> None:
    proposer = new_proposer()
    proposer.handle("n1", FindDecision())
    proposer.handle("n2", Nack(Ballot(1, "n1"), OTHER))
    proposer.handle("n1", Propose((BLUE,)))
    assert isinstance(proposer.handle("n1", Expired(BACK_OFF)).send[0].message, Prepare)


def test_the_owner_also_asks_a_quorum_what_was_decided() -> None:
    proposer = new_proposer()
    assert proposer.handle("n1", FindDecision()).send == (Send(ACCEPTORS, Prepare(Ballot(1, "n1"), 0)),)
    proposer.handle("n1", Propose((BLUE,)))
    assert isinstance(proposer.phase, Preparing)


def test_a_phase_1_won_in_any_group_allows_first_ballots() -> None:
    shared = FirstBallots(NodeContext("n1", majority(MEMBERS)))
    log = new_proposer(LOG, shared)
    log.handle("n1", StartCampaign(ZERO))
    log.handle("n2", Promise(Ballot(1, "n1"), 0, END_SLOT, ()))
    assert shared.of(GROUP) is None
    log.handle("n3", Promise(Ballot(1, "n1"), 0, END_SLOT, ()))
    assert shared.of(GROUP) == LOWEST


def test_without_first_ballots_a_proposer_begins_with_phase_1() -> None:
    proposer = DecreeProposer(GROUP, NodeContext("n1", majority(MEMBERS), SETTINGS), empty_store("n1"))
    assert isinstance(proposer.handle("n1", Propose((BLUE,))).send[0].message, Prepare)
