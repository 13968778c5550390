"""A handler controls its retries, and an operator sees what waits."""

import copy
import threading
from datetime import UTC, datetime, timedelta

import pytest

from redpaxos import GiveUp, RejectedError, Retry
from redpaxos.admin.report import read_reports
from redpaxos.consumers import clock
from redpaxos.testing import make_entry
from tests.consumers.workers import failing


def raising(error):
    def handle(entry):
        raise error

    return handle


@pytest.mark.parametrize("is_async", [False, True])
def test_a_pause_and_the_attempts_outlast_a_worker_until_an_operator_ends_them(workers, caplog, is_async):
    def handle(entry):
        attempts.append(entry.attempt)
        raise Retry(after=0 if entry.attempt == 1 else timedelta(hours=1))

    attempts = []
    workers.append(1, 3)
    for _ in range(2):
        workers.drain(handle, is_async=is_async)
    status = workers.status()
    (waiting,) = status.waiting
    assert (attempts, waiting.attempts, waiting.backlog, status.parked, status.lag) == ([1, 2], 2, 2, [], 0)
    assert waiting.until > datetime.now(UTC) + timedelta(minutes=50)
    assert ("Traceback" in caplog.text, status.next_revision, workers.billing.skip_all()) == (False, 1, 0)
    assert workers.billing.retry("order/0") == 1
    workers.drain(lambda entry: attempts.append(entry.attempt))
    assert attempts[2:] == [1, 1, 1]


def test_a_start_retries_a_parked_entry_with_its_next_attempt_unless_it_has_asked_for_a_pause(workers):
    attempts = []
    workers.append(2)
    workers.drain(lambda entry: raising(Retry(after=3600) if entry.revision == 1 else KeyError())(entry), attempts=1)
    workers.drain(lambda entry: attempts.append((entry.revision, entry.attempt)))
    assert attempts == [(2, 2)]


def test_giving_up_parks_for_an_operator_or_leads_to_the_dead_letter(workers):
    letters = []
    workers.append(1)
    workers.drain(raising(GiveUp("gone")))
    workers.drain()
    assert ([each.error for each in workers.status().parked], workers.calls) == (["GiveUp: gone"], [])
    workers.billing.retry()
    workers.drain(raising(GiveUp()), dead_letter=lambda entry, error: letters.append(entry.attempt))
    assert letters == [1]


def test_a_retry_takes_only_a_duration_and_can_be_copied():
    for after in ("5", None, True, float("nan"), float("inf")):
        with pytest.raises(RejectedError, match="after"):
            Retry(after=after)
    assert (copy.copy(Retry("busy", after=2)).after, Retry(after=-1).after) == (2, 0)
    assert (make_entry(0).attempt, make_entry(0, attempt=3).attempt) == (1, 3)


def test_a_parked_error_is_one_line_and_names_the_cause_inside_a_group(workers):
    workers.append(1)
    workers.drain(raising(ExceptionGroup("", [ExceptionGroup("", [ValueError("a\n  b")]), KeyError()])), attempts=1)
    assert workers.status().parked[0].error == "ValueError: a b (and 1 more in its group)"


def test_the_status_and_the_nodes_count_the_entries_behind_a_parked_one(workers, client):
    workers.append(2, 5)
    workers.drain(failing(2), attempts=1)
    workers.append(2, 4)
    workers.drain(failing(2), attempts=1)
    assert (workers.status().backlog, workers.status().parked[0].backlog) == (7, 7)
    workers.until(lambda _: read_reports(client.status())[0].consumers.get("billing", {}).get("parked_backlog") == 7)


def test_the_status_names_a_slow_call(workers, released, monkeypatch):
    monkeypatch.setattr(clock, "SLOW_CALL_SECONDS", 0)
    workers.append(1)
    workers.start(lambda entry: released.wait())
    workers.until(lambda status: [(each.stream, each.revision) for each in status.slow_calls] == [("order/0", 1)])
    released.set()
    workers.until(lambda status: not status.slow_calls)


def test_unordered_workers_share_one_stream_and_park_single_entries(workers, caplog):
    together = threading.Barrier(2)
    workers.append(1, 2)
    workers.drain(lambda entry: together.wait(60), unordered=True, concurrency=2, fail_fast=True)
    for _ in range(2):
        workers.start(failing(5), unordered=True, attempts=1)
    workers.until(lambda _: workers.append(1, 64) or {call.worker for call in workers.calls} == {0, 1, 2})
    workers.until(lambda status: not status.lag)
    assert [(each.stream, each.revision) for each in workers.status().parked] == [("order/0", 5)]
    workers.until(lambda _: "has parked an entry of stream 'order/0' at revision 5" in caplog.text)
    assert len(workers.calls) == workers.last_versions["order/0"] - 1
    with pytest.raises(RejectedError, match="is unordered"):
        workers.drain()
