"""Leadership transfer: the leader stops proposing once the transferee is ready, and resumes if that fails.

See docs/internals/protocol.md#leadership-transfer.
"""

from collections.abc import Callable

import pytest

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.election.leadership_transfer import (
    LEADERSHIP_TRANSFER,
    AwaitingReady,
    LeadershipTransfer,
    NotTransferring,
    ProposingPaused,
)
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import (
    EVERYONE,
    NOTHING,
    PROPOSERS,
    CancelTimer,
    Effects,
    Send,
    StartTimer,
    sending,
    sending_local,
)
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import AskReady, Ready, Resigned, TakeOver
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Expired,
    Following,
    NothingInFlight,
    PauseProposing,
    PrepareToStop,
    ReadyToStop,
    ResumeProposing,
    SlotsAwaited,
    StartCampaign,
    StepDown,
)
from redpaxos.protocol.messages.wire import LeadershipTransferred, OutcomeKind, Promise, TransferLeadership
from redpaxos.protocol.settings import Settings
from redpaxos.replica.requests.early_decisions import values_checksum
from tests.helpers.handlers import anonymous_copies
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, GREEN, context, empty_store
from tests.replica.requests.command_handlers import Proposer

SETTINGS = Settings(heartbeat_seconds=0.1, election_timeout_seconds=0.2, request_timeout_seconds=0.3)
TICK = StartTimer(LEADERSHIP_TRANSFER, 0.05)
TAKE_OVER = TakeOver(FIRST, has_drained=True)
TAKE_OVER_TICKS = 4
READY_TICKS = 6
FLUSH_DECISIONS = sending_local(SlotsAwaited(0))  # The transferee needs the decisions that are held back.
REQUEST = TransferLeadership("p2", 7, 1)


def following(leader: str = "p3") -> LeadershipTransfer:
    """Return a node that follows another."""
    transfer = LeadershipTransfer(
        context(settings=SETTINGS), LogProposer(LOG, context(), empty_store()), anonymous_copies()
    )
    transfer.handle("p1", Following(leader))
    return transfer


def leading(copies=None) -> LeadershipTransfer:
    """Return a node that leads at FIRST."""
    proposer = LogProposer(LOG, context(), empty_store())
    proposer.handle("p1", StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Promise(FIRST, 0, END_SLOT, ()))
    transfer = LeadershipTransfer(context(settings=SETTINGS), proposer, copies or anonymous_copies())
    assert transfer.handle("p1", Elected(FIRST, 0)) == NOTHING
    assert transfer.handle("p1", Following("p1")) == NOTHING
    return transfer


def awaiting_ready() -> LeadershipTransfer:
    """Return a leader that was asked to transfer leadership to p2."""
    transfer = leading()
    assert (
        transfer.handle("client", REQUEST)
        == Effects(send=(Send("p2", AskReady(FIRST, 0)),), timers=(TICK,)) + FLUSH_DECISIONS
    )
    return transfer


def proposing_paused() -> LeadershipTransfer:
    """Return a leader that has paused proposing, because p2 is ready."""
    transfer = awaiting_ready()
    assert transfer.handle("p2", Ready(FIRST)) == FLUSH_DECISIONS + Effects(
        timers=(TICK,), send_local=(PauseProposing("p2"),)
    )
    return transfer


def awaiting_takeover() -> LeadershipTransfer:
    """Return a leader that has told p2 to take over."""
    transfer = proposing_paused()
    assert transfer.handle("p1", NothingInFlight()) == Effects(send=(Send("p2", TAKE_OVER),), timers=(TICK,))
    return transfer


def transferred(effects: Effects, attempt: int = 7) -> LeadershipTransferred:
    """Return the client's answer."""
    (answer,) = [
        send.message
        for send in effects.send
        if send.target == "client"
        and isinstance(send.message, LeadershipTransferred)
        and send.message.attempt == attempt
    ]
    return answer


def answered(effects: Effects, attempt: int = 7) -> OutcomeKind:
    """Return the kind of the client's answer."""
    return transferred(effects, attempt).kind


