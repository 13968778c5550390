"""Each command ends as done, not done or unknown, and these are never confused."""

import pytest

from redpaxos.protocol.effects import NOTHING, Effects, Send, sending, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import (
    Chosen,
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    JsonCommands,
    Propose,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.wire import NO_QUORUM, OVERLOADED, FindLeader, LeaderInfo, Outcome, OutcomeKind, Submit
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Command, Entry
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.commands import SWEEP
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import (
    BLUE,
    COMPETING_BALLOT,
    FIRST,
    MEMBERS,
    RED,
    batch,
    context,
    empty_store,
    end_cycle,
)
from tests.replica.requests.command_handlers import (
    BLUE_ENTRY,
    SWEEPING,
    following,
    leading,
    new_handler,
    submit,
    sweeps,
    with_blue_executed,
)


def outcome(kind: OutcomeKind, reason: str, *attempts: int, command: Command = BLUE, leader: str = "") -> Outcome:
    """An outcome without an entry, by default of the first attempt."""
    return Outcome(command.id, kind, (), reason, leader, attempts or (1,))


def done(*attempts: int, leader: str = "p1", is_repeat: bool = False) -> Outcome:
    """The outcome of BLUE."""
    return Outcome(BLUE.id, OutcomeKind.DONE, (BLUE_ENTRY,), "", leader, attempts or (1,), is_repeat=is_repeat)


# ---- requests --------------------------------------------------------------------------------------------------------


def test_a_leader_proposes_immediately_and_starts_the_sweep_timer() -> None:
    assert leading().handle("c1", submit(BLUE, RED)) == sending_local(Propose((BLUE, RED))) + SWEEPING


def test_a_leader_proposes_nothing_before_it_has_executed_the_slots_of_former_leaders() -> None:
    handler = new_handler()
    handler.handle("p1", Elected(FIRST, 2))
    assert handler.handle("c1", submit(BLUE)) == SWEEPING
    assert handler.handle("p1", Executed(0, FIRST, ())) == NOTHING
    assert handler.handle("p1", Executed(1, FIRST, ())) == sending_local(Propose((BLUE,)))


def test_commands_that_wait_are_proposed_after_the_election() -> None:
    handler = new_handler()
    assert handler.handle("c1", submit(BLUE)) == SWEEPING
    assert handler.handle("p1", Elected(FIRST, 0)) == sending_local(Propose((BLUE,)))


def test_an_executed_command_is_answered_to_every_client_that_sent_it() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    assert handler.handle("c2", submit(BLUE, attempt=7)) == NOTHING
    assert handler.handle("c1", submit(BLUE, attempt=2)) == NOTHING
    assert handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY,))) == Effects(
        send=(Send("c1", done(1, 2)), Send("c2", done(7, is_repeat=True)))
    )
    assert handler.handle("p1", Executed(1, FIRST, (BLUE_ENTRY,))) == NOTHING


def test_a_command_executed_before_is_done_and_not_proposed_again() -> None:
    assert leading(with_blue_executed()).handle("c1", submit(BLUE)) == sending("c1", done(is_repeat=True))


def test_a_follower_redirects_clients_to_the_leader() -> None:
    redirect = outcome(OutcomeKind.REDIRECT, "another node leads", leader="p2")
    assert following().handle("c1", submit(BLUE)) == sending("c1", redirect)


def test_clients_that_wait_are_redirected_when_another_node_leads() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE))
    assert handler.handle("p1", Following("")) == NOTHING
    redirect = outcome(OutcomeKind.REDIRECT, "another node leads", leader="p2")
    assert handler.handle("p1", Following("p2")) == sending("c1", redirect)


def test_an_outcome_names_the_attempts_that_it_answers() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE, attempt=1))
    handler.handle("c1", submit(BLUE, attempt=2))
    handler.handle("c2", submit(BLUE, attempt=1))
    (first, second) = handler.handle("p1", Following("p2")).send
    assert (first.target, second.target) == ("c1", "c2")
    assert first.message == outcome(OutcomeKind.REDIRECT, "another node leads", 1, 2, leader="p2")


