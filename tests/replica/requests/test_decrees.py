"""A decree is decided once, and every client gets the one chosen value."""

import json
from typing import Any

import pytest

from redpaxos.protocol.effects import NOTHING, CancelTimer, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.groups import decree_group, members_group
from redpaxos.protocol.members import encode_members, first_members
from redpaxos.protocol.messages.local import (
    Chosen,
    Executed,
    Expired,
    FindDecision,
    JsonRequest,
    Propose,
    Undecided,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.wire import NO_QUORUM, OVERLOADED, Decided, Outcome, OutcomeKind, Query, Submit
from redpaxos.protocol.published.announcements import repetition
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Record, Truncated
from redpaxos.protocol.values import Command, Entry, OpenSession
from redpaxos.replica.assembly import assemble_learner
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.decrees import (
    DEFERRED,
    REQUEST_TIMEOUT,
    DecreeBudget,
    DecreeHandler,
    answer_if_decided,
    learn_without_roles,
)
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import (
    BLUE,
    FIRST,
    GREEN,
    RED,
    SETTINGS,
    batch,
    context,
    empty_store,
    end_cycle,
    started,
)

GROUP = decree_group("colour")
WINNER = Entry(1, 0, FIRST, BLUE.id, BLUE.value)
DECIDED = Executed(0, FIRST, (WINNER,))
WAITING = Effects(timers=(StartTimer(REQUEST_TIMEOUT, SETTINGS.request_timeout_seconds),))
WAITING_LONG = Effects(timers=(StartTimer(REQUEST_TIMEOUT, Settings().request_timeout_seconds),))
NOBODY_WAITS = Effects(timers=(CancelTimer("patience"),))


def new_handler(store_reader: MemoryStorage | None = None, settings: Settings = SETTINGS) -> DecreeHandler:
    """The handler of a decree."""
    return DecreeHandler(GROUP, context(settings=settings), store_reader or empty_store())


def decided() -> DecreeHandler:
    """The handler of a decree for which BLUE was chosen, after a restart."""
    store_reader = empty_store()
    replica = Replica(GROUP, store_reader)
    end_cycle(store_reader, replica, replica.handle("p1", Chosen(0, FIRST, batch(BLUE))))
    return new_handler(store_reader)


def submit(command: Command, attempt: int = 1, incarnation: int = 1) -> Submit:
    """A client's command for this incarnation of the node."""
    return Submit((command,), attempt, incarnation)


def query(attempt: int = 1, incarnation: int = 1) -> Query:
    """A client's query."""
    return Query("q", attempt, incarnation)


def done(request_id: str, attempt: int = 1) -> Outcome:
    """The chosen value, for the request with this id."""
    return Outcome(request_id, OutcomeKind.DONE, (WINNER,), "", "", (attempt,))


def refused(request_id: str, kind: OutcomeKind, reason: str, attempt: int = 1) -> Outcome:
    """An outcome without a value."""
    return Outcome(request_id, kind, (), reason, "", (attempt,))


def rejections(effects: Effects) -> list[dict[str, Any]]:
    """The rejections that are announced."""
    return [
        json.loads(announcement.payload) for announcement in effects.announce if announcement.json_channel == "rejected"
    ]


# ---- clients ---------------------------------------------------------------------------------------------------------


def test_a_proposal_goes_to_the_proposer_immediately() -> None:
    assert new_handler().handle("c1", submit(BLUE)) == sending_local(Propose((BLUE,))) + WAITING


def test_every_client_gets_the_one_chosen_value() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE))
    handler.handle("c2", submit(RED))
    handler.handle("c3", query())
    answers = Effects(send=(Send("c1", done(BLUE.id)), Send("c2", done(RED.id)), Send("c3", done("q"))))
    assert handler.handle("p1", DECIDED) == answers + NOBODY_WAITS
    assert not handler.requests


