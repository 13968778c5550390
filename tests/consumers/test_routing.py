"""One broken actor among several does not use up the attempts of good entries."""

import threading
import time

import pykka
import pytest

from redpaxos.consumers import receivers
from redpaxos.consumers.actor_worker import ActorWorker
from redpaxos.consumers.job import checked_options
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS


@pytest.fixture
def drain(workers, monkeypatch):
    """Run one actor for each function until every entry is handled or parked."""
    monkeypatch.setattr(receivers, "_WAIT_SECONDS", SECONDS)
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
    drain(*[lambda entry: (threads.append(threading.get_ident()), broken(entry))] * 2, attempts=4)
    assert len(set(threads)) == 2
    assert threads == threads[:2] * 2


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
