"""What both brokers share: a queue's consumer, its length, and acknowledging before a task starts."""

import time
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import redpaxos
from redpaxos.celery.transport import SERIES
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.errors import GiveUp, RejectedError, Retry
from redpaxos.rpc.futures import Bell, wait_for
from redpaxos.support.queue_names import consumer_name
from redpaxos.task_queue import TaskQueue, message_of
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

DEADLINE_SECONDS = 60


@pytest.fixture
def nodes(request):
    with LocalCluster("memory", members=["n1"], settings=getattr(request, "param", {})) as nodes:
        yield nodes


class Worker:
    def __init__(self, nodes, ttl=10.0):
        self.client = nodes.connect()
        self._bell = Bell()
        self.puller = TaskQueue(self.client, "mails").join(ttl, self._bell.ring)

    def pull(self):
        deadline = time.monotonic() + DEADLINE_SECONDS
        while (call := self.puller.pull()) is None:
            assert time.monotonic() < deadline
            self._bell.sleep(1)
        return call

    def leave(self):
        self.puller.stop()
        assert self.puller.wait(DEADLINE_SECONDS)


def text_of(call):
    return message_of(call.entries[0].value)


def length_of(client):
    (report,) = [each for each in client.status(timeout=0.3) if "consumers" in each] or [None]
    return report and report["consumers"]["mails"]["queue_length"]


def test_names_that_do_not_fit_a_consumer_stay_distinct():
    names = {consumer_name(each) for each in ("a b", "a_b", "a/b", "x" * 100, "x" * 101)}
    assert len(names) == 5
    assert "a_b" in names
    assert max(map(len, names)) == 64


def test_the_tests_run_on_the_only_series_that_the_extras_allow():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    allowed = {each.name: each.specifier for each in map(Requirement, extras["celery-broker"] + extras["dramatiq"])}
    for package, series in (SERIES | {"dramatiq": "2.2"}).items():
        major, minor = map(int, series.split("."))
        assert allowed[package] == f">={series},<{major}.{minor + 1}"
        assert version(package) in allowed[package]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [{"retention_entries": 3}], indirect=True)
def test_retention_keeps_the_tasks_of_a_queue_that_has_had_no_worker(nodes):
    client = nodes.connect()
    client.propose_many(range(20))
    eventually(lambda: client.first_revision() > 1)
    TaskQueue(client, "mails").send(b"tea")
    client.propose_many(range(50))
    time.sleep(10)  # Retention has its turn.
    with pytest.raises(RejectedError, match="mails"):
        client.trim(client.end_revision())
    worker = Worker(nodes)
    call = worker.pull()
    assert text_of(call) == b"tea"
    worker.puller.end(call)
    eventually(lambda: client.first_revision() > call.entries[0].revision)
    worker.leave()


def test_a_deleted_queue_repeats_no_task(nodes):
    client = nodes.connect()
    TaskQueue(client, "mails").send(b"old")
    client.consumer("mails").delete()
    worker = Worker(nodes)
    eventually(client.consumers)
    TaskQueue(client, "mails").send(b"new")
    call = worker.pull()
    assert text_of(call) == b"new"
    worker.puller.end(call)
    worker.leave()


@pytest.mark.slow
def test_a_length_counts_the_due_tasks_that_are_neither_acknowledged_nor_parked(nodes):
    client = nodes.connect()
    queue = TaskQueue(client, "mails")
    queue.send(b"later", delay=3600)
    for _ in range(10):
        queue.send(b"due")
        TaskQueue(client, "mails2").send(b"other")
    eventually(lambda: length_of(client) == 10)
    worker = Worker(nodes)
    running, failed, parked, *done = [worker.pull() for _ in range(6)]
    worker.puller.end(parked, GiveUp("bad"))
    for call in done:
        worker.puller.end(call)
    worker.puller.end(failed, ValueError())
    eventually(lambda: length_of(client) == 6)
    worker.puller.release(running)
    worker.leave()
    eventually(lambda: length_of(client) == 6)


def test_a_confirmed_task_is_committed(nodes):
    queue = TaskQueue(nodes.connect(), "mails")
    queue.send(b"tea")
    worker = Worker(nodes)
    receipt = worker.puller.confirm(worker.pull())
    assert wait_for(receipt, DEADLINE_SECONDS)
    assert receipt.take()
    nodes.cut_off(worker.client)
    assert queue.is_empty()
    nodes.reconnect(worker.client)
    worker.leave()


@pytest.mark.slow
@pytest.mark.parametrize("is_early", [True, False], ids=["before the loss", "after the loss"])
def test_a_worker_that_loses_its_claim_gets_no_receipt_for_a_task_that_another_takes(nodes, is_early):
    TaskQueue(nodes.connect(), "mails").send(b"tea")
    first = Worker(nodes, ttl=2)
    call = first.pull()
    nodes.cut_off(first.client)
    receipt = first.puller.confirm(call) if is_early else None
    second = Worker(nodes)
    repeated = second.pull()
    assert text_of(repeated) == b"tea"
    nodes.reconnect(first.client)
    if not is_early:
        eventually(lambda: call.has_outlasted_claim)
        receipt = first.puller.confirm(call)
    assert wait_for(receipt, DEADLINE_SECONDS)
    assert not receipt.take()
    second.puller.end(repeated)
    first.leave()
    second.leave()


