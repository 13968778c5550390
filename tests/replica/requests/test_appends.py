"""Conditional, atomic and ordered appends, through the real roles of a leader and a follower."""

import json

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Executed,
    Following,
    Piggyback,
    Refusal,
    RefusalCause,
    Refused,
)
from redpaxos.protocol.messages.log import ReadSlots, TrimLog
from redpaxos.protocol.messages.wire import (
    NO_PREDECESSOR,
    Decided,
    OutcomeKind,
    SubmitAppend,
)
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.slots.reading import append_start, entries_from
from redpaxos.protocol.values import Append, Command, DigestRequest, Entry
from redpaxos.replica.execution.appender import Appender
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, context, empty_store, end_cycle
from tests.replica.requests.append_leader import Announcing, Leader, messages, published
from tests.replica.requests.command_handlers import sweeps
from tests.replica.requests.retention_node import Node

DIFFERENT = "the id was already chosen at revision 1, whose value is different, or in another stream"


def log_of(node, revision=1):
    entries = entries_from(LOG, revision, 1 << 20, node.store)
    return [(entry.revision, entry.id, json.loads(entry.value), entry.count) for entry in entries]


def handler_of(*states, **settings):
    node_context = context(settings=Settings(**settings))
    handler = lone_command_handler(LOG, node_context, empty_store())
    for state in states:
        handler.handle("p1", state)
    return handler


def conflict(request, last_revision):
    return Refused((Refusal(published(request).commands[0], RefusalCause.CONFLICT, last_revision),))


def proposed(effects):
    return [command for message in effects.send_local for command in message.commands]


LEADS = (Elected(FIRST, 0), Following("p1"))
FOLLOWS = Following("p2")


@pytest.mark.parametrize("ids", [("a", "b"), (None, None)])
def test_of_two_appends_in_flight_at_one_revision_only_the_first_succeeds(ids):
    leader = Leader()
    won, lost = leader.publish(*({"id": name, "value": n, "if_last_revision": 0} for n, name in enumerate(ids)))
    assert won["revision"] == 1
    assert (lost["reason"], lost["last_revision"]) == ("conflict: the last revision is 1, not 0", 1)
    assert "revision" not in lost
    assert log_of(leader) == [(1, ids[0] or "", 0, 0)]


def test_a_conflict_leaves_the_id_free_and_the_retry_of_a_success_is_a_repeat():
    leader = Leader()
    assert leader.publish({"id": "a", "value": 1, "if_last_revision": 7})[0]["last_revision"] == 0
    request = {"id": "a", "value": 1, "if_last_revision": 0}
    (first,) = leader.publish(request)
    assert leader.publish(request) == [first | {"repeated": True}]


def test_a_list_gets_consecutive_revisions_and_its_first_entry_is_the_answer():
    leader = Leader()
    request = {"id": "order", "values": [1, 2, 3]}
    _, answer, _ = leader.publish({"value": 0}, request, {"values": [4]})
    assert (answer["revision"], answer["count"], answer["value"]) == (2, 3, 1)
    assert [text["value"] for channel, text in leader.announced if channel == "chosen"] == [0, 1, 2, 3, 4]
    assert leader.publish(request) == [answer | {"repeated": True}]
    assert log_of(leader) == [(1, "", 0, 0), (2, "order", 1, 3), (3, "", 2, 0), (4, "", 3, 0), (5, "", 4, 1)]


def test_a_value_waits_for_its_predecessor_which_may_share_its_slot():
    leader = Leader()
    second = {"id": "b", "value": 2, "after": "a"}
    (early,) = leader.publish(second)
    assert (early["reason"].startswith("unknown:"), early["after"]) == (True, "a")
    assert [answer["revision"] for answer in leader.publish({"id": "a", "values": [0, 1]}, second)] == [1, 3]


def test_a_predecessor_may_be_trimmed_but_not_expired():
    leader = Leader(duplicate_window_days=1)
    leader.publish({"id": "a", "value": 1})
    leader.receive(TrimLog(7, 2, False), "c")
    assert leader.publish({"id": "b", "value": 2, "after": "a"})[0]["revision"] == 2
    leader.wait(days=2)
    (refusal,) = leader.publish({"id": "c", "value": 3, "after": "a"})
    assert refusal["reason"].startswith("the id that it must follow has expired")


