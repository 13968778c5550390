"""A worker continues whatever logging does, and ends if it cannot continue."""

import logging
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from concurrent.futures.thread import BrokenThreadPool
from functools import partial

import pykka
import pytest

from redpaxos.consumers.clock import Clock
from redpaxos.consumers.feed import Feed
from redpaxos.consumers.schedule import Schedule
from tests.consumers.workers import failing


def refuse(*_):
    raise OSError("too many open files")


@pytest.fixture(params=["function", "threads", "tasks", "actor"])
def drain(request, workers):
    """A function that handles all entries with one kind of worker."""

    def drain_with_actor(handler, **options):
        actor = type("Cook", (pykka.ThreadingActor,), {"on_receive": staticmethod(handler)}).start()
        request.addfinalizer(actor.stop)
        workers.billing.run(actor.ask, follow=False, **options)

    ways = {"function": {}, "threads": {"concurrency": 3}, "tasks": {"is_async": True, "time_limit": 60}}
    if request.param == "actor":
        return drain_with_actor
    return lambda handler, **options: workers.drain(handler, **ways[request.param], **options)


def test_outcomes_count_although_a_filter_of_the_log_raises(workers, drain, monkeypatch, capsys):
    monkeypatch.setattr(logging.getLogger("redpaxos.consumers"), "filters", [refuse])
    workers.append(3)
    drain(failing(2), attempts=2, dead_letter=refuse)
    assert ([each.revision for each in workers.status().parked], workers.status().lag) == ([2], 0)
    assert "attempt 1 failed for stream 'order/1' at revision 2: ValueError: declined" in capsys.readouterr().err


def test_a_failure_is_logged_without_a_traceback_that_cannot_be_formatted(workers, drain, monkeypatch, caplog):
    workers.append(1)
    with monkeypatch.context() as patch:
        patch.setattr("traceback.format_exception", refuse)
        drain(failing(1), attempts=1)
    assert ("attempt 1 failed" in caplog.text, len(workers.status().parked)) == (True, 1)


def test_an_error_while_an_outcome_is_recorded_ends_the_run(workers, drain, monkeypatch):
    monkeypatch.setattr(Schedule, "fail", lambda *_, **__: refuse())
    workers.append(2)
    with pytest.raises(OSError, match="too many"):
        drain(failing(2))
    assert workers.status().next_revision <= 2


@pytest.mark.parametrize(("part", "method"), [(Clock, "_tick"), (Feed, "_read_fresh")])
def test_the_run_ends_with_any_of_its_own_threads(workers, monkeypatch, part, method):
    def end_thread(*_):
        raise SystemExit

    monkeypatch.setattr(part, method, end_thread)
    assert isinstance(workers.runs[workers.start()].exception(60), SystemExit)


def test_a_broken_pool_ends_the_run_without_an_attempt_or_a_dead_letter(workers, drain):
    def break_pool(entry):
        raise ExceptionGroup("", [BrokenProcessPool()])

    attempts = []
    workers.append(5)
    with pytest.raises(ExceptionGroup):
        drain(break_pool, attempts=1, dead_letter=pytest.fail)
    assert (workers.status().parked, workers.status().waiting) == ([], [])
    drain(lambda entry: attempts.append(entry.attempt), attempts=1)
    assert attempts == [1] * 5


def test_a_pool_of_threads_that_cannot_start_is_no_evidence_against_any_entry(workers):
    workers.append(2)
    for _ in range(6):
        with ThreadPoolExecutor(initializer=refuse) as pool, pytest.raises(BrokenThreadPool):
            workers.billing.run(partial(pool.submit, print), follow=False)
    assert workers.status().parked == []
