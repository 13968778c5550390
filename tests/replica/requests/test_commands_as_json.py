"""Every node receives published proposals. The leader proposes them, and followers keep them until executed."""

import json
import sys

import pytest

from redpaxos.protocol.effects import NOTHING, Effects, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Deposed, Elected, Executed, Following, JsonRequest, Propose, Withdrawn
from redpaxos.protocol.messages.wire import NO_LOG, NO_QUORUM, Heartbeat, Outcome, OutcomeKind, ProbeReply
from redpaxos.protocol.published.announcements import repetition
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Command, Entry
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, GREEN, RED, context, empty_store
from tests.replica.requests.command_handlers import (
    BLUE_ENTRY,
    SWEEPING,
    following,
    leading,
    new_handler,
    rejections,
    submit,
    sweeps,
    with_blue_executed,
)

GREEN_ENTRY = Entry(1, 0, FIRST, "", GREEN.value)


def json_request(command: Command | None) -> JsonRequest:
    """A proposal from the JSON channel."""
    return JsonRequest(command, eager=False)


def test_the_leader_proposes_a_json_proposal() -> None:
    assert leading().handle("p1", json_request(BLUE)) == sending_local(Propose((BLUE,))) + SWEEPING


def test_a_follower_proposes_a_json_proposal_when_it_becomes_leader() -> None:
    handler = following()
    assert handler.handle("p1", json_request(BLUE)) == SWEEPING
    assert handler.handle("p1", Elected(FIRST, 0)) == sending_local(Propose((BLUE,)))


def test_a_follower_forgets_a_json_proposal_that_was_executed() -> None:
    handler = following()
    handler.handle("p1", json_request(BLUE))
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY, GREEN_ENTRY)))
    assert handler.handle("p1", Elected(FIRST, 0)) == NOTHING


def test_a_follower_drops_one_late_proposal_for_each_execution_that_overtook_it() -> None:
    handler = following()
    handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY, GREEN_ENTRY, GREEN_ENTRY)))
    assert [handler.handle("p1", json_request(GREEN)) for _ in range(3)] == [NOTHING, NOTHING, SWEEPING]


def test_a_leader_treats_every_proposal_without_an_id_as_new() -> None:
    handler = leading()
    handler.handle("p1", Executed(0, FIRST, (GREEN_ENTRY,)))
    assert handler.handle("p1", json_request(GREEN)).send_local == (Propose((GREEN,)),)


def test_a_follower_that_cannot_remember_all_early_decisions_proposes_none_without_an_id_after_a_failure() -> None:
    handler = following()
    handler.handle(
        "p1", Executed(0, FIRST, (GREEN_ENTRY, *(Entry(2, 0, FIRST, "", b"%d" % number) for number in range(10_000))))
    )
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", json_request(BLUE))
    assert handler.handle("p1", Elected(FIRST, 1)).send_local == (Propose((BLUE,)),)


def test_a_follower_releases_the_memory_of_executed_proposals() -> None:
    handler = following()
    value = json.dumps("x" * 1000).encode()
    held = sys.getrefcount(value)
    # Proposals with an id and those without wait in different places.
    for number, command_id in enumerate(("first", "", "third")):
        command = Command(command_id, value)
        handler.handle("p1", json_request(command))
        handler.handle("p1", Executed(number, FIRST, (Entry(number + 1, number, FIRST, command.id, value),)))
        del command
    assert sys.getrefcount(value) == held


def test_a_json_query_about_the_log_is_ignored() -> None:
    assert leading().handle("p1", json_request(None)) == NOTHING


def test_the_same_id_published_twice_is_proposed_once() -> None:
    handler = leading()
    handler.handle("p1", json_request(BLUE))
    assert handler.handle("p1", json_request(BLUE)) == NOTHING


def test_the_same_value_without_an_id_published_twice_is_proposed_twice() -> None:
    handler = leading()
    assert handler.handle("p1", json_request(GREEN)).send_local == (Propose((GREEN,)),)
    assert handler.handle("p1", json_request(GREEN)).send_local == (Propose((GREEN,)),)


def test_an_id_that_was_executed_before_is_announced_as_a_repetition_by_one_node() -> None:
    store_reader = with_blue_executed()
    assert leading(store_reader).handle("p1", json_request(BLUE)) == Effects(announce=(repetition(LOG, BLUE_ENTRY),))
    handler = lone_command_handler(LOG, context(), store_reader)
    handler.handle("p1", Following("p2"))
    assert handler.handle("p1", json_request(BLUE)) == NOTHING


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        (Settings(value_bytes=3), "the value has 6 bytes, at most 3 are allowed"),
        (Settings(waiting_bytes=3), "unknown: overloaded, try later"),
    ],
)
def test_one_node_rejects_an_invalid_json_proposal_with_the_reason(settings: Settings, reason: str) -> None:
    expected = {"reason": reason, "group": "log", "id": "id-blue"}
    assert rejections(leading(settings=settings).handle("p1", json_request(BLUE))) == [expected]
    handler = new_handler(settings=settings)
    handler.handle("p2", Heartbeat(COMPETING_BALLOT, 0, value_bytes=settings.value_bytes))
    assert rejections(handler.handle("p1", json_request(BLUE))) == [expected]
    handler.handle("p1", Following("p2"))
    # A follower leaves final rejections to the leader, but never drops a valid proposal silently.
    assert rejections(handler.handle("p1", json_request(BLUE))) == ([expected] if "unknown" in reason else [])