def test_an_id_does_not_expire_while_a_part_of_its_list_is_kept():
    leader = Leader(duplicate_window_days=1)
    request = {"id": "list", "values": [2, 3, 4]}
    leader.publish({"id": "a", "value": 1}, request, {"id": "x", "value": 9, "if_last_revision": 0})
    leader.receive(TrimLog(7, 4, False), "c")
    leader.wait(days=2)
    assert leader.replica.horizon.first_id_revision == 2
    assert leader.publish(request)[0]["count"] == 3
    assert "is trimmed" in leader.publish({"id": "list", "values": [2, 5, 4]})[0]["reason"]
    assert "is trimmed" in leader.publish({"id": "list", "value": 2})[0]["reason"]
    assert log_of(leader, 4) == [(4, "", 4, 0)]
    leader.receive(TrimLog(7, 5, False), "c")
    leader.wait()
    assert leader.replica.horizon.first_id_revision == 5


def test_a_purged_slot_with_refusals_replays_to_the_same_revisions():
    leader = Leader()
    leader.publish(
        {"id": "a", "values": ["secret", "secret"]},
        {"id": "b", "value": "secret", "if_last_revision": 1},
        {"id": "c", "value": "secret", "after": "d"},
        {"id": "d", "values": ["secret", "kept"], "if_last_revision": 2, "after": "a"},
    )
    leader.receive(TrimLog(7, 4, False), "c")
    assert b"secret" not in leader.stored()
    learner = Node()
    learner.learn_from(leader)
    assert log_of(learner, 4) == log_of(leader, 4) == [(4, "", "kept", 0)]
    assert [learner.store.revision_of(LOG, name) for name in "abcd"] == [1, None, None, 3]


def test_a_command_that_would_make_a_slot_ambiguous_is_skipped():
    learner = Node()
    actions = (
        Append("a", (b"1",), if_last_revision=5),
        Command("a", b"2"),
        Append("", (b"3",), if_last_revision=0),
        Command("b", b"4"),
    )
    learner.receive(Decided(FIRST, 0, encode_batch(FIRST, actions)))
    assert (log_of(learner), learner.replica.next_revision) == ([(1, "b", 4, 0)], 2)


def test_a_reader_of_slots_sees_each_value_as_a_command():
    leader = Leader()
    leader.publish({"id": "x", "values": [8, 9], "after": "y"}, {"id": "a", "values": [1, 2]})
    (page,) = leader.receive(ReadSlots(7, 1), "c")
    (slot,) = page.slots
    expected = (Command("x", b"8"), Command("", b"9"), Command("a", b"1"), Command("", b"2"))
    assert (decode_batch(slot.value).actions, slot.revisions) == (expected, (0, 0, 1, 2))


def test_purging_keeps_the_actions_that_came_along_with_the_commands():
    leader = Leader()
    leader.receive(Piggyback(DigestRequest()))
    leader.publish({"values": ["secret"]})
    leader.receive(TrimLog(7, 2, False), "c")
    assert b"secret" not in leader.stored()
    assert DigestRequest() in decode_batch(leader.store.learned_at_revision(LOG, 1).value).actions


def test_a_revision_outside_any_list_is_its_own_start():
    assert append_start(LOG, 1, empty_store()) == 1


def test_entries_that_another_replica_has_numbered_are_found_by_their_id():
    appender = Appender(LOG, empty_store())
    entries = (Entry(1, 0, FIRST, "a", b"1", 2), Entry(2, 0, FIRST, "", b"2"), Entry(3, 0, FIRST, "", b"3"))
    appender.remember(0, entries, b"")
    assert appender.find(Command("a", b"1")) == entries[:2]


def test_a_waiting_client_gets_the_entry_that_won_its_id_and_nothing_is_announced():
    handler = handler_of()
    handler.handle("c", SubmitAppend(Append("a", (b"1",)), 1, 1))
    entry = Entry(1, 0, COMPETING_BALLOT, "a", b"2")
    effects = handler.handle("p1", Executed(0, COMPETING_BALLOT, (entry,)))
    assert ([send.message.entries for send in effects.send], effects.announce) == ([(entry,)], ())


def test_requests_with_one_id_and_different_conditions_each_get_their_own_answer():
    leader = Leader()
    requests = [{"id": "a", "value": n, "if_last_revision": revision} for n, revision in enumerate((3, 0, 0))]
    refused, won, reused = leader.publish(*requests)
    assert (refused["last_revision"], won["value"], "repeated" in won) == (0, 1, False)
    assert (reused["reason"], "revision" in reused) == (DIFFERENT, False)