def let_time_pass(transfer: LeadershipTransfer, ticks: int) -> Effects:
    """Let the timer expire `ticks` times, and return the effects of the last expiry."""
    for _ in range(ticks - 1):
        assert not any(
            isinstance(send.message, LeadershipTransferred)
            for send in transfer.handle("p1", Expired(LEADERSHIP_TRANSFER)).send
        )
    return transfer.handle("p1", Expired(LEADERSHIP_TRANSFER))


# ---- on request ------------------------------------------------------------------------------------------------------


def test_leadership_passes_when_the_transferee_is_ready_and_nothing_is_in_flight() -> None:
    transfer = awaiting_takeover()
    assert transfer.handle("p1", Deposed(COMPETING_BALLOT)) == NOTHING
    assert transfer.handle("p1", Following("")) == NOTHING
    effects = transfer.handle("p1", Following("p2"))
    assert effects.send == (Send("client", LeadershipTransferred(7, OutcomeKind.DONE, "", "p2")),)
    assert effects.timers == (CancelTimer(LEADERSHIP_TRANSFER),)
    assert transfer.phase == NotTransferring()


def test_messages_that_may_be_lost_are_sent_again() -> None:
    assert (
        awaiting_ready().handle("p1", Expired(LEADERSHIP_TRANSFER))
        == Effects(send=(Send("p2", AskReady(FIRST, 0)),), timers=(TICK,)) + FLUSH_DECISIONS
    )
    assert awaiting_takeover().handle("p1", Expired(LEADERSHIP_TRANSFER)) == Effects(
        send=(Send("p2", TAKE_OVER),), timers=(TICK,)
    )
    assert proposing_paused().handle("p1", Expired(LEADERSHIP_TRANSFER)) == Effects(timers=(TICK,))


def test_if_the_transferee_is_not_ready_the_leader_continues() -> None:
    transfer = awaiting_ready()
    effects = let_time_pass(transfer, READY_TICKS)
    assert answered(effects) is OutcomeKind.NOT_DONE
    assert effects.send_local == ()
    assert transfer.phase == NotTransferring()


@pytest.mark.parametrize(
    ("transferee", "reason"), [("p2", "p2 is not a member, and was not ready"), ("a2", "a2 was not ready")]
)
def test_the_reason_names_the_transferee(transferee: str, reason: str) -> None:
    transfer = leading()
    transfer.handle("client", TransferLeadership(transferee, 7, 1))
    (answer,) = [
        send.message
        for send in let_time_pass(transfer, READY_TICKS).send
        if isinstance(send.message, LeadershipTransferred)
    ]
    assert answer.reason.startswith(reason)


def test_an_open_request_fails_when_the_leader_stops() -> None:
    transfer = awaiting_ready()
    transfer.handle("p1", PrepareToStop())
    (answer,) = [
        send.message
        for send in let_time_pass(transfer, TAKE_OVER_TICKS).send
        if isinstance(send.message, LeadershipTransferred)
    ]
    assert answer == LeadershipTransferred(
        7, OutcomeKind.NOT_DONE, "the leader is stopping, and no other node was ready in time", "p1"
    )


def test_the_leader_continues_if_its_proposals_are_not_chosen_in_time() -> None:
    effects = let_time_pass(proposing_paused(), TAKE_OVER_TICKS)
    assert transferred(effects) == LeadershipTransferred(
        7, OutcomeKind.NOT_DONE, "the leader's in-flight proposals were not chosen in time", "p1"
    )
    assert effects.send_local == (ResumeProposing(),)


def test_if_the_transferee_does_not_appear_as_leader_the_outcome_is_unknown() -> None:
    effects = let_time_pass(awaiting_takeover(), TAKE_OVER_TICKS)
    assert transferred(effects) == LeadershipTransferred(
        7, OutcomeKind.UNKNOWN, "p2 was told to take over, but did not announce its leadership in time", "p1"
    )
    assert effects.send_local == (ResumeProposing(),)