def test_a_decided_decree_leaves_no_timer_running() -> None:
    handler = new_handler()
    handler.handle("p1", JsonRequest(BLUE, eager=False))
    assert handler.handle("p1", DECIDED).timers == (CancelTimer("held"),)
    assert handler.handle("p1", DECIDED) == NOTHING


def test_later_clients_get_the_same_value_even_after_a_restart() -> None:
    handler = decided()
    assert handler.handle("c1", submit(RED)) == sending("c1", done(RED.id))
    assert handler.handle("c2", query()) == sending("c2", done("q"))


def test_a_request_in_the_deciding_cycle_is_answered_before_the_store_has_the_decision() -> None:
    handler = new_handler()
    handler.handle("p1", DECIDED)
    assert handler.handle("c1", submit(RED)) == sending("c1", done(RED.id))
    assert handler.handle("c2", query()) == sending("c2", done("q"))


def test_a_repeated_command_is_proposed_once_and_each_attempt_is_answered() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE, 1))
    assert handler.handle("c1", submit(BLUE, 2)) == NOTHING
    assert handler.handle("p1", DECIDED).send == (Send("c1", done(BLUE.id, 1)), Send("c1", done(BLUE.id, 2)))


def test_a_request_for_another_incarnation_of_the_node_is_not_answered() -> None:
    assert new_handler().handle("c1", submit(BLUE, incarnation=2)) == NOTHING
    assert new_handler().handle("c1", query(incarnation=2)) == NOTHING


@pytest.mark.parametrize("value", [b"null", b"0", b"false", b'""', b"[]"])
def test_any_json_is_a_value(value: bytes) -> None:
    command = Command("any", value)
    assert new_handler().handle("c1", submit(command)).send_local == (Propose((command,)),)


def test_a_value_that_is_too_large_is_rejected() -> None:
    reason = "the value has 6 bytes, at most 3 are allowed"
    assert new_handler(settings=Settings(value_bytes=3)).handle("c1", submit(BLUE)) == sending(
        "c1", refused(BLUE.id, OutcomeKind.REJECTED, reason)
    )


# ---- queries ---------------------------------------------------------------------------------------------------------


def test_the_members_can_be_decided_whatever_the_limit_of_values() -> None:
    members = Command("members", encode_members(first_members(("n1", "n2", "n3"))))
    handler = DecreeHandler(members_group(1), context(settings=Settings(value_bytes=1)), empty_store())
    assert handler.handle("c1", submit(members)).send_local == (Propose((members,)),)


def test_a_query_makes_the_proposer_look_for_a_decision() -> None:
    assert new_handler().handle("c1", query()) == sending_local(FindDecision()) + WAITING


def test_undecided_has_no_effects_without_a_query() -> None:
    assert new_handler().handle("p1", Undecided()) == NOTHING


def test_undecided_answers_queries_but_not_proposals() -> None:
    handler = new_handler()
    handler.handle("c1", query())
    handler.handle("c2", submit(BLUE))
    assert handler.handle("p1", Undecided()) == sending(
        "c1", refused("q", OutcomeKind.UNDECIDED, "nothing was proposed")
    )
    assert handler.handle("p1", DECIDED).send == (Send("c2", done(BLUE.id)),)


def test_undecided_answers_only_the_queries_from_before_the_search_began() -> None:
    handler = new_handler()
    handler.handle("c1", query(1))
    assert handler.handle("c1", query(2)) == NOTHING
    answer = sending("c1", refused("q", OutcomeKind.UNDECIDED, "nothing was proposed", 1))
    assert handler.handle("p1", Undecided()) == answer + sending_local(FindDecision())
    answer = sending("c1", refused("q", OutcomeKind.UNDECIDED, "nothing was proposed", 2))
    assert handler.handle("p1", Undecided()) == answer


# ---- timeouts --------------------------------------------------------------------------------------------------------


