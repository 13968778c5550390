"""The loop of a client's engine: every task finishes, and reports its outcome."""

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop, cancel_timer


def test_a_response_takes_priority_over_a_deadline_that_passed_in_the_same_iteration():
    loop, reply = Loop(0.0), Reply()
    task = loop.start(loop.wait(reply, 1.0))
    assert loop.run_pass(0.0) == 1.0
    loop.run_pass(5.0, [reply.finish])
    assert task.take() is True


def test_closing_lets_a_task_report_its_outcome_even_if_another_task_has_just_woken_it():
    loop = Loop(0.0)

    async def explain(other):
        try:
            await loop.wait(other)
        except NotDoneError:
            return "unknown"

    task = loop.start(explain(loop.start(loop.sleep(1.0))))
    loop.run_pass(loop.now)
    loop.close()
    assert task.take() == "unknown"
    with pytest.raises(NotDoneError, match="closed"):
        loop.start(loop.sleep(1.0)).take()


def test_a_timer_that_exits_is_logged_and_the_others_run(caplog):
    def leave():
        raise SystemExit(3)

    loop, rung = Loop(1.0), Reply()
    loop.at(0.0, leave)
    loop.at(0.0, rung.finish)
    loop.run_pass(loop.now)
    assert rung.done()
    assert "SystemExit: 3" in caplog.text


def test_cancelled_timers_do_not_pile_up_behind_one_that_runs():
    loop = Loop(0.0)
    loop.at(1.0, lambda: None)
    for _ in range(10_000):
        cancel_timer(loop.at(2.0, lambda: None))
    assert len(loop._timers) < 2000  # noqa: SLF001 - nothing else shows them.
    assert loop.run_pass(0.0) == 1.0