def test_an_open_request_is_answered_even_without_a_leader() -> None:
    transfer = awaiting_takeover()
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    assert transfer.handle("p1", Expired(LEADERSHIP_TRANSFER)) == Effects(timers=(TICK,))
    assert answered(let_time_pass(transfer, TAKE_OVER_TICKS - 1)) is OutcomeKind.UNKNOWN


@pytest.mark.parametrize(
    ("make", "kind"), [(awaiting_ready, OutcomeKind.NOT_DONE), (awaiting_takeover, OutcomeKind.UNKNOWN)]
)
def test_a_request_fails_if_another_node_takes_over(make: Callable[[], LeadershipTransfer], kind: OutcomeKind) -> None:
    transfer = make()
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    effects = transfer.handle("p1", Following("p3"))
    assert transferred(effects) == LeadershipTransferred(7, kind, "p3 leads", "p3")
    assert effects.send_local == ()


def test_the_former_leader_may_be_elected_again() -> None:
    transfer = awaiting_takeover()
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    effects = transfer.handle("p1", Elected(Ballot(2, "p1"), 0))
    assert transferred(effects) == LeadershipTransferred(
        7, OutcomeKind.UNKNOWN, "the former leader was elected again", "p1"
    )


def test_a_transfer_to_the_current_leader_is_done_and_a_follower_redirects() -> None:
    assert transferred(leading().handle("client", TransferLeadership("p1", 7, 1))) == LeadershipTransferred(
        7, OutcomeKind.DONE, "", "p1"
    )
    assert answered(following("p2").handle("client", REQUEST)) is OutcomeKind.DONE
    assert following("p3").handle("client", REQUEST).send == (
        Send("client", LeadershipTransferred(7, OutcomeKind.REDIRECT, "another node leads", "p3")),
    )
    assert transferred(following("").handle("client", REQUEST)) == LeadershipTransferred(
        7, OutcomeKind.NOT_DONE, "nobody leads", ""
    )


def test_before_any_heartbeat_no_leader_is_known() -> None:
    transfer = LeadershipTransfer(
        context(settings=SETTINGS), LogProposer(LOG, context(), empty_store()), anonymous_copies()
    )
    assert transferred(transfer.handle("client", REQUEST)) == LeadershipTransferred(
        7, OutcomeKind.NOT_DONE, "nobody leads", ""
    )


def test_a_request_for_another_incarnation_is_ignored() -> None:
    assert leading().handle("client", TransferLeadership("p2", 7, 2)) == NOTHING


def test_a_duplicate_request_is_executed_once() -> None:
    transfer = awaiting_ready()
    assert transfer.handle("client", REQUEST) == NOTHING
    let_time_pass(transfer, READY_TICKS)
    assert answered(transfer.handle("client", REQUEST)) is OutcomeKind.NOT_DONE
    assert transfer.phase == NotTransferring()


def test_an_answered_request_is_not_answered_again_with_the_next() -> None:
    transfer = awaiting_ready()
    let_time_pass(transfer, READY_TICKS)
    transfer.handle("client", TransferLeadership("p2", 8, 1))
    (send,) = let_time_pass(transfer, READY_TICKS).send
    assert isinstance(send.message, LeadershipTransferred)
    assert send.message.attempt == 8


def test_a_transfer_waits_for_at_least_one_tick() -> None:
    settings = Settings(heartbeat_seconds=0.1, request_timeout_seconds=0.01)
    transfer = LeadershipTransfer(
        context(settings=settings), LogProposer(LOG, context(), empty_store()), anonymous_copies()
    )
    transfer.handle("p1", Elected(FIRST, 0))
    transfer.handle("client", REQUEST)
    assert answered(let_time_pass(transfer, 1)) is OutcomeKind.NOT_DONE


def test_answers_are_remembered_up_to_a_bound() -> None:
    transfer = following("")
    for attempt in range(101):
        transfer.handle("client", TransferLeadership("p2", attempt, 1))
    transfer.handle("p1", Following("p2"))
    assert answered(transfer.handle("client", TransferLeadership("p2", 1, 1)), 1) is OutcomeKind.NOT_DONE
    assert answered(transfer.handle("client", TransferLeadership("p2", 0, 1)), 0) is OutcomeKind.DONE