def test_only_a_proposal_that_was_never_sent_is_called_not_done() -> None:
    handler = new_handler()
    handler.handle("c1", submit(BLUE))
    handler.handle("c2", submit(RED))
    twice_as_long = Effects(timers=(StartTimer(REQUEST_TIMEOUT, 2 * SETTINGS.request_timeout_seconds),))
    assert handler.handle("p1", Expired(REQUEST_TIMEOUT)) == sending_local(Withdraw((BLUE, RED))) + twice_as_long
    assert handler.handle("p1", Withdrawn((RED,))) == sending("c2", refused(RED.id, OutcomeKind.NOT_DONE, NO_QUORUM))
    assert handler.handle("p1", Withdrawn(())) == NOTHING
    assert handler.handle("p1", DECIDED).send == (Send("c1", done(BLUE.id)),)


def test_a_query_that_no_quorum_answers_in_time_is_not_done() -> None:
    handler = new_handler()
    handler.handle("c1", query())
    effects = handler.handle("p1", Expired(REQUEST_TIMEOUT))
    assert effects == sending("c1", refused("q", OutcomeKind.NOT_DONE, NO_QUORUM)) + sending_local(Withdraw(()))
    assert handler.handle("p1", Expired(REQUEST_TIMEOUT)) == NOTHING
    assert handler.handle("p1", Expired("retry")) == NOTHING


# ---- the JSON channel ------------------------------------------------------------------------------------------------


def test_one_node_proposes_a_json_proposal_immediately() -> None:
    assert new_handler().handle("p1", JsonRequest(BLUE, eager=True)) == sending_local(Propose((BLUE,))) + WAITING


def test_the_decision_is_not_announced_twice_on_the_json_channel() -> None:
    handler = new_handler()
    handler.handle("p1", JsonRequest(BLUE, eager=True))
    assert handler.handle("p1", DECIDED) == NOBODY_WAITS


def test_the_other_nodes_propose_a_json_proposal_if_it_is_not_decided_in_time() -> None:
    handler = new_handler()
    effects = handler.handle("p2", JsonRequest(BLUE, eager=False))
    assert effects.send_local == ()
    assert started(effects)[DEFERRED].after_seconds > 0
    handler.handle("p2", JsonRequest(GREEN, eager=False))
    assert handler.handle("p2", Expired(DEFERRED)).send_local == (Propose((BLUE,)), Propose((GREEN,)))
    assert handler.handle("p2", Expired(DEFERRED)) == NOTHING
    assert handler.handle("p2", DECIDED) == NOBODY_WAITS, "the JsonAnnouncer announces the decision"


def test_the_other_nodes_drop_a_json_proposal_once_the_decree_is_decided() -> None:
    handler = new_handler()
    handler.handle("p2", JsonRequest(RED, eager=False))
    handler.handle("p2", DECIDED)
    assert handler.handle("p2", Expired(DEFERRED)) == NOTHING
    assert handler.handle("p2", JsonRequest(RED, eager=False)) == NOTHING


def test_a_json_query_is_handled_by_one_node() -> None:
    handler = new_handler()
    assert handler.handle("p1", JsonRequest(None, eager=False)) == NOTHING
    assert handler.handle("p1", JsonRequest(None, eager=True)) == sending_local(FindDecision()) + WAITING
    assert rejections(handler.handle("p1", Undecided())) == [
        {"reason": "nothing was proposed", "group": GROUP, "decree": "colour"}
    ]


def test_the_decision_is_announced_again_for_a_later_json_request() -> None:
    answer = Effects(announce=(repetition(GROUP, WINNER),))
    assert decided().handle("p1", JsonRequest(None, eager=True)) == answer
    assert decided().handle("p1", JsonRequest(RED, eager=True)) == answer


def test_an_invalid_json_proposal_is_rejected_on_the_json_channel() -> None:
    effects = new_handler(settings=Settings(value_bytes=3)).handle("p1", JsonRequest(BLUE, eager=True))
    (rejected,) = rejections(effects)
    assert (rejected["id"], rejected["decree"]) == ("id-blue", "colour")
    assert "at most 3" in rejected["reason"]


