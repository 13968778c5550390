"""What the transport sends, and what it refuses. tests/task_queue/ has the tests with workers."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from celery import Celery
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError

from redpaxos.celery import transport
from redpaxos.errors import OutcomeUnknownError, RejectedError
from redpaxos.task_queue import TaskQueue
from redpaxos.testing import LocalCluster
from tests.helpers.servers import RedisServer


@pytest.fixture
def client():
    with LocalCluster("memory", members=["n1"]) as nodes:
        nodes.make_default()
        yield nodes.connect()


def app_for(url="memory://", **settings):
    app = Celery(broker=url, set_as_current=False)
    app.conf.update(broker_transport="redpaxos.celery:Transport", **settings)
    return app


@pytest.mark.parametrize(
    ("settings", "options", "reason"),
    [
        ({}, {"priority": 3}, "has no priorities, found 3"),
        ({"task_protocol": 1}, {}, "task_protocol = 1"),
        ({}, {"args": ["x" * 800_000]}, "bytes"),
    ],
    ids=["priority", "protocol 1", "too large"],
)
def test_a_task_that_cannot_be_honoured_is_refused(client, settings, options, reason):
    with app_for(**settings) as app, pytest.raises(RejectedError, match=reason):
        app.send_task("mail", **options)
    assert list(client.log()) == []


def test_another_broker_is_refused_by_name():
    with app_for("amqp://127.0.0.1:1") as app, pytest.raises(RejectedError, match="found amqp://"):
        app.connection_for_write().transport  # noqa: B018


def test_another_version_is_refused_by_name(monkeypatch):
    monkeypatch.setitem(transport.SERIES, "kombu", "5.6")
    with pytest.raises(RejectedError, match=r"needs kombu 5\.6, found 5\.7"):
        transport._check_versions.__wrapped__()  # noqa: SLF001


def test_rediss_means_tls_without_further_options():
    with app_for("rediss://ann:secret@127.0.0.1:1/2") as app:
        connection = app.connection_for_write().clone()
        assert connection.as_uri() == "rediss://127.0.0.1:1/2"
        assert connection.ssl
        assert (connection.userid, connection.password, connection.virtual_host) == ("ann", "secret", "2")


@pytest.mark.parametrize("countdown", [None, 3600])
def test_a_retry_after_an_unknown_outcome_stores_the_task_once(client, monkeypatch, countdown):
    send = TaskQueue.send
    errors = [OutcomeUnknownError("no answer", "")]

    def send_and_fail(*arguments, **options):
        send(*arguments, **options)
        if errors:
            raise errors.pop()

    monkeypatch.setattr(TaskQueue, "send", send_and_fail)
    with app_for() as app:
        for _ in range(2):
            app.send_task("mail", task_id="same", countdown=countdown)
        assert not errors
        assert app.control.purge() == 2


def test_an_outage_is_kombus_error():
    with LocalCluster("memory", members=["n1"]) as nodes:
        client = nodes.connect(timeout=0.1)
        nodes.cut_off(client)
        with app_for(broker_transport_options={"cluster": client}) as app, pytest.raises(OperationalError):
            app.send_task("mail")


def test_an_eta_without_a_zone_is_in_utc_as_in_celery(client):
    eta = datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)
    with app_for(timezone="Asia/Tokyo") as app:
        app.send_task("mail", eta=eta.replace(tzinfo=None))
    found = []
    TaskQueue(client, "celery.0.celery").drain(
        lambda text, due: found.append((json.loads(text)["headers"]["task"], due))
    )
    assert found == [("mail", eta)]


@pytest.mark.server
def test_applications_stay_apart_and_a_routed_task_survives_the_loss_of_its_binding(client):
    queues = [Queue("mails", Exchange("shop", type="topic"), "mail.#")]
    with RedisServer() as server:
        apps = [
            app_for(f"{server.url}/0", task_queues=queues),
            app_for(f"socket://{server.path}?virtual_host=1", task_queues=queues),
            app_for(server.url, task_queues=queues, broker_transport_options={"global_keyprefix": "b-"}),
            app_for(server.url, task_queues=queues, broker_transport_options={"namespace": "c"}),
        ]
        for app in apps:
            with app, app.producer_or_acquire() as producer:
                for _ in range(2):
                    app.send_task("mail", queue="mails", routing_key="mail.welcome", producer=producer)
                    server.cli("FLUSHALL")
                assert app.control.purge() == 2
    names = ["c.0.mails", "celery.0.b-mails", "celery.0.mails", "celery.1.mails"]
    assert [each.name for each in client.consumers()] == names
