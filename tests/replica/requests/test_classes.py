"""The leader runs a call of a replicated class until the log has its change, and reads see only executed changes."""

import sys

import pytest

from redpaxos.classes.missing import missing_class
from redpaxos.classes.replicated import methods_of
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.local import Deposed
from redpaxos.protocol.messages.reads import Answer
from redpaxos.protocol.messages.wire import OVERLOADED, Call, CallDeclined, ResultKind
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import action_size
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Batch, ClassChange, CloseSession, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.sessions import KEPT_RESULT_BYTES
from tests.helpers.node_context import FIRST
from tests.replica.requests.class_node import Node, Sum, Texts, add, changes_of

LATER = Ballot(3, "p1")


def test_waiting_calls_run_in_one_job_and_the_next_job_waits_for_their_changes():
    node = Node().lead()
    node.call(add(1, 1), add(2, 2))
    changes = node.run()
    assert [change.call for change in changes] == [add(1, 1), add(2, 2)]
    assert action_size(changes[0]) > len(changes[0].content)
    node.call(add(1, 1), add(4, 3))
    node.execute(changes[0])
    assert node.run() == []
    node.execute(changes[1])
    node.execute(*node.run())
    assert (node.results, node.run(), node.operations.waiting_count) == ([(1, 1), (2, 3), (3, 7)], [], 0)


def test_class_calls_take_neither_the_fast_path_nor_the_single_operation_shortcut():
    node = Node().lead()
    assert not node.operations.fits_fast_path("c1", Call((add(1, 1),), 1, 1))
    assert node.operations.fits_fast_path("c1", Call((Operations(1, 1, 0, "kv", (b"",)),), 1, 1))
    node.call(add(1, 1))
    assert [type(action) for action in node.run()] == [ClassChange]


def test_a_new_leader_runs_no_call_whose_change_a_former_leader_has_left():
    node = Node().lead(free_slot=2)
    node.call(add(1, 1))
    assert node.run() == []
    node.execute(*changes_of(add(1, 1)))
    assert (node.run(), node.results) == ([], [(1, 1)])


def test_a_call_counts_once_though_two_leaders_changes_for_it_are_chosen():
    node = Node().lead()
    first, second = changes_of(add(1, 1), add(2, 2))
    node.execute(first, first, second, *changes_of(add(2, 2)))
    node.ask()
    node.run()
    assert (node.results, node.answers) == ([(1, 1), (1, 1), (2, 3), (2, 3)], [3])


def test_a_stale_change_sends_no_result_and_its_call_runs_again():
    node = Node().lead(free_slot=2)
    _, stale = changes_of(add(1, 1), add(2, 2))
    node.execute(*changes_of(add(10, 3)), stale)
    assert node.results == [(3, 10)]
    node.call(add(2, 2))
    node.execute(*node.run())
    assert node.results == [(3, 10), (2, 12)]


def test_the_leader_runs_a_call_again_when_the_change_before_it_was_not_applied():
    node = Node().lead()
    node.call(add(1, 1, session=2), add(2, 1))
    node.execute(CloseSession(2), *node.run())
    assert node.results == []
    node.execute(*node.run())
    assert node.results == [(1, 2)]


def test_a_change_is_refused_if_its_session_has_no_room_for_the_result():
    node = Node().lead()
    node.executor.sessions.remember(1, 9, (bytes(KEPT_RESULT_BYTES),))
    node.call(add(1, 1))
    node.execute(*node.run())
    node.ask()
    assert node.run() == []
    assert (node.sent[-2].results[0].kind, node.answers) == (ResultKind.REFUSED, [0])


def test_a_job_of_a_term_that_has_ended_proposes_nothing_and_leaves_no_trace():
    node = Node().lead()
    node.call(add(1, 1))
    node.receive(Deposed(LATER))
    node.lead(LATER)
    node.call(add(5, 2))
    node.execute(*node.run())
    assert node.results == [(2, 5)]


def test_a_read_does_not_see_a_change_that_is_only_proposed():
    node = Node().lead()
    node.call(add(1, 1))
    node.run()
    node.ask(7)
    node.ask(7)
    assert (node.run(), node.answers) == ([], [])
    node.receive(Deposed(LATER))
    node.run()
    assert node.answers == [0]


def test_an_answer_names_the_slot_of_the_state_that_it_shows():
    node = Node()
    node.ask()
    node.execute(*changes_of(add(1, 1)))
    node.run()
    assert (node.answers, node.sent[-1].end_slot) == ([0], 1)


def test_a_class_that_hangs_is_reported_and_fills_only_its_own_queue():
    node = Node(settings=Settings(waiting_bytes=100)).lead()
    node.call(*(add(1, number) for number in range(1, 5)))
    assert node.classes.early_warnings() == {}
    node.context.time.milliseconds += 3000
    assert node.classes.early_warnings()["sum"].startswith("has been busy for 3 s")
    node.call(add(1, 5))
    node.ask()
    assert (node.sent[-2], node.answers) == (CallDeclined(1, OVERLOADED, ""), [None])
    put = Operations(1, 6, 0, "kv", (b"",))
    node.call(put)
    assert node.proposed == [put]


def test_a_new_leader_finds_without_a_call_that_its_class_cannot_load_the_state():
    node = Node(Texts)
    node.execute(*changes_of(add(1, 1)))
    node.lead().run()
    assert "field 'total' cannot be loaded" in node.classes.early_warnings()["sum"]