def test_a_client_gets_all_entries_or_the_reason_for_none():
    leader = Leader()
    append = Append("a", (b"1", b"2"), True, 0)
    done = leader.submit(append)
    assert [(entry.revision, entry.value) for entry in done.entries] == [(1, b"1"), (2, b"2")]
    assert leader.submit(Append("a", (b"7",))).entries == done.entries
    late = leader.submit(Append("b", (b"3",), if_last_revision=1))
    assert (late.kind, late.last_revision) == (OutcomeKind.CONFLICT, 2)
    early = leader.submit(Append("b", (b"3",), after="x"))
    assert (early.kind, early.reason) == (OutcomeKind.NOT_DONE, NO_PREDECESSOR)
    leader.receive(TrimLog(7, 3, False), "c")
    assert leader.submit(append).entries == done.entries
    assert leader.submit(Append("a", (b"1", b"3"))).entries[1].value == trimmed_value(b"2")


def test_values_that_are_too_large_together_or_not_json_are_rejected():
    leader = Leader(value_bytes=5)
    reason = "together, the values have 6 bytes, at most 5 are allowed"
    assert leader.publish({"id": "a", "values": [123, 456]})[0]["reason"] == reason
    assert leader.submit(Append("a", (b"123", b"456"))).reason == reason
    assert leader.submit(Append("a", (b"1", b"{"))).kind is OutcomeKind.REJECTED
    assert log_of(leader) == []


def test_a_client_does_not_share_the_refusal_of_another_request_with_its_id():
    handler = handler_of(*LEADS)
    handler.handle("p1", published({"id": "a", "value": 1, "if_last_revision": 5}))
    (send,) = handler.handle("c", SubmitAppend(Append("a", (b"1",), if_last_revision=0), 1, 1)).send
    assert send.message.kind is OutcomeKind.REDIRECT


@pytest.mark.parametrize(("last_revision", "kind"), [(4, OutcomeKind.UNKNOWN), (6, OutcomeKind.CONFLICT)])
def test_only_a_passed_revision_settles_a_copy_from_an_earlier_term(last_revision, kind):
    handler = handler_of(*LEADS)
    request = {"id": "a", "value": 1, "if_last_revision": 5}
    handler.handle("p1", published(request))
    handler.handle("p1", Deposed(COMPETING_BALLOT))
    handler.handle("p1", Elected(FIRST, 0))
    handler.handle("c", SubmitAppend(published(request).commands[0], 1, 1))
    assert [send.message.kind for send in handler.handle("p1", conflict(request, last_revision)).send] == [kind]


@pytest.mark.parametrize("name", ["a", None])
@pytest.mark.parametrize("is_late", [False, True])
def test_a_follower_never_proposes_a_request_that_was_refused(name, is_late):
    handler = handler_of(FOLLOWS)
    request = {"id": name, "value": 1, "if_last_revision": 5}
    for message in (published(request), conflict(request, 4))[:: -1 if is_late else 1]:
        assert handler.handle("p1", message).announce == ()
    assert proposed(handler.handle("p1", Elected(FIRST, 0))) == []


def test_a_copy_that_arrives_after_a_refusal_and_an_election_is_told_to_retry():
    handler = handler_of(FOLLOWS)
    request = {"id": "a", "value": 1, "if_last_revision": 5}
    for message in (conflict(request, 4), conflict(request, 4), *LEADS):
        handler.handle("p1", message)
    assert not handler.fits_fast_path(published(request))
    for _ in range(2):
        assert messages(handler.handle("p1", published(request)))[0][1]["reason"].startswith("unknown:")
    assert proposed(handler.handle("p1", published(request))) == list(published(request).commands)


@pytest.mark.parametrize("refused", range(4))
def test_a_follower_keeps_the_other_requests_with_the_id_of_a_refused_one(refused):
    handler = handler_of(FOLLOWS)
    requests = [{"id": "a", "value": 1, "if_last_revision": revision} for revision in range(4)]
    handler.handle("p1", published(*requests[:3]))
    handler.handle("p1", conflict(requests[refused], 9))
    handler.handle("p1", Following("p1"))
    seen = proposed(handler.handle("p1", Elected(FIRST, 0)))
    for command in seen:
        seen += proposed(handler.handle("p1", Refused((Refusal(command, RefusalCause.CONFLICT, 9),))))
    assert [command.if_last_revision for command in seen] == [n for n in range(3) if n != refused]


