"""One broken actor among several does not use up the attempts of good entries."""

import threading
import time

import pykka
import pytest

from redpaxos import Retry
from redpaxos.consumers import receivers
from redpaxos.consumers.actor_worker import ActorWorker
from redpaxos.consumers.job import checked_options
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS


@pytest.fixture
def drain(workers, monkeypatch):
    """Run one actor for each function until every entry is handled or parked."""
    monkeypatch.setattr(receivers, "_WAIT_SECONDS", SECONDS)
    monkeypatch.setattr(receivers, "_REST_SECONDS", SECONDS)
    actors = []

    def drain(*handlers, **given):
        kinds = [type("Cook", (pykka.ThreadingActor,), {"on_receive": staticmethod(each)}) for each in handlers]
        actors.extend(kind.start() for kind in kinds)
        options = checked_options(follow=False, can_interrupt=False, concurrency=len(actors), **given)
        errors = []
        ActorWorker(workers.billing, actors, options, errors.append).thread.join(SECONDS)
        assert (errors, workers.status().lag) == ([], 0)

    yield drain
    for each in actors:
        each.stop()


def broken(entry):
    raise ConnectionError


def test_a_failed_entry_gets_its_next_attempt_on_another_actor(workers, drain):
    threads = []
    workers.append(1)
    drain(*[lambda entry: (threads.append(threading.get_ident()), broken(entry))] * 3, attempts=4)
    assert len(set(threads[:3])) == 3
    assert len(threads) == 4  # Once all actors have failed, any of them takes the entry.


def test_an_actor_that_fails_quickly_in_a_backlog_parks_nothing(workers, drain):
    workers.append(60)
    drain(broken, *[lambda entry: time.sleep(0.02)] * 3, attempts=2)
    assert workers.status().parked == []


def test_a_retry_does_not_wait_long_for_an_actor_that_hangs(workers, drain, released, monkeypatch):
    monkeypatch.setattr(receivers, "_WAIT_SECONDS", 0.1)
    errors = [ConnectionError()]

    def fail_once(entry):
        if errors:
            raise errors.pop()
        released.set()

    workers.append(2)
    drain(lambda entry: released.wait(), fail_once)


@pytest.mark.parametrize("error", [Retry(after=0), ConnectionError()])
def test_actors_that_have_failed_share_the_retries_while_the_healthy_one_is_busy(workers, drain, error):
    together = threading.Barrier(4, timeout=SECONDS / 2)
    calls = []

    def handle(entry):
        calls.append((entry.revision, entry.attempt))
        if entry.attempt == 1:
            together.wait()
            if entry.revision > 1:
                raise error
        together.wait()

    workers.append(4)
    drain(*[handle] * 4, attempts=3)
    assert sorted(calls) == [(1, 1), (2, 1), (2, 2), (3, 1), (3, 2), (4, 1), (4, 2)]


@pytest.mark.parametrize(("attempts", "retry_count"), [(2, 0), (3, 1), (10, 1)])
def test_a_broken_actor_gets_one_retry_at_most_and_no_last_attempt(workers, drain, attempts, retry_count):
    is_busy = threading.Event()
    failed = []

    def healthy(entry):
        is_busy.set()
        if entry.attempt == 1:
            workers.until(lambda status: len(status.waiting) == 4 and len(failed) >= 4 + retry_count)

    def ask_for_retry(entry):
        is_busy.wait(SECONDS)
        failed.append(entry.attempt)
        raise Retry(after=0)

    workers.append(5)
    drain(healthy, ask_for_retry, attempts=attempts)
    assert sorted(failed) == [1] * 4 + [2] * retry_count
    assert workers.status().parked == []