def test_requests_for_one_transferee_wait_together_and_others_fail() -> None:
    transfer = awaiting_ready()
    assert transfer.handle("client", TransferLeadership("p2", 8, 1)) == NOTHING
    other = transferred(transfer.handle("client", TransferLeadership("p3", 9, 1)), 9)
    assert other == LeadershipTransferred(9, OutcomeKind.NOT_DONE, "leadership is passing to p2", "p1")
    effects = let_time_pass(transfer, READY_TICKS)
    assert [answered(effects, attempt) for attempt in (7, 8)] == [OutcomeKind.NOT_DONE] * 2


def test_the_number_of_open_requests_is_bounded() -> None:
    transfer = awaiting_ready()
    for attempt in range(8, 107):
        assert transfer.handle("client", TransferLeadership("p2", attempt, 1)) == NOTHING
    overloaded = LeadershipTransferred(107, OutcomeKind.NOT_DONE, "overloaded, try later", "p1")
    assert transfer.handle("client", TransferLeadership("p2", 107, 1)) == sending("client", overloaded)
    assert len(let_time_pass(transfer, READY_TICKS).send) == 100


# ---- stale messages --------------------------------------------------------------------------------------------------


def test_only_the_transferee_that_was_asked_at_this_ballot_is_accepted() -> None:
    transfer = awaiting_ready()
    assert transfer.handle("p3", Ready(FIRST)) == NOTHING
    assert transfer.handle("p2", Ready(COMPETING_BALLOT)) == NOTHING
    assert isinstance(transfer.phase, AwaitingReady)


def test_unexpected_messages_change_nothing() -> None:
    transfer = leading()
    assert transfer.handle("p2", Ready(FIRST)) == NOTHING
    assert transfer.handle("p1", NothingInFlight()) == NOTHING
    assert transfer.handle("p1", Expired(LEADERSHIP_TRANSFER)) == NOTHING
    assert transfer.handle("p1", Expired("retry")) == NOTHING
    assert awaiting_takeover().handle("p1", NothingInFlight()) == NOTHING
    assert awaiting_ready().handle("p1", Expired("retry")) == NOTHING
    assert proposing_paused().handle("p1", Following("p1")) == NOTHING


# ---- before a node stops ---------------------------------------------------------------------------------------------


def test_a_follower_may_stop_immediately() -> None:
    assert following().handle("p1", PrepareToStop()) == sending_local(ReadyToStop())


def test_a_stopping_leader_transfers_to_the_first_node_that_is_ready() -> None:
    transfer = leading()
    assert (
        transfer.handle("p1", PrepareToStop())
        == Effects(send=(Send(PROPOSERS, AskReady(FIRST, 0)),), timers=(TICK,)) + FLUSH_DECISIONS
    )
    transfer.handle("p3", Ready(FIRST))
    assert transfer.phase == ProposingPaused("p3", TAKE_OVER_TICKS, has_drained=True)
    transfer.handle("p1", NothingInFlight())
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    assert transfer.handle("p1", Following("p3")) == Effects(
        timers=(CancelTimer(LEADERSHIP_TRANSFER),), send_local=(ReadyToStop(),)
    )


def test_a_stopping_leader_without_a_transferee_resigns() -> None:
    transfer = leading()
    transfer.handle("p1", PrepareToStop())
    assert let_time_pass(transfer, TAKE_OVER_TICKS) == Effects(
        send=(Send(EVERYONE, Resigned(FIRST)),),
        timers=(CancelTimer(LEADERSHIP_TRANSFER),),
        send_local=(StepDown(), ReadyToStop()),
    )


def test_a_stopping_leader_completes_a_transfer_that_is_in_progress() -> None:
    transfer = awaiting_takeover()
    assert transfer.handle("p1", PrepareToStop()) == NOTHING
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    effects = transfer.handle("p1", Following("p2"))
    assert answered(effects) is OutcomeKind.DONE
    assert effects.send_local == (ReadyToStop(),)


