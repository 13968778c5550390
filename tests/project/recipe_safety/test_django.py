"""The manual's handlers and outbox for Django, in real workers on PostgreSQL."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from uuid import UUID, uuid4

import pytest

from redpaxos.testing import LocalCluster
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.command_line import Command
from tests.helpers.servers import free_port
from tests.project.recipe_safety.databases import postgresql_server
from tests.project.recipe_safety.restores import ITEMS, around_a_restore
from tests.project.recipe_safety.sources import block_with

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow, pytest.mark.needs("PostgreSQL")]

CONNECTIONS = {
    "default": {},
    "persistent": {"CONN_MAX_AGE": None},
    "pool": {"OPTIONS": {"pool": True}},  # It has four connections.
}
SCHEMA = """
DROP TABLE IF EXISTS sales_order, sales_outbox;
CREATE TABLE sales_order (id BIGSERIAL PRIMARY KEY, key TEXT UNIQUE, item TEXT NOT NULL);
CREATE TABLE sales_outbox (id BIGSERIAL PRIMARY KEY, key UUID, stream TEXT, value JSONB, at TIMESTAMPTZ);
"""
MODELS = """
import uuid
from django.db import models

class Order(models.Model):
    id = models.BigAutoField(primary_key=True)
    key = models.TextField(unique=True)
    item = models.TextField()

class Outbox(models.Model):
    id = models.BigAutoField(primary_key=True)
    key = models.UUIDField(default=uuid.uuid4)
    stream = models.TextField()
    value = models.JSONField()
    at = models.DateTimeField(null=True)
"""
# The order of pie is rolled back.
PLACE = """
import contextlib, django
django.setup()
from django.db import transaction
from sales.models import Outbox

for item in ["tea", "pie", *map(str, range(150))]:
    with contextlib.suppress(KeyError), transaction.atomic():
        Outbox.objects.create(stream="orders", value={"item": item})
        if item == "pie":
            raise KeyError
Outbox.objects.create(key="0" * 32, stream="orders", value={"item": "later"}, at="2100-01-01T00:00Z")
"""
BURY = """
@database()
def bury(entry, error):
    Order.objects.get_or_create(key=entry.key, defaults={"item": "dead"})
