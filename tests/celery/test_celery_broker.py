"""What beat does when Celery's broker is down, rejects a task, or drops the connection while a task is in flight."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import redis
from celery import Celery

import redpaxos.celery.scheduler
from redpaxos.celery import Scheduler
from redpaxos.client import Client
from tests.helpers.servers import RedisServer

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]
pytestmark = pytest.mark.server


@pytest.fixture
def broker() -> Iterator[RedisServer]:
    """Start a broker that the test may stop."""
    with RedisServer() as running:
        yield running


@pytest.fixture
def beat(broker: RedisServer, redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch) -> Scheduler:
    """Return a beat that has a task due, which it retries immediately if the broker rejects it."""
    lock = redpaxos_cluster.lock("beat")
    lock.acquire()
    for name, value in {"LOCK": "beat", "LOCK_TOKEN": str(lock.token), "CLUSTER": "test", "REDIS": "redis://"}.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    monkeypatch.setattr("redpaxos.connect", lambda url, **options: redpaxos_cluster)
    monkeypatch.setattr(redpaxos.celery.scheduler, "_RETRY_SECONDS", 0.0)
    app = Celery("shop", broker=broker.url)
    app.conf.beat_schedule = {"daily": {"task": "send", "schedule": timedelta(days=1)}}
    redpaxos_cluster.kv.put("beat/beat/daily", (app.now() - timedelta(days=2)).isoformat())
    return Scheduler(app)


def next_host_sends(beat: Scheduler, broker: RedisServer) -> int:
    """Return how many tasks are in the queue after another host has taken over."""
    successor = Scheduler(beat.app)
    while successor.tick() == 0:
        continue
    return int(broker.cli("LLEN", "celery"))


def test_a_task_is_sent_when_the_broker_is_back(beat: Scheduler, broker: RedisServer) -> None:
    broker.kill()
    assert beat.tick() == beat.tick() == 0
    broker.start()
    assert beat.tick() == 0 < beat.tick()
    assert next_host_sends(beat, broker) == 1


def test_the_next_host_sends_the_task_that_was_due_during_a_broker_outage(beat: Scheduler, broker: RedisServer) -> None:
    broker.kill()
    beat.tick()
    broker.start()
    assert next_host_sends(beat, broker) == 1


def test_a_task_is_sent_when_the_broker_has_free_memory_again(beat: Scheduler, broker: RedisServer) -> None:
    broker.cli("CONFIG", "SET", "maxmemory", "1")
    assert beat.tick() == beat.tick() == 0
    broker.cli("CONFIG", "SET", "maxmemory", "0")
    assert beat.tick() == 0 < beat.tick()
    assert next_host_sends(beat, broker) == 1


def test_a_task_that_the_broker_may_have_is_not_sent_again(
    beat: Scheduler, broker: RedisServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    push = redis.Redis.lpush

    def push_and_break(*arguments: Any) -> None:
        push(*arguments)
        raise redis.ConnectionError("Connection closed by server.")

    monkeypatch.setattr(redis.Redis, "lpush", push_and_break)
    assert beat.tick() == 0 < beat.tick()
    assert next_host_sends(beat, broker) == 1


def test_a_task_is_not_sent_again_because_its_event_was_refused(
    beat: Scheduler, broker: RedisServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: Any, **options: Any) -> None:
        raise redis.exceptions.NoPermissionError("this user has no permissions to access one of the channels")

    beat.app.conf.task_send_sent_event = True
    monkeypatch.setattr("celery.events.EventDispatcher.publish", refuse)
    assert beat.tick() == 0 < beat.tick()
    assert next_host_sends(beat, broker) == 1


def test_beat_sends_liveness_signals_while_the_broker_is_reachable(
    beat: Scheduler, broker: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sign = tmp_path / "sign"
    monkeypatch.setenv("REDPAXOS_WATCHDOG_FILE", str(sign))
    broker.kill()
    beat.tick()
    sign.unlink()
    beat.tick()
    assert not sign.exists()
    broker.start()
    beat.tick()
    assert beat.tick() <= 1.0
    assert sign.exists()