def test_a_further_request_does_not_restart_the_timeout() -> None:
    handler = new_handler()
    assert REQUEST_TIMEOUT in started(handler.handle("c1", submit(BLUE, 1)))
    assert REQUEST_TIMEOUT not in started(handler.handle("c2", submit(RED, 1)))
    handler.handle("p1", DECIDED)
    assert handler.handle("p1", Expired(REQUEST_TIMEOUT)) == NOTHING


def test_all_queries_that_wait_too_long_are_answered() -> None:
    handler = new_handler()
    for attempt in (1, 2):
        handler.handle("c", query(attempt))
    sends = handler.handle("p1", Expired(REQUEST_TIMEOUT)).send
    assert [send.message.attempts for send in sends if isinstance(send.message, Outcome)] == [(1,), (2,)]
    assert handler.handle("p1", Undecided()) == NOTHING


def test_all_json_proposals_that_wait_too_long_are_answered() -> None:
    handler = new_handler()
    for command in (BLUE, RED):
        handler.handle("p1", JsonRequest(command, eager=True))
    given_up = rejections(handler.handle("p1", Withdrawn((BLUE, RED))))
    assert [(rejected["id"], rejected["reason"]) for rejected in given_up] == [
        (id_, f"unknown: {NO_QUORUM}") for id_ in (BLUE.id, RED.id)
    ]


def test_json_proposals_are_deferred_for_a_random_time_so_that_not_all_nodes_propose() -> None:
    held = started(new_handler().handle("p1", JsonRequest(BLUE, eager=False)))[DEFERRED]
    assert held.after_seconds == held.jitter_seconds == SETTINGS.retry_seconds * 4


def test_further_json_proposals_do_not_delay_the_deferred_ones() -> None:
    handler = new_handler()
    assert DEFERRED in started(handler.handle("p1", JsonRequest(BLUE, eager=False)))
    assert handler.handle("p1", JsonRequest(BLUE, eager=False)) == NOTHING
    assert handler.handle("p1", JsonRequest(RED, eager=False)) == NOTHING
    assert handler.handle("p1", Expired(DEFERRED)).send_local == (Propose((BLUE,)), Propose((RED,)))
    assert DEFERRED in started(handler.handle("p1", JsonRequest(GREEN, eager=False))), (
        "the next proposals are held again"
    )


def test_only_a_few_json_proposals_are_deferred() -> None:
    handler = new_handler()
    for number in range(100):
        handler.handle("p1", JsonRequest(Command(f"id-{number}", b"1"), eager=False))
    assert len(handler.handle("p1", Expired(DEFERRED)).send_local) == 8


def test_every_node_answers_on_the_json_channel_while_there_is_no_leader() -> None:
    answer = Effects(announce=(repetition(GROUP, WINNER),))
    for command in (None, RED):
        assert decided().handle("p1", JsonRequest(command, eager=False, answers=True)) == answer
        assert decided().handle("p1", JsonRequest(command, eager=False)) == NOTHING
    assert new_handler().handle("p1", JsonRequest(None, eager=False, answers=True)).send_local == (FindDecision(),)
    assert DEFERRED in started(new_handler().handle("p1", JsonRequest(BLUE, eager=False, answers=True)))


def test_deferred_json_proposals_are_checked_and_count_towards_the_limit() -> None:
    settings = Settings(value_bytes=1024 * 1024, waiting_bytes=1)
    budget = DecreeBudget(settings)
    first, second = (DecreeHandler(GROUP, context(settings=settings), empty_store(), budget) for _ in range(2))
    large = Command("large", b'"%s"' % (b"x" * 800_000))
    assert first.handle("p1", JsonRequest(Command("larger", b"1" * (1024 * 1024 + 1)), eager=False)) == NOTHING
    assert DEFERRED in started(first.handle("p1", JsonRequest(large, eager=False)))
    (refusal,) = second.handle("p1", JsonRequest(large, eager=False)).announce
    assert json.loads(refusal.payload)["id"] == large.id
    assert first.handle("p1", Expired(DEFERRED)).send_local == (Propose((large,)),)
    first.handle("p1", Withdrawn((large,)))
    assert DEFERRED in started(second.handle("p1", JsonRequest(large, eager=False)))