def test_a_request_for_another_node_than_the_new_leader_is_not_done() -> None:
    transfer = awaiting_ready()
    transfer.handle("p1", PrepareToStop())
    other = transferred(transfer.handle("client", TransferLeadership("p2", 8, 1)), 8)
    assert other == LeadershipTransferred(8, OutcomeKind.NOT_DONE, "leadership is passing to another node", "p1")
    transfer.handle("p3", Ready(FIRST))
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    assert answered(transfer.handle("p1", Following("p3"))) is OutcomeKind.NOT_DONE


def test_a_stopping_node_that_is_elected_resigns_immediately() -> None:
    transfer = following("")
    transfer.handle("p1", PrepareToStop())
    effects = transfer.handle("p1", Elected(FIRST, 0))
    assert effects == sending(EVERYONE, Resigned(FIRST)) + sending_local(StepDown(), ReadyToStop())


# ---- priorities ------------------------------------------------------------------------------------------------------


def test_a_node_that_offers_to_lead_may_do_so_if_its_priority_is_higher() -> None:
    transfer = leading()
    assert transfer.handle("p2", Ready(FIRST, 1)) == NOTHING
    assert transfer.handle("p2", Ready(COMPETING_BALLOT, 2)) == NOTHING
    assert transfer.handle("p2", Ready(FIRST, 2)) == FLUSH_DECISIONS + Effects(
        timers=(TICK,), send_local=(PauseProposing("p2"),)
    )


def test_a_node_with_priority_0_is_not_a_transferee() -> None:
    rejected = transferred(awaiting_ready().handle("p2", Ready(FIRST, 0)))
    assert rejected == LeadershipTransferred(7, OutcomeKind.REJECTED, "p2 has priority 0, so it never leads", "p1")
    assert awaiting_ready().handle("p3", Ready(FIRST, 0)) == NOTHING
    retiring = leading()
    retiring.handle("p1", PrepareToStop())
    assert retiring.handle("p2", Ready(FIRST, 0)) == NOTHING
    assert proposing_paused().handle("p3", Ready(FIRST, 9)) == NOTHING


# ---- proposals without an id -----------------------------------------------------------------------------------------


def leading_with_a_waiting_proposal():
    node = Proposer()
    node.lead()
    node.publish(GREEN)
    return node, leading(node.handler.anonymous)


@pytest.mark.parametrize("cause", [REQUEST, PrepareToStop(), None], ids=["request", "stop", "priority"])
def test_the_leader_first_commits_what_was_waiting_when_the_transferee_became_ready(cause):
    node, transfer = leading_with_a_waiting_proposal()
    if cause:
        transfer.handle("client", cause)
    assert transfer.handle("p2", Ready(FIRST, 2)) == (NOTHING if cause else Effects(timers=(TICK,)))
    node.publish(GREEN)
    node.execute(GREEN, ballot=FIRST)
    assert transfer.handle("p1", Expired(LEADERSHIP_TRANSFER)).send[0].message == AskReady(FIRST, 0)
    assert PauseProposing("p2") in transfer.handle("p2", Ready(FIRST, 2)).send_local
    assert transfer.handle("p1", NothingInFlight()).send == (Send("p2", TakeOver(FIRST, values_checksum(GREEN), True)),)


