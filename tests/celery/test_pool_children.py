"""A child of Celery's pool waits for its producers and unlocks before it ends, although it runs no exit handler."""

import signal
import time
from contextlib import contextmanager

import pytest
from celery import Celery

from tests.helpers.cluster import Cluster, eventually
from tests.helpers.programs import celery_worker
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

TASKS = """
import functools, os, pathlib, time
import redpaxos
from celery import Celery, signals

app = Celery("tasks", broker=os.environ["REDPAXOS_REDIS"])
redpaxos.connect().close()  # The parent has a client before the program's receiver is connected.
client = functools.cache(lambda: redpaxos.connect(timeout=float(os.environ["TIMEOUT"])))
producer = functools.cache(lambda: client().producer(id="orders", stream="orders"))


@app.task(name="send")
def send(value):
    producer().send(value)


@app.task(name="unlock")
def unlock():
    lock = client().lock("door", ttl=3600, confirm_release=False)
    lock.acquire()
    pathlib.Path("locked").touch()
    while not pathlib.Path("paused").exists():
        time.sleep(0.01)
    lock.release()


@signals.worker_process_shutdown.connect
def say_goodbye(**_):
    if producer.cache_info().currsize:
        producer().send("goodbye")
    pathlib.Path("ending").touch()
"""
RECYCLES = "--max-tasks-per-child=1"


@pytest.fixture
def node(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"]) as cluster, cluster.client() as client:
        cluster.start()
        client.propose("first", timeout=60)
        yield cluster


@contextmanager
def working(node, directory, *options, timeout=120):
    (directory / "tasks.py").write_text(TASKS)
    with (
        celery_worker(node, directory, *options, TIMEOUT=str(timeout)) as worker,
        Celery(broker=node.server.url) as app,
    ):
        yield worker, app


def outlast_the_child(directory):
    """Billiard ends a child one second after its last signal, unless a receiver blocks."""
    eventually((directory / "ending").exists, 60)
    time.sleep(2.5)


@pytest.mark.parametrize("is_recycled", [True, False], ids=["recycled", "warm shutdown"])
def test_values_that_a_child_has_sent_during_a_pause_are_appended(node, tmp_path, is_recycled):
    node.freeze("n1")
    with working(node, tmp_path, *[RECYCLES] * is_recycled) as (worker, app):
        app.send_task("send", ["tea"])
        eventually(lambda: "succeeded" in (tmp_path / "celery.log").read_text(), 60)
        if not is_recycled:
            worker.terminate()
        outlast_the_child(tmp_path)
        node.signal("n1", signal.SIGCONT)
        with node.client() as client:
            eventually(lambda: [entry.value for entry in client.log(2)] == ["tea", "goodbye"], 60)


def test_a_child_logs_the_values_that_it_could_not_append_in_time(node, tmp_path):
    node.freeze("n1")
    with working(node, tmp_path, RECYCLES, timeout=3) as (_, app):
        app.send_task("send", ["tea"])
        eventually(lambda: "may be lost: its id is 'orders'" in (tmp_path / "celery.log").read_text(), 60)


def test_a_child_finishes_an_unlock_that_is_in_flight(node, tmp_path):
    with working(node, tmp_path, RECYCLES) as (_, app):
        app.send_task("unlock")
        eventually((tmp_path / "locked").exists, 60)
        node.kill("n1")
        (tmp_path / "paused").touch()
        outlast_the_child(tmp_path)
        node.start("n1")
        with node.client() as client:
            eventually(lambda: not client.lock("door").claims(), 60)
