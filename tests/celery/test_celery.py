"""Celery's beat under a lock: no task is sent twice, even if two hosts believe that they hold the lock."""

import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from celery import Celery

import redpaxos
from redpaxos.celery import Scheduler
from redpaxos.client import Client
from redpaxos.kv import Condition
from redpaxos.locks import Lock
from tests.helpers.cluster import Cluster

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    cluster.start("n1", "n2", "n3")
    with cluster.client() as running:
        cluster.settle(running)
        yield running


@pytest.fixture
def shop() -> Celery:
    """Return an application that sends invoices every hour."""
    app = Celery("shop", broker="memory://")
    app.conf.result_expires = None  # Celery would schedule a task of its own, which is due at four in the morning.
    app.conf.beat_schedule = {"invoices": {"task": "send", "schedule": timedelta(hours=1)}}
    # The memory broker keeps its tasks for the whole process.
    app.control.purge()
    return app


def sent(app: Celery) -> int:
    """Return how many tasks wait for a worker."""
    with app.connection_for_read() as connection:
        return int(connection.default_channel.queue_declare("celery", passive=False).message_count)


def scheduler_of(held: Lock, app: Celery, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Scheduler:
    """Return the scheduler that beat would make under `redpaxos lock run`."""
    environment = {
        "LOCK": held.name,
        "LOCK_TOKEN": str(held.token),
        "CLUSTER": cluster.name,
        "REDIS": cluster.server.unix_url,
    }
    for name, value in environment.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    return Scheduler(app=app)


def test_a_due_task_is_sent_by_one_host_only(
    client: Client, cluster: Cluster, shop: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    two_hours_ago = shop.now() - timedelta(hours=2)
    client.kv.put("beat/beat/invoices", two_hours_ago.isoformat())
    first = client.lock("beat")
    first.acquire()
    frozen = scheduler_of(first, shop, cluster, monkeypatch)
    working = scheduler_of(first, shop, cluster, monkeypatch)
    working.tick()
    working.close()
    assert sent(shop) == 1
    first.release()
    with client.lock("beat") as second:
        successor = scheduler_of(second, shop, cluster, monkeypatch)
        successor.tick()
        successor.close()
        assert sent(shop) == 1, "it is not due again"
        with pytest.raises(SystemExit, match="invoices is not sent: the lock was lost"):
            frozen.tick()
        frozen.close()
    assert sent(shop) == 1


def test_a_new_task_is_due_in_time_though_hosts_take_over(
    client: Client, cluster: Cluster, shop: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin = shop.now()
    for hours in (0.0, 0.4, 0.8, 1.2):
        monkeypatch.setattr(shop, "now", lambda hours=hours: begin + timedelta(hours=hours))
        with client.lock("beat") as held:
            host = scheduler_of(held, shop, cluster, monkeypatch)
            host.tick()
            host.close()
        assert sent(shop) == (hours > 1)


def test_each_of_very_many_tasks_is_recorded_when_it_is_first_seen(
    client: Client, cluster: Cluster, shop: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.conf.beat_schedule = {
        f"invoice {number}": {"task": "send", "schedule": timedelta(hours=1)} for number in range(300)
    }
    with client.lock("beat") as held:
        scheduler_of(held, shop, cluster, monkeypatch).close()
    # A client that is not recorded, since the scheduler's writes are not recorded either.
    with redpaxos.connect(cluster.server.unix_url, cluster=cluster.name) as reader:
        assert {item.key for item in reader.kv.items("beat/beat/")} >= {
            f"beat/beat/invoice {number}" for number in range(300)
        }


def test_a_host_that_lost_the_lock_at_its_start_writes_nothing(
    client: Client, cluster: Cluster, shop: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = client.lock("beat")
    held.acquire()
    guard = Client.guard

    def lose_it_next(asking: Client, name: str, token: int) -> Condition:
        found = guard(asking, name, token)
        held.release()
        return found

    monkeypatch.setattr(Client, "guard", lose_it_next)
    with pytest.raises(SystemExit, match="beat cannot start: the lock was lost"):
        scheduler_of(held, shop, cluster, monkeypatch)
    assert not list(client.kv.items("beat/"))


def test_beat_without_a_lock_says_how_to_start_it(shop: Celery, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("REDPAXOS_LOCK", raising=False)
    with pytest.raises(Exception, match="start beat with `redpaxos lock run NAME"):
        Scheduler(app=shop)


def test_a_scheduler_that_never_connected_can_be_closed(shop: Celery) -> None:
    Scheduler(app=shop, lazy=True).close()


@pytest.mark.slow
def test_a_scheduler_that_connects_has_nothing_left_to_import(cluster: Cluster) -> None:
    program = f"""
import sys
import redpaxos.celery
before = set(sys.modules)
redpaxos.connect({cluster.server.unix_url!r}, cluster="test").close()
sys.exit(" ".join(set(sys.modules) - before))
"""
    ended = subprocess.run(
        [sys.executable, "-c", program], check=False, capture_output=True, text=True, cwd=Path(__file__).parents[2]
    )
    assert ended.stderr.strip() == ""