def test_a_request_for_another_incarnation_of_the_node_is_not_answered() -> None:
    assert leading().handle("c1", submit(BLUE, incarnation=2)) == NOTHING


def test_a_clients_command_needs_an_id() -> None:
    nameless = Command("", b"1")
    rejected = outcome(OutcomeKind.REJECTED, "a client's command needs an id", command=nameless, leader="p1")
    assert leading().handle("c1", submit(nameless)) == sending("c1", rejected)


def test_an_id_that_is_too_long_is_rejected() -> None:
    long = Command("i" * 129, b"1")
    rejected = outcome(
        OutcomeKind.REJECTED, "id: it has 129 characters, at most 128 are allowed", command=long, leader="p1"
    )
    assert leading().handle("c1", submit(long)) == sending("c1", rejected)


def test_a_value_that_is_too_large_is_rejected_with_its_size() -> None:
    handler = leading(settings=Settings(value_bytes=3))
    rejected = outcome(OutcomeKind.REJECTED, "the value has 6 bytes, at most 3 are allowed", leader="p1")
    assert handler.handle("c1", submit(BLUE)) == sending("c1", rejected)


def test_a_command_over_the_limit_is_done_if_a_former_leader_had_it_executed() -> None:
    handler = leading(with_blue_executed(), settings=Settings(value_bytes=3))
    assert handler.handle("c1", submit(BLUE)) == sending("c1", done(is_repeat=True))


def test_a_command_over_the_limit_of_waiting_bytes_is_not_done() -> None:
    handler = leading(settings=Settings(waiting_bytes=256 + 8))
    overloaded = outcome(OutcomeKind.NOT_DONE, "overloaded, try later", command=RED, leader="p1")
    effects = handler.handle("c1", submit(BLUE, RED))
    assert effects.send == (Send("c1", overloaded),)
    handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY,)))
    assert handler.handle("c1", submit(RED)).send_local == (Propose((RED,)),)


def test_repeated_attempts_count_towards_the_limit() -> None:
    handler = leading(settings=Settings(waiting_bytes=256 + 6 + 250))
    for attempt in (1, 2, 3):
        handler.handle("c1", submit(BLUE, attempt=attempt))
    overloaded = outcome(OutcomeKind.NOT_DONE, "overloaded, try later", 4, leader="p1")
    assert handler.handle("c1", submit(BLUE, attempt=4)) == sending("c1", overloaded)
    assert handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY,))) == sending("c1", done(1, 2, 3))
    assert handler.handle("c1", submit(RED, Command("another", b'"a value"'))).send_local == (Propose((RED,)),)
    assert handler.handle("c1", submit(RED, attempt=2)).send == ()
    assert handler.handle("c1", submit(RED, attempt=3)).send == ()
    assert handler.handle("c1", submit(RED, attempt=4)).send != ()


def test_a_value_that_is_not_json_is_rejected() -> None:
    (send,) = leading().handle("c1", submit(Command("x", b"Hello, Paxos!"))).send
    assert isinstance(send.message, Outcome)
    assert (send.message.kind, send.message.reason[:16]) == (OutcomeKind.REJECTED, "value: not JSON:")


@pytest.mark.parametrize("value", [b"null", b"0", b"false", b'""', b"[]"])
def test_any_json_is_a_value(value: bytes) -> None:
    command = Command("any", value)
    assert leading().handle("c1", submit(command)).send_local == (Propose((command,)),)


def test_the_handler_says_what_a_pending_request_waits_for() -> None:
    handler = new_handler()
    assert handler.waits_for(BLUE.id) == ""
    handler.handle("p1", JsonCommands((BLUE,), ("",)))
    assert handler.waits_for(BLUE.id) == "the election of a leader"
    handler.handle("p1", Following("p2"))
    assert handler.waits_for(BLUE.id) == "the leader p2"
    handler.handle("p1", Elected(FIRST, 1))
    assert handler.waits_for(BLUE.id) == "the slots of earlier leaders"
    handler.handle("p1", Executed(0, FIRST, ()))
    assert handler.waits_for(BLUE.id) == "a quorum of acceptors"
    handler.handle("p1", Executed(1, FIRST, (BLUE_ENTRY,)))
    assert handler.waits_for(BLUE.id) == ""


