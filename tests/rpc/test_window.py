"""One window bounds what a client has in flight, and what it cannot send immediately is sent later."""

from functools import partial

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import (
    TOO_MANY_KEPT_RESULTS,
    Call,
    LogPage,
    ReadLog,
    Result,
    ResultKind,
    Results,
    Submit,
)
from redpaxos.protocol.settings import CALL_SETTINGS
from redpaxos.protocol.values import Command
from redpaxos.replica.requests.read_responses import fitted
from redpaxos.rpc.sessions import PendingOperation
from tests.rpc.rig import SEARCH, Rig
from tests.rpc.session_rig import DONE, NOT_DONE, SESSION, UNKNOWN, actions_in, idle, numbers_in, opened

WINDOW_BYTES = CALL_SETTINGS.window_bytes
LARGE = bytes(300_000)


def led():
    rig = Rig()
    rig.names("p1", "p1")
    return rig


def read(rig, count, *, node="", timeout=60.0):
    return [rig.start(rig.engine.reads.ask("kv", b"", "linearizable", node, timeout)) for _ in range(count)]


def sent(rig, kind):
    return [message for _, message in rig.sent() if isinstance(message, kind)]


def serve(rig, body):
    """Answer all reads as a node does, round by round. Return how many bytes the answers of each round had."""
    rounds = []
    while reads := sent(rig, Read):
        answers = [fitted(Answer(one.number, True, body), one.room_bytes) for one in reads]
        rounds.append(sum(len(answer.body) for answer in answers))
        for answer in answers:
            rig.receive("p1", answer)
    return rounds


def refuse(rig, number):
    rig.receive("p1", Results((Result(SESSION, number, ResultKind.REFUSED, (TOO_MANY_KEPT_RESULTS,)),)))
    return rig.calls()


def test_many_small_reads_are_soon_sent_together():
    rig = led()
    read(rig, 300)
    assert len(serve(rig, b"small")) <= 4


def test_large_answers_stay_within_the_window_even_if_the_client_expects_small_ones():
    rig = led()
    read(rig, 300)
    serve(rig, b"small")
    tasks = read(rig, 40)
    assert max(serve(rig, LARGE)) <= WINDOW_BYTES
    assert all(task.take() == LARGE for task in tasks)
    assert (rig.engine.window.used_bytes, rig.engine.window.turns) == (0, {})


def test_many_watches_get_a_large_value_window_by_window():
    rig = led()
    tasks = [rig.start(rig.engine.reads.watch("kv", b"", "p1", 60.0)) for _ in range(40)]
    assert rig.engine.window.used_bytes == 0, "a watch that waits keeps no other request back"
    assert max(serve(rig, LARGE)) <= WINDOW_BYTES
    assert all(task.take() == LARGE for task in tasks)


def test_a_slow_answer_is_not_asked_for_again():
    rig = led()
    (task,) = read(rig, 1)
    (asked,) = sent(rig, Read)
    rig.wait_to_send()
    assert rig.sent() == [SEARCH]
    rig.receive("p1", Answer(asked.number, True, LARGE))
    rig.names("p1", "p1")
    assert (task.take(), rig.sent()) == (LARGE, [])


def test_reads_at_a_node_that_is_down_do_not_block_other_reads():
    rig = led()
    read(rig, 20, node="away")
    rig.sent()
    tasks = read(rig, 3)
    serve(rig, b"small")
    assert [task.take() for task in tasks] == [b"small"] * 3


def test_a_read_that_times_out_waiting_for_window_space_says_so():
    rig = led()
    read(rig, 8)
    (task,) = read(rig, 1, timeout=0.1)
    rig.wait(0.1)
    with pytest.raises(NotDoneError, match=r"waited 0\.1 s behind this client's other calls"):
        task.take()


def test_cancelled_reads_release_their_window_space():
    rig = led()
    tasks = read(rig, 10)
    rig.sent()
    rig.run_pass(*(partial(rig.engine.loop.cancel, task) for task in tasks[:9]))
    assert len(sent(rig, Read)) == 1
    rig.run_pass(partial(rig.engine.loop.cancel, tasks[9]))
    assert (rig.engine.window.used_bytes, rig.engine.window.turns) == (0, {})