def test_a_client_that_repeats_a_json_proposal_takes_no_room_after_the_answer() -> None:
    handler = leading(settings=Settings(waiting_bytes=256 + 6 + 100))
    for number in range(3):
        command = Command(f"id-{number}", BLUE.value)
        assert handler.handle("p1", json_request(command)).send_local == (Propose((command,)),)
        assert handler.handle("c1", submit(command)).send == ()
        assert (
            len(
                handler.handle(
                    "p1", Executed(number, FIRST, (Entry(number + 1, number, FIRST, command.id, command.value),))
                ).send
            )
            == 1
        )


def test_a_client_that_repeats_a_json_proposal_is_answered() -> None:
    handler = leading()
    handler.handle("p1", json_request(BLUE))
    handler.handle("c1", submit(BLUE))
    (send,) = handler.handle("p1", Executed(0, FIRST, (BLUE_ENTRY,))).send
    assert send.target == "c1"


def test_without_a_leader_the_outcome_of_a_json_proposal_is_unknown() -> None:
    handler = new_handler()
    handler.handle("p1", json_request(BLUE))
    assert rejections(sweeps(handler, 4)) == [{"reason": f"unknown: {NO_QUORUM}", "group": "log", "id": "id-blue"}]
    assert handler.handle("p1", Elected(FIRST, 0)) == NOTHING


def test_a_change_of_leader_does_not_affect_json_proposals() -> None:
    handler = new_handler()
    handler.handle("p1", json_request(BLUE))
    handler.handle("p1", json_request(GREEN))
    assert handler.handle("p1", Following("p2")) == NOTHING
    assert handler.handle("p1", Elected(FIRST, 0)) == sending_local(Propose((GREEN, BLUE)))


def test_a_follower_refuses_by_its_id_a_proposal_that_the_leader_never_takes() -> None:
    handler = following()
    handler.handle("p1", json_request(BLUE))
    handler.handle("p1", json_request(GREEN))
    reason = "unknown: the leader has not taken the proposal in time"
    assert rejections(sweeps(handler, 4)) == [{"reason": reason, "group": "log", "id": "id-blue"}]
    assert handler.handle("p1", Elected(FIRST, 0)) == NOTHING


def test_a_deposed_leader_keeps_json_proposals() -> None:
    handler = leading()
    handler.handle("p1", json_request(BLUE))
    assert handler.handle("p1", Deposed(COMPETING_BALLOT)) == NOTHING
    assert handler.handle("p1", Elected(FIRST, 0)) == sending_local(Propose((BLUE,)))


@pytest.mark.parametrize("following_node", ["", "p2"])
def test_a_command_that_was_proposed_in_a_former_term_is_never_called_not_done(following_node: str) -> None:
    handler = leading()
    handler.handle("p1", json_request(BLUE))
    handler.handle("p1", Deposed(COMPETING_BALLOT))
    handler.handle("p1", Following(""))
    handler.handle("c1", submit(BLUE))
    effects = handler.handle("p1", Following(following_node)) + sweeps(handler, 4)
    assert [send.message.kind for send in effects.send if isinstance(send.message, Outcome)] == [OutcomeKind.UNKNOWN]


def test_two_equal_commands_without_an_id_are_both_proposed_again() -> None:
    handler = leading()
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", Withdrawn((GREEN, GREEN)))
    assert handler.handle("p1", json_request(RED)).send_local == (Propose((GREEN, GREEN, RED)),)


def test_withdrawn_proposals_stay_ahead_of_one_that_has_waited_for_room() -> None:
    node = context()
    handler = lone_command_handler(LOG, node, empty_store())
    handler.handle("p1", Elected(FIRST, 0))
    handler.handle("p1", json_request(GREEN))
    node.room.is_short = True
    handler.handle("p1", json_request(RED))
    handler.handle("p1", Withdrawn((GREEN,)))
    node.room.is_short = False
    assert handler.handle("p1", json_request(BLUE)).send_local == (Propose((GREEN, RED, BLUE)),)


def test_of_two_equal_commands_the_proposed_one_counts_as_executed() -> None:
    handler = leading()
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", json_request(GREEN))
    handler.handle("p1", Withdrawn((GREEN,)))
    effects = handler.handle("p1", Executed(0, FIRST, (GREEN_ENTRY,)))
    assert effects == sending_local(Propose((GREEN,)))


def test_an_entry_without_a_request_has_no_effects() -> None:
    assert leading().handle("p1", Executed(0, FIRST, (GREEN_ENTRY, BLUE_ENTRY))) == NOTHING


def test_a_repeated_json_proposal_over_the_limit_is_announced_if_it_was_executed() -> None:
    handler = leading(with_blue_executed(), settings=Settings(value_bytes=3))
    assert handler.handle("p1", json_request(BLUE)) == Effects(announce=(repetition(LOG, BLUE_ENTRY),))


@pytest.mark.slow
def test_many_values_without_an_id_are_found_quickly_and_forgotten_once_executed() -> None:
    handler = leading()
    nameless = [Command("", b"%d" % (number % 5000)) for number in range(10_000)]
    for command in nameless:
        handler.handle("p1", json_request(command))
    entries = tuple(Entry(revision, 0, FIRST, "", command.value) for revision, command in enumerate(nameless, 1))
    handler.handle("p1", Executed(0, FIRST, entries))
    handler.handle("p1", Deposed(COMPETING_BALLOT))
    assert handler.handle("p1", Elected(FIRST, 0)) == NOTHING


@pytest.mark.parametrize(("number", "reason"), [(0, NO_LOG), (1, NO_QUORUM)])
def test_a_timeout_does_not_blame_acceptors_that_have_deleted_the_votes_that_this_node_needs(number, reason):
    handler = new_handler()
    handler.handle("a1", ProbeReply(number, False, FIRST, 5))
    handler.handle("p1", json_request(BLUE))
    assert [each["reason"] for each in rejections(sweeps(handler, 4))] == [f"unknown: {reason}"]