def test_requests_for_a_decree_are_limited_in_bytes_except_the_first() -> None:
    handler = new_handler(settings=Settings(value_bytes=4 * 1024 * 1024))
    large = [Command(f"id-{number}", b'"%s"' % (b"x" * 1024 * 1100)) for number in range(2)]
    assert handler.handle("c", submit(large[0])) == sending_local(Propose((large[0],))) + WAITING_LONG
    assert handler.handle("c", submit(large[1])) == sending("c", refused("id-1", OutcomeKind.NOT_DONE, OVERLOADED))
    assert handler.handle("c", query()) == sending("c", refused("q", OutcomeKind.NOT_DONE, OVERLOADED))
    assert handler.handle("c", submit(large[0], attempt=2)) == NOTHING, "the first attempt is answered"


def test_all_requests_for_a_decree_count_towards_its_limit() -> None:
    handler = new_handler()
    large = [Command(f"id-{number}", b'"%s"' % (b"x" * 1024 * 400)) for number in range(3)]
    assert [handler.handle("c", submit(command)).send_local for command in large[:2]] == [
        (Propose((command,)),) for command in large[:2]
    ]
    assert handler.handle("c", submit(large[2])) == sending("c", refused("id-2", OutcomeKind.NOT_DONE, OVERLOADED))


def test_requests_that_were_answered_make_room() -> None:
    handler = new_handler(settings=Settings(value_bytes=4 * 1024 * 1024))
    large = Command("id-large", b'"%s"' % (b"x" * 1024 * 1100))
    handler.handle("c", submit(large))
    handler.handle("p1", Withdrawn((large,)))
    assert handler.handle("c", submit(BLUE)).send_local == (Propose((BLUE,)),)
    assert handler.handle("c", submit(RED)).send_local == (Propose((RED,)),)


def test_all_decrees_of_a_node_share_one_budget_and_answered_requests_release_it() -> None:
    settings = Settings(value_bytes=1024 * 1024, waiting_bytes=1)
    budget = DecreeBudget(settings)
    first, second = (DecreeHandler(GROUP, context(settings=settings), empty_store(), budget) for _ in range(2))
    large = Command("large", b'"%s"' % (b"x" * 800_000))
    for _ in range(3):
        assert first.handle("c", submit(large)).send_local == (Propose((large,)),)
        assert second.handle("c", submit(large)) == sending("c", refused("large", OutcomeKind.NOT_DONE, OVERLOADED))
        assert second.handle("c", submit(BLUE)).send_local == (Propose((BLUE,)),)
        first.handle("p1", Withdrawn((large,)))
        second.handle("p1", Withdrawn((BLUE,)))
    first.handle("c", submit(large))
    first.handle("p1", DECIDED)
    assert second.handle("c", submit(large)).send_local == (Propose((large,)),)


def written_by_roles(decided: Decided, store_reader: MemoryStorage) -> tuple[Record, ...]:
    """The records that a learner's roles write for a decision."""
    role_group = assemble_learner(context("p9"), GROUP, store_reader)
    return (role_group.handle("p1", decided) + role_group.flush()).persist


@pytest.mark.parametrize("command", [BLUE, GREEN], ids=["with an id", "without"])
def test_the_fast_path_writes_the_same_records_of_a_decision_as_the_roles(command: Command) -> None:
    decided = Decided(FIRST, 0, batch(command))
    learned = learn_without_roles(GROUP, "p1", decided, empty_store("p9"))
    assert learned is not None
    assert learned.persist == written_by_roles(decided, empty_store("p9"))


