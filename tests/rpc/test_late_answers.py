"""A client sends no copies while answers are merely late, and uses a late answer."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.reads import Answer
from redpaxos.protocol.messages.wire import LogPage, Outcome, OutcomeKind, ReadLog, Submit
from redpaxos.protocol.values import Command
from tests.rpc.rig import Rig
from tests.rpc.samples import ENTRY
from tests.rpc.session_rig import located


def submits_during(rig, tenths, leader):
    """Answer the client's searches for this many tenths of a second, and return where it has sent commands."""
    for _ in range(tenths):
        rig.wait(0.1)
        rig.names(leader, leader)
    return [target for target, message in rig.sent() if isinstance(message, Submit)]


def test_a_slow_leader_gets_one_copy_of_a_command_and_its_successor_is_found_as_quickly_as_ever():
    rig = Rig()
    rig.names("n1", "n1")
    for _ in range(2):
        rig.start(rig.engine.execute(LOG, "r", Command("r", b"1"), 60.0))
        assert len(submits_during(rig, 16, "n1")) > 1
        rig.receive("n1", Outcome("r", OutcomeKind.DONE, (ENTRY,), "", "", ()))
    rig.start(rig.engine.execute(LOG, "s", Command("s", b"1"), 60.0))
    assert submits_during(rig, 16, "n1") == ["n1"]
    assert submits_during(rig, 3, "n2") == ["n2"]


def test_a_page_that_arrives_during_the_next_search_is_used_and_extends_the_timeout():
    rig = Rig()
    reads = rig.engine.reads
    reads.prefer("n1")
    for _ in range(2):
        task = rig.start(reads.read_page(LOG, ReadLog(7, 1), LogPage, "", 60.0))
        rig.wait(3)
        rig.receive("n1", LogPage(7, (), 1))
        rig.names("n2", "n2")
        assert task.take() == ("n1", LogPage(7, (), 1))
    rig.start(reads.read_page(LOG, ReadLog(8, 1), LogPage, "", 12.0))
    rig.sent()
    assert rig.wait_to_send() == 4, "time is left for other nodes"


@pytest.mark.parametrize("is_late", [False, True])
def test_a_linearizable_read_waits_beyond_its_backoff_only_after_late_pages(is_late):
    rig, requests = Rig(), {}
    task = rig.start(rig.engine.reads.confirmed_page(ReadLog(0, 1), "n1", 60.0))
    for tenth in range(200):
        for _, message in rig.sent():
            if isinstance(message, ReadLog):
                requests[tenth] = message.number
            else:
                rig.receive("n1", Answer(message.number, True, b""))
        if is_late and tenth - 50 in requests:
            rig.receive("n1", LogPage(requests[tenth - 50], (), 1))
        rig.wait(0.1)
    if is_late:
        assert task.take() == LogPage(max(requests.values()), (), 1)
    else:
        assert len(requests) == 12


def test_a_watch_uses_changes_that_arrive_during_the_next_search():
    rig = Rig()
    rig.engine.reads.prefer("n1")
    task = rig.start(rig.engine.reads.watch("kv", b"", "", 60.0))
    ((_, read),) = rig.sent()
    rig.wait(3)
    rig.receive("n1", Answer(read.number, True, b"changes"))
    rig.names("n1", "n1")
    assert task.take() == b"changes"


def test_a_repeated_request_adapts_to_late_answers():
    rig, copies = Rig(), []
    rig.names("n1", "n1")
    for number in range(3):
        rig.start(rig.engine.connection.ask("n1", ReadLog(number, 1), rig.now + 60, repeat_seconds=1))
        rig.wait(2.5)
        rig.receive("n1", LogPage(number, (), 1))
        copies.append(len(rig.sent()))
    assert copies == [3, 3, 1]


def test_an_answer_that_names_the_first_attempt_is_late_even_if_it_closely_follows_a_retry():
    rig = Rig()
    rig.names("n1", "n1")
    for _ in range(2):
        rig.start(rig.engine.execute(LOG, "r", Command("r", b"1"), 60.0))
        ((_, first),) = rig.sent()
        assert submits_during(rig, 3, "n1") == ["n1"]
        rig.receive("n1", Outcome("r", OutcomeKind.DONE, (ENTRY,), "", "", (first.attempt,)))
    rig.start(rig.engine.execute(LOG, "s", Command("s", b"1"), 60.0))
    assert submits_during(rig, 5, "n1") == ["n1"]


def test_a_session_resends_nothing_while_late_results_arrive_in_order():
    rig = located()
    rig.open()
    rig.submit(2, 3, 4, 5)
    rig.wait(0.2)
    for number in range(1, 6):
        assert rig.after(0.2) + rig.answer(number) == []


@pytest.mark.parametrize(("timeout", "attempt_count"), [(3.0, 4), (9.5, 7)])
@pytest.mark.parametrize("late_tenths", [0, 16, 45])
def test_late_answers_cost_a_lost_command_none_of_its_attempts(late_tenths, timeout, attempt_count):
    rig = Rig()
    rig.names("n1", "n1")
    for _ in range(3):
        rig.start(rig.engine.execute(LOG, "r", Command("r", b"1"), 60.0))
        submits_during(rig, late_tenths, "n1")
        rig.receive("n1", Outcome("r", OutcomeKind.DONE, (ENTRY,), "", "", ()))
    rig.start(rig.engine.execute(LOG, "s", Command("s", b"1"), timeout))
    assert len(submits_during(rig, 100, "n1")) == attempt_count


@pytest.mark.parametrize("late_seconds", [0, 1.6, 4.5])
@pytest.mark.parametrize("is_page", [False, True])
def test_late_answers_cost_a_lost_request_none_of_its_attempts(is_page, late_seconds):
    rig = Rig()
    for number, seconds in enumerate([late_seconds] * 3 + [10]):
        rig.sent()
        if is_page:
            rig.start(rig.engine.reads.read_page(LOG, ReadLog(number, 1), LogPage, "n1", 9.5))
        else:
            rig.start(rig.engine.connection.ask("n1", ReadLog(number, 1), rig.now + 9.5, repeat_seconds=1))
        rig.wait(seconds)
        rig.receive("n1", LogPage(number, (), 1))
    assert len(rig.sent()) == 10


def test_late_results_do_not_extend_the_rounds_of_a_session_beyond_its_backoff():
    rig = located()
    rig.open()
    for number in (1, 2, 3):
        rig.wait(4)
        rig.answer(number)
        rig.lead()
        rig.submit(number + 1)
    assert rig.seconds_to_search() == 2
