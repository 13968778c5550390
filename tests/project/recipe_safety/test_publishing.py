"""The recipes of docs/publishing.md, with the servers and libraries that the page names."""

import json
import math
import os
import re
import sqlite3
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime
from functools import partial
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest
import redis
from celery import Celery

from redpaxos import RejectedError
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.programs import celery_worker, serving
from tests.helpers.servers import RedisServer, free_port
from tests.helpers.stopwatch import within
from tests.project.recipe_safety.databases import postgresql_server
from tests.project.recipe_safety.sources import block_with

pytestmark = pytest.mark.slow

PAGE = "publishing.md"
# Both applications also use the client in their parent process.
WEB = """
import flask, orders
orders.client().end_revision()
app = flask.Flask(__name__)
app.post("/<key>")(lambda key: ("", orders.place(key, flask.request.json)))
"""
TASKS = """
import os, celery, orders
orders.client().end_revision()
app = celery.Celery("tasks", broker=os.environ["REDPAXOS_REDIS"])
app.task(name="place")(orders.place)
"""


@pytest.fixture
def nodes(tmp_path):
    (tmp_path / "orders.py").write_text(block_with(PAGE, "functools.cache"))
    with RedisServer() as server, Cluster(server, tmp_path) as cluster:
        cluster.start()
        yield cluster


@pytest.mark.server
@pytest.mark.processes
def test_preloaded_workers_of_gunicorn_place_each_order_once_and_answer_in_time(nodes, tmp_path):
    (tmp_path / "web.py").write_text(WEB)
    port = free_port()

    def post(key, item="tea"):
        with suppress(ConnectionRefusedError), closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            connection.request("POST", f"/{key}", json.dumps(item), {"Content-Type": "application/json"})
            return connection.getresponse().status

    options = ("--preload", "--workers=2", "--max-requests=2", f"--bind=127.0.0.1:{port}")
    with serving(nodes, tmp_path, "gunicorn", "web:app", *options), nodes.client() as client:
        for key in "abcde":
            eventually(lambda key=key: post(key) == 201, 60)
        eventually(lambda: post("a", "cake") == 422)
        nodes.kill_leader(client)
        eventually(lambda: post("f") == 201, 60)
        nodes.server.freeze()
        with within(6):
            assert post("g") == 503
        nodes.server.thaw()
        eventually(lambda: post("g") == 201, 60)
        assert [entry.id for entry in client.log()] == list("abcdefg")


@pytest.mark.server
@pytest.mark.processes
def test_each_child_of_celery_connects_for_itself(nodes, tmp_path):
    (tmp_path / "tasks.py").write_text(TASKS)
    with celery_worker(nodes, tmp_path, "--max-tasks-per-child=1"), Celery(broker=nodes.server.url) as app:
        for key in "abc":
            app.send_task("place", [key, "tea"])
        with nodes.client() as client:
            eventually(lambda: sorted(entry.id for entry in client.log()) == list("abc"), 60)


TWO_TESTS = """
@pytest.mark.parametrize("item", ["tea", "pie"])
def test_an_order_is_placed(nodes, item):
    from tests.helpers.cluster import eventually

    eventually(lambda: orders.place("order-1", item) == 201)
    assert [entry.value for entry in nodes.connect().log(needs_quorum=True)] == [item]
"""


def test_the_cached_client_works_in_a_second_test(tmp_path, request):
    (tmp_path / "orders.py").write_text(block_with(PAGE, "functools.cache"))
    (tmp_path / "test_orders.py").write_text(block_with(PAGE, "pytest.fixture") + TWO_TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "redpaxos.simulation.pytest_plugin"]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(request.config.rootpath)}
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "2 passed" in run.stdout, run.stdout + run.stderr


# ---- the outbox ------------------------------------------------------------------------------------------------------