def test_the_leader_waits_for_such_proposals_for_half_of_the_remaining_time():
    _, transfer = leading_with_a_waiting_proposal()
    transfer.handle("client", REQUEST)
    for _ in range(READY_TICKS // 2):
        assert transfer.handle("p2", Ready(FIRST)) == NOTHING
        transfer.handle("p1", Expired(LEADERSHIP_TRANSFER))
    assert PauseProposing("p2") in transfer.handle("p2", Ready(FIRST)).send_local
    assert transfer.handle("p1", NothingInFlight()).send == (Send("p2", TakeOver(FIRST, has_drained=False)),)


def test_a_leader_that_stops_without_a_successor_names_its_last_decision():
    node, transfer = leading_with_a_waiting_proposal()
    node.execute(GREEN, ballot=FIRST)
    transfer.handle("p1", PrepareToStop())
    last = let_time_pass(transfer, TAKE_OVER_TICKS + 1)
    assert last.send == (Send(EVERYONE, Resigned(FIRST, last_checksum=values_checksum(GREEN))),)


def stopping_after_a_failed_takeover():
    """Return a leader that has resumed proposing, because its successor has not answered."""
    node, transfer = leading_with_a_waiting_proposal()
    node.execute(GREEN, ballot=FIRST)
    transfer.handle("p1", PrepareToStop())
    transfer.handle("p2", Ready(FIRST))
    transfer.handle("p1", NothingInFlight())
    node.publish(GREEN)
    effects = let_time_pass(transfer, TAKE_OVER_TICKS)
    assert (effects.send, effects.send_local, effects.timers[-1]) == ((), (ResumeProposing(),), TICK)
    return node, transfer


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_stopping_leader_commits_its_proposals_for_half_a_timeout_if_no_node_takes_over(is_committed):
    node, transfer = stopping_after_a_failed_takeover()
    if is_committed:
        node.execute(GREEN, ballot=FIRST)
    else:
        assert let_time_pass(transfer, TAKE_OVER_TICKS // 2 - 1) == Effects(timers=(TICK,))
    assert let_time_pass(transfer, 1).send_local == (StepDown(), ReadyToStop())


def test_a_leader_that_commits_its_last_proposals_begins_no_other_transfer():
    _, transfer = stopping_after_a_failed_takeover()
    assert transfer.handle("p2", Ready(FIRST, 9)) == transfer.handle("p1", PrepareToStop()) == NOTHING
    refusal = transferred(transfer.handle("client", REQUEST))
    assert (refusal.kind, refusal.reason) == (OutcomeKind.NOT_DONE, "the leader is stopping")


@pytest.mark.parametrize("last", [Following("p2"), Expired(LEADERSHIP_TRANSFER)])
def test_a_leader_that_commits_its_last_proposals_stops_once_it_is_deposed(last):
    _, transfer = stopping_after_a_failed_takeover()
    transfer.handle("p1", Deposed(COMPETING_BALLOT))
    assert transfer.handle("p1", last).send_local == (ReadyToStop(),)


def test_the_leader_waits_for_its_bookmark_and_for_the_proposals_before_it():
    node, transfer = leading_with_a_waiting_proposal()
    node.execute(GREEN, ballot=FIRST)
    copies = node.handler.anonymous
    copies.bookmarks.is_supported = lambda: True
    transfer.handle("client", REQUEST)
    assert transfer.handle("p2", Ready(FIRST)) == NOTHING
    node.publish(GREEN)
    copies.note_bookmark(copies.bookmarks.due)
    node.publish(GREEN)
    assert transfer.handle("p2", Ready(FIRST)) == NOTHING
    node.execute(GREEN, ballot=FIRST)
    assert PauseProposing("p2") in transfer.handle("p2", Ready(FIRST)).send_local
    (sent,) = transfer.handle("p1", NothingInFlight()).send
    leftovers = sent.message.leftovers
    assert (leftovers.bookmark, leftovers.next_slot, leftovers.pending) == (copies.bookmarks.due, 2, (0,))


@pytest.mark.parametrize(("cause", "ticks"), [(REQUEST, READY_TICKS), (PrepareToStop(), TAKE_OVER_TICKS)])
def test_the_leader_waits_for_its_bookmark_even_if_the_transferee_becomes_ready_in_the_last_tick(cause, ticks):
    node, transfer = leading_with_a_waiting_proposal()
    node.execute(GREEN, ballot=FIRST)
    copies = node.handler.anonymous
    copies.bookmarks.is_supported = lambda: True
    transfer.handle("client", cause)
    let_time_pass(transfer, ticks - 1)
    assert transfer.handle("p2", Ready(FIRST)) == NOTHING
    copies.note_bookmark(copies.bookmarks.due)
    assert let_time_pass(transfer, 1).send[0].message == AskReady(FIRST, 0)
    assert PauseProposing("p2") in transfer.handle("p2", Ready(FIRST)).send_local
    (sent,) = transfer.handle("p1", NothingInFlight()).send
    assert sent.message.leftovers.bookmark == copies.bookmarks.due