def test_every_client_is_told_the_leader() -> None:
    assert new_handler().handle("c1", FindLeader()) == sending("c1", LeaderInfo("", 1, MEMBERS))
    assert following().handle("c1", FindLeader()) == sending("c1", LeaderInfo("p2", 1, MEMBERS))


def test_an_unknown_timer_has_no_effects() -> None:
    assert new_handler().handle("p1", Expired("retry")) == NOTHING


# ---- changes of leadership -------------------------------------------------------------------------------------------


def test_a_proposed_command_is_unknown_when_the_leader_is_deposed() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    assert handler.handle("p1", Deposed(COMPETING_BALLOT)) == sending(
        "c1", outcome(OutcomeKind.UNKNOWN, "the leader changed", leader="p1")
    )


def test_a_withdrawn_command_is_proposed_again_in_the_next_term() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    assert handler.handle("p1", Withdrawn((BLUE, RED))) == NOTHING
    assert handler.handle("p1", Deposed(COMPETING_BALLOT)) == NOTHING
    assert handler.handle("p1", Elected(FIRST, 0)) == sending_local(Propose((BLUE,)))


# ---- timeouts --------------------------------------------------------------------------------------------------------


def test_a_command_that_was_never_proposed_is_not_done_after_the_timeout() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE))
    assert sweeps(handler, 3).send == ()
    assert handler.handle("p1", Expired(SWEEP)) == sending("c1", outcome(OutcomeKind.NOT_DONE, NO_QUORUM))
    assert handler.handle("p1", Expired(SWEEP)) == NOTHING


def test_a_command_that_waits_too_long_at_the_proposer_is_withdrawn_and_not_done() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    assert sweeps(handler, 4).send_local == (Withdraw((BLUE,)),)
    assert handler.handle("p1", Withdrawn((BLUE,))).send == (
        Send("c1", outcome(OutcomeKind.NOT_DONE, NO_QUORUM, leader="p1")),
    )


def test_a_command_that_waits_too_long_behind_others_is_not_done_because_of_overload() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    sweeps(handler, 3)
    handler.handle("p1", Executed(0, FIRST, ()))
    assert sweeps(handler, 1).send_local == (Withdraw((BLUE,)),)
    assert handler.handle("p1", Withdrawn((BLUE,))).send == (
        Send("c1", outcome(OutcomeKind.NOT_DONE, OVERLOADED, leader="p1")),
    )


def test_a_command_that_cannot_be_withdrawn_is_never_called_not_done() -> None:
    handler = leading()
    handler.handle("c1", submit(BLUE))
    for _ in range(20):
        assert sweeps(handler, 1).send == ()
        handler.handle("p1", Withdrawn(()))
    assert handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY,))).send == (Send("c1", done()),)


def test_a_sweep_answers_commands_that_were_executed_unnoticed() -> None:
    store_reader = empty_store()
    handler = leading(store_reader)
    handler.handle("c1", submit(BLUE))
    replica = Replica(LOG, store_reader)
    end_cycle(store_reader, replica, replica.handle("p1", Chosen(0, FIRST, batch(BLUE))))
    assert handler.handle("p1", Expired(SWEEP)) == sending("c1", done(is_repeat=True))


def test_one_sweep_answers_failed_and_executed_commands() -> None:
    store_reader = empty_store()
    handler = new_handler(store_reader)
    handler.handle("c1", submit(RED))
    handler.handle("c2", submit(BLUE))
    sweeps(handler, 3)
    replica = Replica(LOG, store_reader)
    end_cycle(store_reader, replica, replica.handle("p1", Chosen(0, FIRST, batch(BLUE))))
    given_up = outcome(OutcomeKind.NOT_DONE, NO_QUORUM, command=RED)
    assert handler.handle("p1", Expired(SWEEP)).send == (
        Send("c1", given_up),
        Send("c2", done(leader="", is_repeat=True)),
    )