@pytest.mark.slow
def test_a_commit_whose_answer_is_lost_for_longer_than_the_claim_still_gives_its_receipt(nodes, monkeypatch):
    """Otherwise the task would be acknowledged, and no worker would start it."""
    monkeypatch.setattr("redpaxos.task_queue.TIMEOUT_SECONDS", 1.0)
    client = nodes.connect()
    queue = TaskQueue(client, "mails")
    queue.send(b"tea")
    is_deaf = False

    def open_transport():
        transport = nodes.open_transport()
        subscribe = transport.subscribe
        transport.subscribe = lambda channel, deliver: subscribe(channel, lambda *frame: is_deaf or deliver(*frame))
        return transport

    with redpaxos.connect(transport=open_transport, cluster=nodes.name) as deaf:
        puller = TaskQueue(deaf, "mails").join(2, lambda: None)
        calls = []
        eventually(lambda: calls.extend(filter(None, [puller.pull()])) or calls)
        eventually(lambda: client.consumer("mails").status().lag == 1 and length_of(client) == 1)
        time.sleep(1.5)  # The worker has nothing left to read or write.
        is_deaf = True
        receipt = puller.confirm(calls[0])
        time.sleep(4)
        is_deaf = False
        assert wait_for(receipt, DEADLINE_SECONDS)
        assert receipt.take() == queue.is_empty()
        puller.stop()
        assert puller.wait(DEADLINE_SECONDS)


def confirm_and_lose_the_claim_after(write, nodes, worker, call, monkeypatch):
    """Cut a worker off after its next write of this kind. Return its receipt."""
    original = getattr(ConsumerKeys, write)

    def write_and_cut_off(keys, *arguments):
        revision = original(keys, *arguments)
        if revision and keys.thread is worker.client.kv.session.thread:
            setattr(ConsumerKeys, write, original)
            nodes.cut_off(worker.client)
        return revision

    def workers():
        return keys.read(DEADLINE_SECONDS)[0].workers

    keys = ConsumerKeys(nodes.connect().kv, "mails")
    count = len(workers())
    monkeypatch.setattr(ConsumerKeys, write, write_and_cut_off)
    receipt = worker.puller.confirm(call)
    eventually(lambda: len(workers()) < count)
    time.sleep(2)  # A request of the worker times out.
    nodes.reconnect(worker.client)
    assert wait_for(receipt, DEADLINE_SECONDS)
    return receipt.take()


@pytest.mark.slow
def test_a_retried_task_gets_its_receipt_if_only_its_key_is_written(nodes, monkeypatch):
    """That write acknowledges the task, so no other worker would start it."""
    queue = TaskQueue(nodes.connect(), "mails")
    queue.send(b"tea")
    worker = Worker(nodes, ttl=4)
    worker.puller.end(worker.pull(), Retry(after=3))
    assert confirm_and_lose_the_claim_after("write_keys", nodes, worker, worker.pull(), monkeypatch)
    eventually(queue.is_empty)
    assert worker.puller.pull() is None
    worker.leave()


@pytest.mark.slow
def test_a_reserved_task_gets_its_receipt_if_an_outage_follows_its_edit(nodes, monkeypatch):
    monkeypatch.setattr("redpaxos.task_queue.TIMEOUT_SECONDS", 2.0)
    queue = TaskQueue(nodes.connect(), "mails")
    queue.send(b"tea")
    worker = Worker(nodes, ttl=4)
    call = worker.pull()
    other = Worker(nodes)
    worker.puller.stop()
    eventually(lambda: call.is_reserved)
    assert confirm_and_lose_the_claim_after("edit_keys", nodes, worker, call, monkeypatch)
    eventually(queue.is_empty)
    assert other.puller.pull() is None
    worker.leave()
    other.leave()


@pytest.mark.slow
def test_a_reserved_task_is_confirmed_and_an_excused_one_leaves_no_evidence(nodes):
    client = nodes.connect()
    queue = TaskQueue(client, "mails")
    queue.send(b"tea")
    queue.send(b"pie")
    lost = Worker(nodes, ttl=2)
    orphan = lost.pull()
    nodes.cut_off(lost.client)
    worker = Worker(nodes)
    blamed, excused = worker.pull(), worker.pull()
    worker.puller.excuse(excused)

    def recorded():
        record = client.consumer("mails")._keys.read(DEADLINE_SECONDS)[0].record  # noqa: SLF001
        return [revision for shard in record.shards for revision in shard.recorded]

    eventually(lambda: recorded() == [blamed.entries[0].revision])
    other = Worker(nodes)
    worker.puller.stop()
    eventually(lambda: blamed.is_reserved and excused.is_reserved)
    receipts = [worker.puller.confirm(each) for each in (blamed, excused)]
    assert all(wait_for(each, DEADLINE_SECONDS) and each.take() for each in receipts)
    eventually(queue.is_empty)
    assert other.puller.pull() is None
    nodes.reconnect(lost.client)
    lost.puller.release(orphan)
    for each in (lost, worker, other):
        each.leave()