@pytest.mark.parametrize(
    ("source", "decided"),
    [
        ("p2", Decided(FIRST, 0, batch(BLUE))),
        ("p1", Decided(FIRST, 1, batch(BLUE))),
        ("p1", Decided(FIRST, 0, batch())),
        ("p1", Decided(FIRST, 0, batch(BLUE, GREEN))),
        ("p1", Decided(FIRST, 0, encode_batch(FIRST, (OpenSession("c", 1, 1000),)))),
    ],
    ids=["said by another", "a second slot", "nothing", "two values", "no value"],
)
def test_other_decisions_are_left_to_the_roles(source: str, decided: Decided) -> None:
    assert learn_without_roles(GROUP, source, decided, empty_store("p9")) is None


def test_a_decision_that_is_known_is_not_written_again() -> None:
    store_reader = empty_store("p9")
    store_reader.write(written_by_roles(Decided(FIRST, 0, batch(BLUE)), store_reader), sync=True)
    assert learn_without_roles(GROUP, "p1", Decided(FIRST, 0, batch(BLUE)), store_reader) is None


@pytest.mark.parametrize(
    "message",
    [
        submit(RED),
        query(),
        JsonRequest(RED, eager=True, answers=True),
        JsonRequest(RED, eager=False, answers=True),
        JsonRequest(None, eager=False, answers=True),
        JsonRequest(RED, eager=False, answers=False),
    ],
)
def test_a_decided_decree_answers_without_its_roles_as_they_would(message):
    store_reader = empty_store()
    replica = Replica(GROUP, store_reader)
    end_cycle(store_reader, replica, replica.handle("p1", Chosen(0, FIRST, batch(BLUE))))
    assert answer_if_decided(GROUP, "c1", message, store_reader) == new_handler(store_reader).handle("c1", message)
    assert answer_if_decided(GROUP, "c1", message, empty_store()) is None


def test_a_forgotten_decree_is_left_to_its_roles():
    store_reader = empty_store()
    store_reader.write([Truncated(GROUP, 1)], sync=True)
    assert answer_if_decided(GROUP, "c1", Submit((BLUE,), 1, 1), store_reader) is None


def test_a_published_request_gets_the_decision_on_its_reply_channel_from_the_node_that_answers() -> None:
    handler = new_handler()
    handler.handle("p1", JsonRequest(RED, eager=True, reply="loser"))
    handler.handle("p1", JsonRequest(None, eager=True, reply="question"))
    handler.handle("p1", JsonRequest(RED, eager=False, answers=True, reply="leaderless"))
    handler.handle("p1", JsonRequest(RED, eager=False, reply="left-to-the-leader"))
    effects = handler.handle("p1", Executed(0, FIRST, (Entry(1, 0, FIRST, BLUE.id, BLUE.value),)))
    effects += handler.handle("p1", JsonRequest(RED, eager=True, reply="late"))
    assert [(each.json_channel, json.loads(each.payload)["value"]) for each in effects.announce] == [
        (channel, "blue") for channel in ("reply:loser", "reply:question", "reply:leaderless", "chosen", "reply:late")
    ]


def test_a_query_for_an_undecided_decree_is_refused_with_its_id() -> None:
    handler = new_handler()
    handler.handle("p1", JsonRequest(None, eager=True, reply="me", id="x"))
    refusals = handler.handle("p1", Undecided()).announce
    assert {each.json_channel: json.loads(each.payload)["id"] for each in refusals} == {
        "rejected": "x",
        "reply:me": "x",
    }


def test_a_value_that_is_too_large_is_refused_even_without_a_leader() -> None:
    handler = new_handler(settings=Settings(value_bytes=3))
    (refusal,) = handler.handle("p1", JsonRequest(BLUE, eager=False, answers=True)).announce
    assert json.loads(refusal.payload)["id"] == BLUE.id