def test_a_leader_ignores_a_refusal_in_its_own_slot_of_a_request_that_it_lacks():
    handler = handler_of(*LEADS, Executed(0, FIRST, (), has_refusals=True))
    request = {"id": "a", "value": 1, "if_last_revision": 5}
    assert handler.handle("p1", conflict(request, 4)).announce == ()
    assert proposed(handler.handle("p1", published(request))) == list(published(request).commands)


@pytest.mark.parametrize("state", [Elected(FIRST, 9), Following("")])
def test_duplicates_are_bounded_in_size_and_are_answered_when_they_time_out(state):
    handler = handler_of(state, waiting_bytes=700)
    requests = [{"id": "a", "value": "x" * 50 + name, "reply": name} for name in "abc"]
    effects = handler.handle("p1", published(*requests)) + sweeps(handler, 4)
    answers = [(channel, text["reason"][:8]) for channel, text in messages(effects) if channel != "rejected"]
    assert answers == [("reply:c", "unknown:"), ("reply:a", "unknown:"), ("reply:b", "unknown:")]


def test_a_kept_request_that_lost_its_id_to_another_value_is_refused():
    node = Announcing()
    node.receive(published({"id": "seat", "value": "bob"}))
    node.receive(Decided(COMPETING_BALLOT, 0, encode_batch(COMPETING_BALLOT, (Command("seat", b'"ann"'),))), "p2")
    assert [(name, text["reason"]) for name, text in node.announced] == [
        ("rejected", DIFFERENT),
        ("reply:me", DIFFERENT),
    ]


@pytest.mark.parametrize("condition", [{"if_last_revision": 7}, {"after": "missing"}])
def test_a_request_without_an_id_is_not_answered_by_the_equal_value_of_another(condition):
    node = Announcing()
    node.receive(published({"value": 1, **condition}, {"values": [1]}))
    node.receive(Decided(COMPETING_BALLOT, 0, encode_batch(COMPETING_BALLOT, (Command("", b"1"),))), "p2")
    assert node.store.learned_end(LOG) == (1, 2)
    assert node.announced == []


def test_a_leader_that_was_replaced_unnoticed_refuses_its_request_if_the_id_has_another_value():
    leader = Leader()
    slot, _ = leader.store.learned_end(LOG)
    # No acceptor answers this proposal.
    end_cycle(leader.store, leader.roles, leader.roles.handle("p1", published({"id": "a", "value": 1})))
    leader.receive(Decided(COMPETING_BALLOT, slot, encode_batch(COMPETING_BALLOT, (Command("a", b"2"),))), "p2")
    (answer,) = [text for channel, text in leader.announced if channel == "reply:me"]
    assert (answer["reason"], "revision" in answer) == (DIFFERENT, False)


def test_a_new_leader_does_not_both_propose_a_request_and_refuse_it_for_a_recovered_copy():
    handler = handler_of(Elected(FIRST, 1), Following("p1"))
    request = {"id": "a", "value": 1, "if_last_revision": 5}
    handler.handle("p1", published(request, {"id": "b", "value": 2}))
    assert proposed(handler.handle("p1", Executed(0, FIRST, (), has_refusals=True))) == []
    assert proposed(handler.handle("p1", conflict(request, 0))) == [Command("b", b"2")]


def test_a_follower_keeps_the_retry_of_a_request_whose_predecessor_was_missing():
    handler = handler_of(FOLLOWS)
    request = published({"id": "b", "value": 1, "after": "a"})
    handler.handle("p1", Refused((Refusal(request.commands[0], RefusalCause.MISSING_PREDECESSOR, 0),)))
    handler.handle("p1", request)
    assert proposed(handler.handle("p1", Elected(FIRST, 0))) == list(request.commands)


def test_a_request_of_which_only_the_id_was_kept_does_not_get_the_refusal_of_another():
    handler = handler_of(waiting_bytes=300)
    handler.handle("p1", published({"id": "a", "value": "x" * 400}))
    effects = handler.handle("p1", conflict({"id": "a", "value": 1, "if_last_revision": 0}, 5)) + sweeps(handler, 4)
    assert {text["reason"] for _, text in messages(effects)} == {"unknown: overloaded, try later"}


