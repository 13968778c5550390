"""Dramatiq's features on the broker, with a worker and a cluster in this process."""

import math
import threading
import time
from contextlib import contextmanager
from datetime import timedelta

import dramatiq
import pytest
from dramatiq.brokers.stub import StubBroker
from dramatiq.encoder import JSONEncoder, PickleEncoder
from dramatiq.middleware import TimeLimitExceeded
from dramatiq.results import ResultFailure, ResultMissing, Results

from redpaxos.dramatiq import Broker, ResultBackend
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.task_queue import TaskQueue
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.slow

DEADLINE = 60_000
HOUR = 3_600_000


@pytest.fixture
def nodes():
    with LocalCluster("memory", members=["n1"]) as nodes:
        yield nodes


@pytest.fixture
def client(nodes):
    return nodes.connect()


@pytest.fixture
def broker(client):
    broker = Broker(client, ttl=timedelta(seconds=10))
    broker.add_middleware(Results(backend=ResultBackend(client)))
    return broker


@contextmanager
def working(broker, thread_count=2):
    worker = dramatiq.Worker(broker, worker_threads=thread_count, worker_timeout=50)
    worker.start()
    try:
        yield worker
    finally:
        worker.stop()


def recording(broker, **options):
    calls = []

    def note(value):
        calls.append(value)

    return calls, dramatiq.actor(note, broker=broker, **options)


def result_of(broker, message):
    return message.get_result(backend=broker.get_results_backend(), block=True, timeout=DEADLINE)


def test_a_pipeline_survives_a_retry_and_stores_its_result(broker):
    calls = []

    @dramatiq.actor(broker=broker, store_results=True, min_backoff=10)
    def double(number):
        calls.append(number)
        if calls == [1, 2]:
            raise ValueError("not yet")
        return 2 * number

    with working(broker):
        last = dramatiq.pipeline([double.message(1), double.message()], broker=broker).run().messages[-1]
        assert result_of(broker, last) == 4
    assert calls == [1, 2, 2]


def test_a_result_expires(broker):
    backend = broker.get_results_backend()
    message = dramatiq.Message("default", "note", (), {}, {})
    backend.store_result(message, "tea", 200)

    def is_missing():
        try:
            return not backend.get_result(message)
        except ResultMissing:
            return True

    eventually(is_missing)


def test_a_time_limit_interrupts_an_actor_and_only_that_unexpected_failure_is_parked(broker, client):
    @dramatiq.actor(broker=broker, time_limit=50, max_retries=0, throws=KeyError, store_results=True)
    def hang(is_expected):
        while not is_expected:
            time.sleep(0.01)
        raise KeyError

    broker.emit_after("process_boot")
    with working(broker):
        hang.send(True)
        with pytest.raises(ResultFailure, match=TimeLimitExceeded.__name__):
            result_of(broker, hang.send(False))
        broker.join("default", timeout=DEADLINE)
    (parked,) = client.consumer("dramatiq.default").status().parked
    assert parked.error == "GiveUp: hang: TimeLimitExceeded()"


def test_a_delayed_message_waits_in_the_cluster_and_its_id_sends_it_once(broker):
    calls, note = recording(broker)
    began = time.monotonic()
    for _ in range(2):
        note.send_with_options(args=["ann"], id="ann", delay=300)
    note.send_with_options(args=["bob"], id="bob", delay=HOUR)
    with working(broker) as worker:
        eventually(lambda: calls)
        assert time.monotonic() - began >= 0.3
        assert worker.consumers["default"].delay_queue.empty()
        with pytest.raises(dramatiq.QueueJoinTimeout):
            broker.join("default", timeout=1)
        assert broker.cancel("bob")
        with pytest.raises(RejectedError):
            note.send_with_options(args=["bob"], id="bob", delay=HOUR)
        broker.join("default", timeout=DEADLINE)
    assert calls == ["ann"]


@pytest.mark.parametrize("delay", [None, HOUR])
def test_a_retry_with_an_id_returns_the_first_message_and_another_call_is_refused(broker, client, delay):
    _, note = recording(broker)
    first, retry = (note.send_with_options(args=[("ann", 1)], id="ann", delay=delay) for _ in range(2))
    assert retry.message_id == first.message_id
    client.propose("no message", id="dramatiq/other")
    for name, own_id in (("bob", "ann"), ("bob", "other")):
        with pytest.raises(RejectedError, match=own_id):
            note.send_with_options(args=[name], id=own_id, delay=delay)


def test_each_namespace_has_its_own_ids(client):
    brokers = [Broker(client, namespace=name) for name in ("shop", "crm")]
    for broker in brokers:
        recording(broker)[1].send_with_options(args=["ann"], id="ann", delay=HOUR)
    assert brokers[0].cancel("ann")
    assert client.lookup("crm/ann").status == "waiting"


def test_a_result_that_is_too_large_repeats_neither_its_actor_nor_the_rest_of_the_pipeline(broker):
    calls, note = recording(broker)

    @dramatiq.actor(broker=broker, store_results=True)
    def large():
        calls.append("large")
        return "x" * 1_200_000

    with working(broker):
        steps = [large.message(), note.message_with_options(args=["next"], pipe_ignore=True)]
        dramatiq.pipeline(steps, broker=broker).run()
        broker.join("default", timeout=DEADLINE)
    assert calls == ["large", "next"]