def test_large_proposals_and_pages_of_the_log_wait_for_window_space():
    rig = led()
    for number in range(40):
        rig.start(rig.engine.execute(LOG, str(number), Command(str(number), LARGE), 60.0))
    assert 0 < 2 * len(LARGE) * len(sent(rig, Submit)) <= WINDOW_BYTES
    rig = led()
    for number in range(40):
        rig.start(rig.engine.reads.read_page(LOG, ReadLog(number, 1), LogPage, "p1", 60.0))
    assert len(sent(rig, ReadLog)) == 16


def test_callers_that_follow_the_log_share_one_answer():
    rig = led()
    waits = [rig.engine.reads.await_page("p1", LOG, ReadLog(number, 7, waits=True), 1.0) for number in range(3)]
    first, *others = map(rig.start, waits)
    assert len(sent(rig, ReadLog)) == 1
    rig.run_pass(partial(rig.engine.loop.cancel, first))
    (question,) = sent(rig, ReadLog)
    page = LogPage(question.number, (), 8)
    rig.receive("p1", page)
    assert [task.take() for task in others] == [page, page]


def test_operations_that_return_values_reserve_space_for_their_results():
    rig = idle()
    operations = [PendingOperation("kv", b"x", returns_values=True) for _ in range(40)]
    rig.run_pass(*(partial(rig.session.submit, pending) for pending in operations))
    while numbers := [number for call in numbers_in(rig.calls()) for number in call]:
        assert len(numbers) * len(LARGE) <= WINDOW_BYTES
        rig.receive("p1", Results((Result(SESSION, numbers[0], ResultKind.DONE, (LARGE,) * len(numbers)),)))
    assert all(pending.reply.take() == LARGE for pending in operations)


def test_writes_take_turns_with_the_reads_that_fill_the_window():
    rig = idle()
    read(rig, 100)
    reads = sent(rig, Read)
    assert numbers_in(rig.submit(2, 3, 4)) == [[2]]
    for one in reads[:2]:
        rig.receive("p1", Answer(one.number, True, LARGE))
    assert numbers_in(rig.calls()) == [[3, 4]]


def test_a_renewal_overtakes_the_operations_that_wait_for_window_space():
    rig = idle(keeps=True)
    rig.engine.window.used_bytes = 2 * WINDOW_BYTES
    assert rig.submit(2) == []
    assert [run.machine for run in actions_in(rig.submit(3, body=b"", machines=[""]))] == [""]
    rig.answer(2)
    rig.wait_to_send()
    assert [run.machine for run in actions_in(sent(rig, Call))] == [""]


def test_a_deferred_operation_is_sent_again_once_the_cluster_can_discard_results():
    rig = opened()
    rig.submit(2)
    assert (refuse(rig, 2), rig.outcomes()) == ([], [])
    (run,) = actions_in(rig.answer(1))
    assert (run.number, run.first_unanswered) == (3, 3)
    rig.answer(3)
    assert rig.outcomes() == [(1, DONE), (2, DONE)]


def test_a_deferred_operation_continues_when_an_earlier_one_is_given_up():
    rig = opened(timeout=0.1)
    rig.submit(2)
    refuse(rig, 2)
    assert numbers_in(rig.after(0.1)) == [[3]]
    assert rig.outcomes() == [(1, UNKNOWN)]


def test_an_operation_that_is_deferred_until_its_timeout_is_not_done():
    rig = opened()
    rig.submit(2, timeout=0.1)
    refuse(rig, 2)
    rig.after(0.1)
    assert rig.outcomes() == [(2, NOT_DONE)]


def test_a_refused_keep_alive_has_renewed_the_session():
    rig = idle()
    rig.submit(2, body=b"", machines=[""])
    refuse(rig, 2)
    assert (rig.outcomes(), rig.session.renewed_at(SESSION)) == ([(2, DONE)], rig.now)