@pytest.mark.parametrize("count", [1, 12_000])
def test_a_new_leader_does_not_append_a_value_again_whose_proposal_arrives_late(count):
    node_context = context()
    handler = lone_command_handler(LOG, node_context, empty_store())
    entries = tuple(Entry(number + 1, 0, COMPETING_BALLOT, "", b"%d" % number) for number in range(count))
    for message in (FOLLOWS, Executed(0, COMPETING_BALLOT, entries), *LEADS):
        handler.handle("p1", message)
    late = published({"value": 0})
    assert not handler.fits_fast_path(late)
    effects = handler.handle("p1", late)
    assert (proposed(effects), messages(effects)[0][1]["reason"][:8]) == ([], "unknown:")
    node_context.time.milliseconds += 3000
    assert proposed(handler.handle("p1", published({"value": 7}))) == [Command("", b"7")]


@pytest.mark.parametrize("is_racing", [False, True])
@pytest.mark.parametrize(
    "other",
    [
        {"values": [1, 2, 4]},
        {"values": [1, 2]},
        {"values": [1, 2, 3, 4]},
        {"values": [True, 2, 3]},
        {"values": [1, 2, 3], "stream": "s"},
        {"appends": [{"stream": "s", "values": [1, 2, 3]}]},
    ],
)
def test_a_reused_id_is_refused_without_a_revision(other, is_racing):
    leader = Leader()
    first, second = {"id": "x", "values": [1, 2, 3], "reply": "first"}, {"id": "x"} | other
    won, refused = leader.publish(first, second) if is_racing else leader.publish(first) + leader.publish(second)
    assert (won["revision"], refused["reason"], "revision" in refused) == (1, DIFFERENT, False)


@pytest.mark.parametrize("is_racing", [False, True])
def test_a_retry_with_another_order_of_keys_and_other_headers_is_a_repeat(is_racing):
    leader = Leader()
    first = {"id": "x", "values": [{"a": 1, "b": 2}, 3], "reply": "first"}
    second = {"id": "x", "values": [{"b": 2, "a": 1}, 3], "headers": {"trace": "2"}}
    answers = leader.publish(first, second) if is_racing else leader.publish(first) + leader.publish(second)
    assert [(each["revision"], each.get("repeated", False)) for each in answers] == [(1, False), (1, True)]


def test_a_batch_whose_values_a_full_backlog_has_dropped_is_never_confirmed_as_a_retry():
    handler = handler_of(waiting_bytes=400)
    handler.handle("p1", published({"id": "x", "values": ["mine" * 100, 2]}))
    entries = (Entry(1, 0, COMPETING_BALLOT, "x", b"1", 2), Entry(2, 0, COMPETING_BALLOT, "", b"2"))
    answers = messages(handler.handle("p1", Executed(0, COMPETING_BALLOT, entries)))
    assert {text["reason"] for _, text in answers} == {"unknown: overloaded, try later"}


@pytest.mark.parametrize("mine", [{"value": "mine" * 100}, {"values": ["mine" * 100, 2]}])
def test_dropped_values_are_not_confirmed_by_another_requests_single_entry(mine):
    handler = handler_of(waiting_bytes=400)
    handler.handle("p1", published({"id": "x"} | mine))
    answers = messages(handler.handle("p1", Executed(0, COMPETING_BALLOT, (Entry(1, 0, COMPETING_BALLOT, "x", b"1"),))))
    assert {text["reason"] for _, text in answers} == {"unknown: overloaded, try later"}


def test_a_client_is_told_whether_its_request_was_a_repeat():
    leader = Leader()
    assert [leader.submit(Append("x", (b"1",))).is_repeat for _ in range(2)] == [False, True]


def test_the_fast_path_declines_a_late_proposal_whose_decision_was_evicted(monkeypatch):
    monkeypatch.setattr("redpaxos.replica.requests.early_decisions._LIMIT_COUNT", 1)
    handler = lone_command_handler(LOG, context(), empty_store())
    entries = (Entry(1, 0, COMPETING_BALLOT, "", b"0"), Entry(2, 0, COMPETING_BALLOT, "", b"1"))
    # The last message consumes the only decision that was kept.
    for message in (FOLLOWS, Executed(0, COMPETING_BALLOT, entries), *LEADS, published({"value": 1})):
        handler.handle("p1", message)
    assert not handler.fits_fast_path(published({"value": 0}))