def test_a_call_waits_for_the_upgrade_of_an_old_log_and_never_gives_its_class_an_old_state():
    node = Node(release=4).lead()
    node.call(add(1, 1))
    assert node.run() == []
    node.execute(Upgrade(RELEASE))
    node.execute(*node.run())
    assert (node.results, node.executor.classes["sum"].has_old_state) == ([(1, 1)], False)


def test_the_replicas_run_the_calls_of_an_old_log_and_then_the_leader_converts_the_state():
    node = Node(release=4).lead()
    node.execute(add(1, 1))
    node.ask()
    assert (node.jobs, node.answers) == ([], [1])
    late = add(2, 2)
    node.execute(Upgrade(RELEASE))
    node.call(add(4, 3))
    (outdated,) = node.run()
    node.execute(late, outdated)
    assert node.executor.conversions.old_calls_end == 0
    node.execute(*node.run())
    assert node.executor.conversions.old_calls_end == node.executor.end_slot
    node.execute(add(100, 4), *node.run())
    assert node.results == [(1, 1), (2, 3), (3, 7)]
    restored = Executor({"sum": as_machine("sum", Sum()), "kv": KeyValue()})
    restored.restore(node.executor.snapshot(node.executor.end_slot - 1))
    assert restored.conversions.old_calls_end == node.executor.conversions.old_calls_end


def test_a_state_that_cannot_be_converted_keeps_working_and_is_reported():
    node = Node(release=4).lead()
    node.execute(Operations(2, 1, 0, "sum", (methods_of(Sum)["share"].encode(),)), Upgrade(RELEASE))
    node.sent.clear()
    node.call(add(1, 1))
    assert node.run() == [add(1, 1)]
    node.execute(add(1, 1))
    node.ask()
    assert (node.results, node.answers) == ([(1, 1)], [1])
    assert "field 'lists' cannot be stored" in node.classes.early_warnings()["sum"]


def test_a_conversion_runs_outside_the_actor_and_begins_again_if_a_call_or_an_election_comes_between():
    node = Node(release=4).lead()
    node.execute(add(1, 1), Upgrade(RELEASE))
    node.ask()
    done = node.jobs.pop().work()
    node.execute(add(2, 2))
    node.receive(done)
    assert (node.proposed, node.answers) == ([], [])
    node.receive(Deposed(LATER))
    assert (node.run(), node.answers) == ([], [None])
    node.execute(*node.lead(LATER).run())
    node.ask()
    node.run()
    assert node.answers == [None, 3]


def test_a_conversion_that_exits_leaves_the_old_state_and_is_reported(monkeypatch):
    node = Node(release=4).lead()
    monkeypatch.setattr(node.executor.classes["sum"].blueprint, "whole_state", lambda _: sys.exit())
    node.execute(add(1, 1), Upgrade(RELEASE))
    assert node.run() == []
    assert node.classes.early_warnings()["sum"].endswith("because SystemExit")


def test_a_session_does_not_expire_while_its_client_repeats_a_slow_call():
    node = Node().lead()
    for _ in range(4):
        node.call(add(1, 1))
        node.context.time.milliseconds += 40_000
    assert [action.session for action in node.proposed] == [2]


def test_reads_that_are_pending_when_an_old_state_appears_must_be_retried():
    node = Node()
    node.ask()
    node.ask()
    node.execute(add(1, 1))
    node.run()
    assert node.answers == [0, None]


@pytest.mark.parametrize("change", [*changes_of(add(1, 1)), ClassChange(Operations(0, 0, 0, "sum", ()), b"")])
def test_a_replica_without_the_class_treats_a_change_as_a_call_of_a_missing_machine(change):
    executor = Executor({"kv": KeyValue()})
    replies = executor.execute(0, Batch(FIRST, (Upgrade(RELEASE), OpenSession("c1", 1, 1000), change)))
    assert [result.bodies for _, result in replies[1:]] == [(b"",)] * len(change.call.bodies)


@pytest.mark.parametrize(("milliseconds", "notice_count"), [(250, 0), (2000, 1)])
def test_a_read_behind_a_slow_job_is_notified_once_and_keeps_its_place(milliseconds, notice_count):
    node = Node().lead()
    node.call(add(1, 1))
    node.context.time.milliseconds += milliseconds
    node.ask(7)
    assert len(node.answers) == notice_count
    node.ask(7)
    node.ask(7)
    (response,) = (sent for sent in node.sent if isinstance(sent, Answer))
    assert "the class 'sum' on node p1 was busy" in response.delay
    node.execute(*node.run())
    node.run()
    assert node.answers == [None, 1]


def test_a_node_without_the_class_applies_its_changes_and_rejects_its_calls():
    node = Node(missing_class("it is gone"))
    assert node.classes.early_warnings() == {"sum": "rejects its calls, because it is gone"}
    whole = Node()
    for one in (node, whole):
        one.execute(*changes_of(add(5, 1)))
    node.lead().call(add(1, 2))
    (rejection,) = node.run()
    assert b"it is gone" in rejection.content
    for one in (node, whole):
        one.execute(rejection)
    assert node.executor.machines["sum"].digest() == whole.executor.machines["sum"].digest()
    assert node.executor.initial_digests == whole.executor.initial_digests