def test_a_command_may_be_as_large_as_the_settings_allow() -> None:
    handler = leading(settings=Settings(value_bytes=len(BLUE.value)))
    assert handler.handle("c1", submit(BLUE)).send_local == (Propose((BLUE,)),)


# ---- the leader ------------------------------------------------------------------------------------------------------


def test_clients_that_found_no_leader_are_told_the_next_one() -> None:
    handler = new_handler()
    assert handler.handle("c1", FindLeader()) == sending("c1", LeaderInfo("", 1, MEMBERS))
    handler.handle("c2", FindLeader())
    handler.handle("c1", FindLeader())
    assert handler.handle("p1", Following("")) == NOTHING
    leader_info = LeaderInfo("p2", 1, MEMBERS)
    assert handler.handle("p1", Following("p2")) == Effects(send=(Send("c1", leader_info), Send("c2", leader_info)))
    assert handler.handle("p1", Following("p2")) == NOTHING


def test_a_limited_number_of_clients_wait_for_a_leader() -> None:
    handler = new_handler()
    for number in range(1001):
        handler.handle(f"c{number}", FindLeader())
    sent = [send.target for send in handler.handle("p1", Following("p2")).send]
    assert (sent[0], len(sent)) == ("c1", 1000)


def test_a_deposed_leader_answers_all_commands_that_it_has_proposed() -> None:
    handler = leading()
    for command in (BLUE, RED):
        handler.handle("c", submit(command))
    sends = handler.handle("p1", Deposed(COMPETING_BALLOT)).send
    assert [send.message.id for send in sends if isinstance(send.message, Outcome)] == [BLUE.id, RED.id]


def test_all_clients_that_wait_are_redirected_to_the_new_leader() -> None:
    handler = new_handler()
    for command in (BLUE, RED):
        handler.handle("c", submit(command))
    sends = handler.handle("p1", Following("p2")).send
    assert [send.message.id for send in sends if isinstance(send.message, Outcome)] == [BLUE.id, RED.id]


def test_all_commands_of_an_executed_slot_are_answered() -> None:
    handler = leading()
    for command in (BLUE, RED):
        handler.handle("c", submit(command))
    entries = tuple(Entry(revision, 0, FIRST, command.id, command.value) for revision, command in ((1, BLUE), (2, RED)))
    sends = handler.handle("p1", Executed(0, FIRST, entries)).send
    assert [send.message.id for send in sends if isinstance(send.message, Outcome)] == [BLUE.id, RED.id]


def test_all_commands_that_wait_too_long_are_answered() -> None:
    handler = new_handler()
    for command in (BLUE, RED):
        handler.handle("c", submit(command))
    sends = [send for _ in range(4) for send in handler.handle("p1", Expired(SWEEP)).send]
    assert [send.message.id for send in sends if isinstance(send.message, Outcome)] == [BLUE.id, RED.id]
    assert handler.handle("c", submit(BLUE)).timers == SWEEPING.timers


def test_all_commands_that_wait_count_towards_the_limit() -> None:
    handler = new_handler(settings=Settings(waiting_bytes=2 * 256 + len(BLUE.value) + len(RED.value)))
    assert handler.handle("c", submit(BLUE, RED)).send == ()
    (send,) = handler.handle("c", submit(Command("third", b"1"))).send
    assert isinstance(send.message, Outcome)
    assert send.message.kind is OutcomeKind.NOT_DONE


def test_the_timer_of_another_role_does_not_start_a_sweep() -> None:
    handler = new_handler()
    handler.handle("c", submit(BLUE))
    assert [handler.handle("p1", Expired("retry")) for _ in range(9)] == [NOTHING] * 9


def test_commands_that_wait_for_their_outcome_are_counted():
    handler = leading()
    handler.handle("c1", submit(BLUE))
    handler.handle("c2", submit(RED))
    assert handler.waiting_count == 2


def test_the_entry_of_another_command_answers_no_request() -> None:
    handler = lone_command_handler(LOG, context(), empty_store())
    handler.handle("c1", Submit((BLUE,), 1, 1))
    assert handler.handle("p1", Executed(0, FIRST, (Entry(1, 0, FIRST, RED.id, RED.value),))).send == ()
    assert handler.waiting_count == 1