"""
RELAY = block_with("publishing.md", "Outbox.objects")
OTHERS = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
both_handlers = pytest.mark.parametrize("handler", ["handle", "handle_async"])


class Site(ExitStack):
    """A project of Django in the current directory, with empty tables."""

    def __init__(self, port, url):
        super().__init__()
        self._port = port
        self.url = url
        self.admin = self.connect(autocommit=True)
        self.admin.execute(SCHEMA)

    def connect(self, **options):
        import psycopg  # It needs PostgreSQL's client library.

        return self.enter_context(
            closing(psycopg.connect(host="127.0.0.1", port=self._port, user="postgres", **options))
        )

    def configure(self, connections):
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres"}
        database |= {"HOST": "127.0.0.1", "PORT": self._port, **CONNECTIONS[connections]}
        settings = {"INSTALLED_APPS": ["sales"], "LOGGING": {"version": 1}, "DATABASES": {"default": database}}
        files = {
            "mysite/settings.py": f"globals().update({settings!r})",
            "sales/models.py": MODELS,
            "recipe.py": block_with("handlers.md", "django.setup()") + BURY,
        }
        for path, text in files.items():
            Path(path).parent.mkdir(exist_ok=True)
            Path(path).write_text(text)

    def run(self, nodes, handler, *options):
        where = ["--redis", self.url, "--cluster", nodes.name, "--timeout", "60", "--stop-timeout", "60"]
        words = ["consumer", "run", "sales", *where, "--handler", f"recipe:{handler}", "--concurrency", "8", *options]
        return Command(words, self, is_fork=False)

    def python(self, nodes, source):
        where = {"REDPAXOS_REDIS": self.url, "REDPAXOS_CLUSTER": nodes.name, "REDPAXOS_TIMEOUT": "60"}
        variables = os.environ | where | {"DJANGO_SETTINGS_MODULE": "mysite.settings"}
        process = self.enter_context(subprocess.Popen([sys.executable, "-c", source], env=variables))
        self.callback(process.kill)
        return process

    def rows(self, query):
        return [value for (value,) in self.admin.execute(query)]

    def items(self):
        return self.rows("SELECT item FROM sales_order ORDER BY id")


@pytest.fixture(scope="module")
def port():
    number = free_port()
    with postgresql_server(port=number):
        yield number


@pytest.fixture
def site(port, redis_server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Site(port, redis_server.url) as site:
        yield site


@pytest.fixture
def nodes(site):
    with LocalCluster(site.url, members=["n1"]) as nodes:
        yield nodes


def order(nodes, count, value=None):
    """Append an order to each of `count` streams."""
    orders = {f"order/{number}": [value or {"item": "tea"}] for number in range(count)}
    nodes.connect(timeout=60).append_to_streams(orders)


@both_handlers
@pytest.mark.parametrize("connections", ["persistent", "pool"])
def test_django_handles_every_order_after_its_connections_were_ended(site, nodes, connections, handler):
    site.configure(connections)
    worker = site.run(nodes, handler, "--retry-parked", "never")
    order(nodes, 20)
    eventually(lambda: len(site.items()) == 20, 60)
    assert site.rows(f"SELECT pg_terminate_backend(pid, 10000) {OTHERS}")
    order(nodes, 20)
    eventually(lambda: len(site.items()) == 40, 60)
    assert worker.end(signal.SIGTERM) == 0
    assert "attempt 1 failed" in worker.log.read_text()


@pytest.mark.parametrize("connections", ["default", "pool"])
def test_a_hung_query_holds_up_only_its_stream(site, nodes, connections):
    site.configure(connections)
    first, _ = nodes.connect(timeout=60).stream("locked").append({"item": "pie"}, {"item": "jam"})
    blocker = site.connect()
    blocker.execute("INSERT INTO sales_order (key, item) VALUES (%s, 'uncommitted')", [f"orders/{first.key}"])
    site.run(nodes, "handle_async")
    eventually(lambda: site.rows(f"SELECT pid {OTHERS} AND wait_event_type = 'Lock'"), 60)
    order(nodes, 20)
    eventually(lambda: site.items() == ["tea"] * 20, 60)
    blocker.rollback()
    eventually(lambda: [item for item in site.items() if item != "tea"] == ["pie", "jam"], 60)


@both_handlers
def test_an_idle_worker_holds_no_connection(site, nodes, handler):
    site.configure("default")
    order(nodes, 16)
    site.run(nodes, handler)
    eventually(lambda: len(site.items()) == 16, 60)
    eventually(lambda: not site.rows(f"SELECT pid {OTHERS}"))


@both_handlers
def test_eight_calls_and_their_dead_letters_share_a_pool_of_four(site, nodes, handler):
    site.configure("pool")
    order(nodes, 16, {"item": None})  # The database refuses these orders.
    order(nodes, 16)
    worker = site.run(nodes, handler, "--attempts", "1", "--dead-letter", "recipe:bury", "--no-follow")
    assert worker.await_end() == 0, worker.log.read_text()
    assert sorted(site.items()) == ["dead"] * 16 + ["tea"] * 16


@pytest.mark.parametrize("options", [["handle"], ["handle_async", "--unordered"]], ids=" ".join)
def test_django_stores_each_order_once_through_a_restore(site, tmp_path, options):
    site.configure("default")
    for nodes in around_a_restore(tmp_path, lambda item: {"item": item, "key": "not the entry's"}, site.url):
        assert site.run(nodes, *options, "--attempts", "1", "--no-follow").await_end() == 0
    assert sorted(site.items()) == sorted(ITEMS)


def test_an_outbox_of_django_feeds_an_async_worker(site, nodes):
    """The first relay fails after it has published a row, and before it has deleted that row."""
    items = ["tea", *map(str, range(150))]
    site.configure("persistent")
    assert site.python(nodes, PLACE).wait(120) == 0
    assert site.python(nodes, RELAY.replace("Outbox.objects.filter", "raise SystemExit(7) #")).wait(120) == 7
    site.python(nodes, RELAY)
    worker = site.run(nodes, "handle_async", "--time-limit", "30")
    eventually(lambda: site.items() == items, 120)
    eventually(lambda: not site.rows("SELECT id FROM sales_outbox"))
    assert worker.end(signal.SIGTERM) == 0
    assert [entry.value["item"] for entry in nodes.connect().stream("orders").read()] == items
    assert nodes.connect().lookup(UUID(int=0)).status == "waiting"


def insert(connection, values):
    """Insert a row of the outbox for each value, in one of seven streams. Return their keys."""
    rows = [(str(uuid4()), f"customer/{index % 7}", json.dumps(value)) for index, value in enumerate(values)]
    connection.cursor().executemany("INSERT INTO sales_outbox (key, stream, value) VALUES (%s, %s, %s)", rows)
    return [key for key, _, _ in rows]


def test_a_rejected_row_stops_djangos_relay_after_the_earlier_rows_are_deleted(site, nodes):
    site.configure("default")
    keys = insert(site.admin, ["tea", "x" * 2_000_000, "pie"])
    assert site.python(nodes, RELAY).wait(120) == 1
    assert site.rows("SELECT key::text FROM sales_outbox ORDER BY id") == keys[1:]
    assert [entry.id for entry in nodes.connect().log()] == keys[:1]


def test_two_relays_of_django_publish_each_row_once_through_kills_and_a_late_commit(site, redis_server, tmp_path):
    site.configure("default")
    late, holder = site.connect(), site.connect()

    def is_empty():
        relays[:] = [relay if relay.poll() is None else site.python(nodes, RELAY) for relay in relays]
        return not site.rows("SELECT id FROM sales_outbox LIMIT 1")

    with Cluster(redis_server, tmp_path) as nodes, nodes.client() as client:
        nodes.start()
        keys = insert(site.admin, range(500))
        late_keys = insert(late, ["late"])
        keys += insert(site.admin, range(2500))
        # This lock stops the relays after their first page is published, and before it is deleted.
        holder.execute("SELECT id FROM sales_outbox WHERE id = 1 FOR UPDATE")
        relays = [site.python(nodes, RELAY) for _ in range(3)]
        eventually(lambda: len(site.rows(f"SELECT pid {OTHERS} AND wait_event_type = 'Lock'")) == 3, 120)
        late.commit()  # Its number is within that page.
        relays.pop().kill()
        holder.rollback()
        eventually(lambda: client.end_revision(timeout=60) > 1001, 120)
        nodes.kill_leader(client)
        keys += insert(site.admin, range(500))
        eventually(is_empty, 120)
        ids = [entry.id for entry in client.log(timeout=60)]
    assert ids == keys[:1000] + late_keys + keys[1000:]
