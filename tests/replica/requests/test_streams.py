"""Appends to streams and the times of entries, through the real roles of a leader and a follower."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Following, Refusal, RefusalCause
from redpaxos.protocol.messages.wire import Decided, OutcomeKind
from redpaxos.protocol.notes import Run, decode_notes, encode_notes, has_runs
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.reading import chosen_slot
from redpaxos.protocol.values import Append, Command, DigestRequest, Part
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.commands import CommandHandler
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, empty_store
from tests.replica.requests.append_leader import Announcing, published
from tests.replica.requests.stream_leader import NOON, StreamLeader, entries_of, places, to


def transfer(name, ann, bob):
    parts = [
        {"stream": "ann", "values": [1, 2], "if_version": ann},
        {"stream": "bob", "values": [3], "if_version": bob},
    ]
    return {"id": name, "appends": parts}


def test_versions_count_in_each_stream_also_within_one_slot():
    leader = StreamLeader()
    leader.write(to("a", 1, id="1"), Command("2", b"0"), to("b", 1, 2, id="3"), to("a", 2, if_version=1, id="4"))
    leader.write(to("b", 3))
    assert places(leader) == [("a", 1), ("", 0), ("b", 1), ("b", 2), ("a", 2), ("b", 3)]
    announced = [(text.get("stream", ""), text.get("version", 0)) for _, text in leader.announced]
    assert announced == places(leader)
    slot = leader.store.learned_at_revision(LOG, 6)
    assert decode_notes(chosen_slot(slot, leader.store, ()).notes).runs == [Run("b", 3, 6, 1, 0, 0)]


def test_notes_with_only_times_have_no_runs():
    notes = [b"", encode_notes([], [(1, NOON)]), encode_notes([Run("a", 1, 1, 1, 0, 0)], [])]
    assert list(map(has_runs, notes)) == [False, False, True]


def test_a_condition_sees_versions_that_are_not_in_the_store_yet():
    replica = Replica(LOG, empty_store())
    for slot in range(3):
        effects = replica.handle("p1", Chosen(slot, FIRST, encode_batch(FIRST, (to("a", 1, if_version=slot),))))
        replica.flush()
        assert [entry.version for entry in effects.send_local[0].entries] == [slot + 1]


@pytest.mark.parametrize(("expected", "is_final"), [(0, True), (1, True), (3, False)])
def test_a_conflict_names_the_stream_and_leaves_the_id_free(expected, is_final):
    leader = StreamLeader()
    leader.write(to("a", 1, 2), to("b", 1))
    (refusal,) = leader.publish({"id": "x", "stream": "a", "if_version": expected, "value": 3})
    reason = f"conflict: the last version of 'a' is 2, not {expected}"
    assert refusal == {"reason": reason, "group": LOG, "id": "x", "stream": "a", "last_version": 2}
    outcome = leader.submit(to("a", 3, if_version=expected, id="x"))
    assert (outcome.kind, outcome.stream, outcome.last_version) == (OutcomeKind.CONFLICT, "a", 2)
    append = to("a", 3, if_version=expected)
    assert Refusal(append, RefusalCause.CONFLICT, 3, append.parts[0], 2).is_final == is_final
    (answer,) = leader.publish({"id": "x", "stream": "a", "if_version": 2, "value": 3})
    assert (answer["version"], "repeated" in answer) == (3, False)


def test_the_parts_of_an_append_succeed_or_fail_together():
    leader = StreamLeader()
    single, first = leader.publish({"id": "single", "stream": "other", "value": 0}, transfer("one", 0, 0))
    assert "last_versions" not in single
    assert (first["revision"], first["count"], first["last_versions"]) == (2, 3, {"ann": 2, "bob": 1})
    (refusal,) = leader.publish(transfer("two", 2, 0))
    assert (refusal["stream"], refusal["last_version"]) == ("bob", 1)
    assert leader.publish(transfer("two", 2, 1))[0]["last_versions"] == {"ann": 4, "bob": 2}
    assert leader.publish(transfer("one", 0, 0)) == [first | {"repeated": True}]
    assert places(leader, 2) == [("ann", 1), ("ann", 2), ("bob", 1), ("ann", 3), ("ann", 4), ("bob", 2)]


@pytest.mark.parametrize(
    "fields", [{"stream": "a", "value": 1}, {"stream": "a", "values": [1], "if_version": 0}, transfer(None, None, None)]
)
def test_a_proposal_without_an_id_gets_its_reply_and_is_not_kept_by_a_follower(fields):
    leader, follower = StreamLeader(), Announcing()
    follower.receive(Following("p2"))
    follower.receive(published(fields))
    (answer,) = leader.publish(fields)
    assert (answer["revision"], answer["version"]) == (1, 1)
    follower.receive(Decided(COMPETING_BALLOT, 0, leader.store.learned_at_revision(LOG, 1).value), "p2")
    assert follower.roles.role(CommandHandler).waiting_count == 0


def test_the_same_id_and_value_in_another_stream_is_not_reported_as_the_proposal():
    node = Announcing()
    node.receive(published({"id": "x", "stream": "mine", "value": 1}))
    node.receive(Decided(COMPETING_BALLOT, 0, encode_batch(COMPETING_BALLOT, (to("theirs", 1, id="x"),))), "p2")
    (answer,) = [text for channel, text in node.announced if channel == "reply:me"]
    assert answer["reason"].endswith("at revision 1, whose value is different, or in another stream")


@pytest.mark.parametrize(
    ("append", "reason"),
    [
        (Append("x", (b"1",), time=5), "only a restore"),
        (Append("x", (b"1",), parts=(Part("a", 1, version=7),)), "only a restore"),
        (Append("x", (b"1",), parts=(Part("a", 2),)), "each value a stream"),
    ],
)
def test_a_client_cannot_choose_versions_or_send_parts_that_do_not_fit(append, reason):
    outcome = StreamLeader().submit(append)
    assert outcome.kind is OutcomeKind.REJECTED
    assert reason in outcome.reason


def test_times_never_decrease_although_the_clock_does_even_after_a_restart():
    leader = StreamLeader()
    answers = leader.publish({"id": "1", "value": 1}, {"id": "2", "value": 2})
    leader.context.time.unix_milliseconds = NOON - 5000
    answers += leader.publish({"id": "3", "value": 3}, {"id": "4", "value": 4})
    answers += leader.publish({"id": "5", "stream": "a", "values": [5, 6]})
    assert [answer["time"] for answer in answers] == [NOON] * 5
    assert leader.publish({"id": "4", "value": 4}) == [answers[3] | {"repeated": True}]
    leader.restart()
    for slot, time in enumerate((0, NOON + 1), leader.replica.next_slot):
        leader.receive(Decided(FIRST, slot, encode_batch(FIRST, (DigestRequest(), Command("", b"7")), 0, time)))
    assert [entry.time for entry in entries_of(leader)] == [NOON] * 7 + [NOON + 1]


def test_a_restore_sets_times_and_versions_but_never_lowers_them():
    leader = StreamLeader()
    restored = [(0, 7), (20, 0), (10, 3), (30, 20)]
    leader.write(*[Append("", (b"1",), parts=(Part("a", 1, None, version),), time=time) for time, version in restored])
    assert [(entry.time, entry.version) for entry in entries_of(leader)] == [(0, 7), (20, 8), (20, 9), (30, 20)]
    assert leader.publish({"stream": "a", "value": 1})[0]["time"] == NOON