def test_a_send_without_a_time_limit_outlasts_refusals_under_one_id(client, monkeypatch):
    propose = client.propose
    errors = [NotDoneError("full"), OutcomeUnknownError("overloaded", ""), NotDoneError("full")]
    ids = []

    def refusing(*values, **options):
        ids.append(options["id"])
        if errors:
            raise errors.pop()
        return propose(*values, **options)

    monkeypatch.setattr(client, "propose", refusing)
    queue = TaskQueue(client, "dramatiq.default")
    with pytest.raises(NotDoneError):
        queue.send(b"{}")
    queue.send(b"{}", timeout=math.inf)
    assert [entry.id for entry in client.log()] * 3 == ids[1:]


def test_what_cannot_be_honoured_is_refused(broker):
    with pytest.raises(RejectedError, match="'note' has the priority 5"):
        recording(broker, priority=5)
    with pytest.raises(RejectedError, match="bytes"):
        recording(broker)[1].send("x" * 2_000_000)


def test_a_message_whose_pipeline_cannot_continue_is_not_acknowledged(broker, client):
    grow = dramatiq.actor(lambda: "x" * 2_000_000, actor_name="grow", broker=broker)
    dramatiq.pipeline([grow.message(), recording(broker)[1].message()], broker=broker).run()
    with working(broker):
        eventually(lambda: client.consumer("dramatiq.default").status().waiting)


def test_a_retry_outlasts_an_outage_that_is_longer_than_the_timeout(nodes):
    client = nodes.connect(timeout=0.5)
    broker = Broker(client, ttl=600)
    calls = []

    @dramatiq.actor(broker=broker, min_backoff=10, queue_name="default")
    def charge():
        calls.append("called")
        if len(calls) == 1:
            nodes.cut_off(client)
            raise ValueError("declined")

    dramatiq.actor(charge.fn, broker=Broker(nodes.connect())).send()
    with working(broker):
        eventually(lambda: calls)
        with pytest.raises(dramatiq.BrokerConnectionError):
            dramatiq.actor(print, actor_name="other", broker=Broker(client), queue_name="other").send()
        time.sleep(1)
        nodes.reconnect(client)
        Broker(nodes.connect()).join("default", timeout=DEADLINE)
    assert len(calls) == 2


def test_a_time_limit_that_interrupts_the_retry_loses_neither_the_message_nor_the_thread(broker, monkeypatch):
    calls = []

    def interrupt(*arguments, **options):
        raise TimeLimitExceeded

    @dramatiq.actor(broker=broker)
    def charge():
        calls.append("called")
        if len(calls) == 1:
            raise ValueError("declined")

    charge.send()
    monkeypatch.setattr(TaskQueue, "send", interrupt)
    with working(broker, thread_count=1):
        broker.join("default", timeout=DEADLINE)
    assert len(calls) == 2


def test_values_that_are_not_json_arrive(broker):
    calls, note = recording(broker)
    with working(broker):
        note.send(math.inf)
        broker.join("default", timeout=DEADLINE)
        dramatiq.set_encoder(PickleEncoder())
        try:
            note.send({1, 2})
            broker.join("default", timeout=DEADLINE)
        finally:
            dramatiq.set_encoder(JSONEncoder())
    assert calls == [math.inf, {1, 2}]


def test_a_foreign_entry_and_an_unknown_actor_are_parked_and_a_flush_drops_them(broker, client):
    calls, note = recording(broker)
    broker.enqueue(dramatiq.Message("default", "unknown", (), {}, {}))
    client.propose([1], stream="task-queue/dramatiq.default/")
    note.send("tea")
    with working(broker):
        broker.join("default", timeout=DEADLINE)
    consumer = client.consumer("dramatiq.default")
    assert len(consumer.status().parked) == 2
    note.send("due")
    note.send_with_options(args=["later"], delay=HOUR)
    broker.flush_all()
    with working(broker):
        broker.join("default", timeout=DEADLINE)
    assert (calls, consumer.status().parked) == (["tea"], [])


def test_a_worker_takes_no_more_messages_than_it_has_threads_from_all_its_queues(broker):
    started = []
    gate = threading.Event()
    for queue in ("mails", "bills"):
        wait = dramatiq.actor(
            lambda: started.append(1) or (gate.wait(60) and None), actor_name=queue, queue_name=queue, broker=broker
        )
        for _ in range(5):
            wait.send()
    with working(broker, thread_count=3) as worker:
        eventually(lambda: len(started) == 3)
        time.sleep(0.3)
        assert worker.work_queue.empty()
        gate.set()
        eventually(lambda: len(started) == 10)


def test_messages_move_to_another_broker_with_their_delays(broker):
    _, note = recording(broker)
    note.send("due")
    note.send_with_options(args=["later"], delay=HOUR)
    other = StubBroker()
    other.declare_queue("default")
    assert [broker.move_to(other, "default"), broker.move_to(other, "default")] == [2, 0]
    due, later = (dramatiq.Message.decode(other.queues[each].get_nowait()) for each in ("default", "default.DQ"))
    assert (due.args, later.args) == (("due",), ("later",))
    assert later.options["eta"] == pytest.approx(1000 * time.time() + HOUR, abs=DEADLINE)