@pytest.fixture(params=["SQLite", pytest.param("PostgreSQL", marks=pytest.mark.needs("PostgreSQL"))])
def outbox(request, tmp_path):
    """Return a function that gives the page's functions a new connection to one database."""
    program = block_with(PAGE, "def relay")
    source = re.sub(r"(?m)^shop = .*", "", program[: program.index("with redpaxos")])
    opened = []

    def load():
        opened.append(connect())
        exec(source, names := {"shop": opened[-1]})
        return SimpleNamespace(**names)

    with ExitStack() as held:
        if request.param == "SQLite":
            connect = partial(sqlite3.connect, tmp_path / "shop.db", timeout=60, check_same_thread=False)
        else:
            import psycopg  # It needs PostgreSQL's client library.

            host = held.enter_context(postgresql_server())
            for old, new in (("INTEGER", "BIGSERIAL"), ("?", "%s"), ("with shop:", "with shop.transaction():")):
                source = source.replace(old, new)
            connect = partial(psycopg.connect, host=host, user="postgres", autocommit=True)
        yield load
        for connection in opened:
            connection.close()


def test_the_relays_work_for_a_row_does_not_grow_with_the_backlog(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    exec(block_with(PAGE, "def relay").partition("with redpaxos")[0], page := {})

    def steps_for_a_row(backlog):
        shop.set_progress_handler(None, 0)
        for _ in range(backlog):
            page["order"]("tea")
        steps = []
        shop.set_progress_handler(lambda: steps.append(1), 1)
        page["relay"](SimpleNamespace(propose_each=lambda *_, **__: None))
        return len(steps) / backlog

    with closing(page["shop"]) as shop:
        shop.executescript("PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY")
        assert steps_for_a_row(1000) < 2 * steps_for_a_row(100)


def test_a_rejected_row_stops_the_relay_after_the_earlier_rows_are_deleted(outbox):
    page = outbox()
    for item in ("tea", "x" * 2_000_000, "pie"):
        page.order(item)
    with LocalCluster("memory", members=["n1"]) as nodes:
        with pytest.raises(RejectedError):
            page.relay(nodes.connect())
        assert [entry.value for entry in nodes.connect().log()] == [{"item": "tea"}]
    assert page.shop.execute("SELECT number FROM outbox ORDER BY number").fetchall() == [(2,), (3,)]


def test_a_reminder_that_is_relayed_again_after_its_cancellation_neither_stops_the_relay_nor_returns(outbox):
    page = outbox()
    page.order("reminder", at=datetime(2100, 1, 1, tzinfo=UTC))
    page.order("tea")
    rows = page.shop.execute("SELECT id, value, at FROM outbox ORDER BY number").fetchall()
    with LocalCluster("memory", members=["n1"]) as nodes:
        client = nodes.connect(timeout=60)
        client.propose_each([page.proposal_of(*row) for row in rows])  # A relay that dies before it deletes them.
        assert client.cancel(rows[0][0])
        page.order("pie")
        page.relay(client)
        assert [entry.value["item"] for entry in client.log()] == ["tea", "pie"]
        assert client.lookup(rows[0][0]).status == "absent"


class KilledError(Exception):
    """Ends a relay as a kill would, after the cluster has committed a row that is not deleted yet."""


def test_two_relays_that_keep_dying_publish_each_committed_order_once_and_in_order(outbox):
    writer = outbox()
    writer.shop.execute("CREATE UNIQUE INDEX one_each ON outbox (value)")
    is_done = threading.Event()

    def keep_relaying(cluster, lifetime):
        relay, death_count = outbox().relay, 0

        def propose_each(proposals, **_):
            if death_count < 5:
                cluster.propose_each(proposals[: lifetime + death_count])
                raise KilledError
            cluster.propose_each(proposals)

        while not is_done.wait(0.01):
            try:
                relay(SimpleNamespace(propose_each=propose_each))
            except KilledError:
                death_count += 1
        return death_count

    items = [f"item-{number}" for number in range(60)]
    with LocalCluster("memory") as nodes, ThreadPoolExecutor() as pool:
        for item in items[:30]:
            writer.order(item)
        # The outbox refuses this row, so its whole transaction is rolled back.
        with pytest.raises(Exception, match=r"(?i)unique"):
            writer.order(items[0])
        for node in nodes.members:
            nodes.cut_off(node)
        relays = [pool.submit(keep_relaying, nodes.connect(timeout=0.5), lifetime) for lifetime in (3, 7)]
        try:
            for item in items[30:]:
                writer.order(item)
            time.sleep(1)  # The outage outlasts the relays' timeout.
            for node in nodes.members:
                nodes.reconnect(node)
            eventually(lambda: not writer.shop.execute("SELECT id FROM outbox").fetchall(), 60)
        finally:
            is_done.set()
        assert sum(relay.result() for relay in relays) >= 5
        assert [entry.value["item"] for entry in nodes.connect().log()] == items
    assert sorted(writer.shop.execute("SELECT item FROM orders").fetchall()) == sorted((item,) for item in items)


# ---- producers -------------------------------------------------------------------------------------------------------


@pytest.mark.server
def test_a_producer_without_a_timeout_outlasts_an_outage_that_ends_another():
    with RedisServer() as server, LocalCluster(server.url) as nodes:
        cluster = nodes.connect(timeout=1)
        ended, lasting = cluster.producer(stream="ended"), cluster.producer(stream="lasting", timeout=math.inf)
        server.kill()
        lasting.send(1)
        failure = ended.send(1).exception()
        server.start()
        assert lasting.send(2).result().version == 2
        with pytest.raises(type(failure)):
            ended.send(2)


@pytest.mark.server
def test_a_replaced_producer_appends_each_value_once_through_an_outage():
    program = block_with(PAGE, "def publish")
    exec(program[: program.index("with redpaxos")], names := {})
    with RedisServer() as server, LocalCluster(server.url) as nodes:
        cluster, reader = nodes.connect(timeout=1), nodes.connect(timeout=60)
        starts = []

        class Clicks:
            """Redis dies in the middle of the first reading, and returns once a send() has raised."""

            def __getitem__(self, rest):
                starts.append(rest.start)
                for value in range(rest.start, 2000):
                    if value == 1000 and len(starts) == 1:
                        eventually(lambda: reader.stream("clicks").last_version() > 0, 60)
                        server.kill()
                    yield value

        with ThreadPoolExecutor() as pool:
            has_failed = threading.Event()
            names["time"] = SimpleNamespace(sleep=lambda seconds: (has_failed.set(), time.sleep(seconds)))
            publishing = pool.submit(names["publish"], cluster, "monday", Clicks())
            assert has_failed.wait(60)
            server.start()
            publishing.result()
        assert starts[-1] > 0
        assert [entry.value for entry in reader.log()] == list(range(2000))


# ---- docs/json-channels.md -------------------------------------------------------------------------------------------


@pytest.mark.server
def test_only_the_same_order_is_answered_with_a_revision(redis_server):
    with LocalCluster(redis_server.url) as nodes, redis.Redis.from_url(redis_server.url) as connection:
        listener = connection.pubsub()
        listener.subscribe(f"redpaxos:{nodes.name}:reply:shop")
        listener.get_message(timeout=60)

        def ask(value):
            request = f'{{"id": "order-1", "stream": "orders", "reply": "shop", "value": {value}}}'
            connection.publish(f"redpaxos:{nodes.name}:propose", request)
            answer = json.loads(listener.get_message(timeout=60)["data"])
            return answer.get("revision"), answer.get("repeated", False), "reason" in answer

        with closing(listener):
            assert ask('{"item": "tea", "count": 1}') == (1, False, False)
            assert ask('{"count":1,"item":"tea"}') == (1, True, False)
            assert ask('{"count":2,"item":"tea"}') == (None, False, True)
        assert nodes.connect().end_revision() == 2
