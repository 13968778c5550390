"""The manual's handlers lose and repeat nothing after a restore. test_django.py has those for Django."""

import json
import os
import re
import signal
import threading
import time
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from redpaxos.testing import make_entry
from tests.helpers.command_line import Command
from tests.project.manual.pages import read
from tests.project.recipe_safety.restores import ITEMS, around_a_restore
from tests.project.recipe_safety.sources import block_with

pytestmark = pytest.mark.slow
both_kinds = pytest.mark.parametrize("unordered", [False, True], ids=["ordered", "unordered"])


@pytest.fixture(autouse=True)
def _in_a_new_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(nodes, handler, **options):
    nodes.connect(timeout=60).consumer("sales").run(handler, prefix="orders", follow=False, **options)


def load(text, key="entry.key"):
    """Return the variables of a program of consumers.md. A worker may use its database on any thread."""
    source = block_with("consumers.md", text).partition("with redpaxos")[0].replace("entry.key", key)
    exec(re.sub(r"(sqlite3\.connect\(.*)\)", r"\1, check_same_thread=False)", source), names := {})
    return names


def sales(directory, key, **options):
    page = load("INTO handled", key)
    with closing(page["books"]) as books:
        for nodes in around_a_restore(directory):
            run(nodes, page["apply"], fail_fast=True, **options)
        return sorted(item for (item,) in books.execute("SELECT item FROM sales"))


@both_kinds
def test_the_sql_applies_each_entry_once_through_a_restore(tmp_path, unordered):
    assert sales(tmp_path, "entry.key", unordered=unordered) == sorted(ITEMS)


def test_two_consumers_can_share_the_database(redpaxos_cluster):
    redpaxos_cluster.propose("tea", stream="orders")
    source = block_with("consumers.md", "INTO handled").partition("with redpaxos")[0].replace(":memory:", "shop.db")
    for name in ("sales", "stock"):
        exec(source.replace("sales", name), page := {})
        with closing(page["books"]) as books:
            redpaxos_cluster.consumer(name).run(page["apply"], follow=False)
            assert books.execute(f"SELECT item FROM {name}").fetchall() == [("tea",)]


def test_the_revision_as_a_key_loses_entries_after_a_restore(tmp_path):
    assert sales(tmp_path, "entry.revision") == ["cake", "jam", "pie", "tea"]


@both_kinds
def test_each_dead_letter_is_kept_once_through_a_restore(tmp_path, unordered):
    page = load("def bury")
    with closing(page["books"]) as books:
        for nodes in around_a_restore(tmp_path, lambda item: {"dish": item}):
            run(nodes, page["cook"], attempts=1, dead_letter=page["bury"], unordered=unordered)
        buried = sorted(value for (value,) in books.execute("SELECT value FROM dead"))
    assert buried == sorted(repr({"dish": item}) for item in ITEMS)


@both_kinds
def test_each_order_has_one_receipt_whose_key_no_lost_order_had(tmp_path, unordered):
    totals = {}
    for nodes in around_a_restore(tmp_path, lambda item: {"prices": [ITEMS.index(item)]}):
        nodes.make_default()
        exec(block_with("handlers.md", "receipts"), page := {})
        run(nodes, page["handle"], fail_fast=True, unordered=unordered)
        orders = list(page["cluster"].stream("orders").read())
        page["handle"](orders[0])
        receipts = [entry.value for entry in page["cluster"].stream("receipts/till").read()]
        assert len(receipts) == len(orders)
        totals |= {receipt["order"]: receipt["total"] for receipt in receipts}
    assert sorted(totals.values()) == list(range(len(ITEMS)))


class Endpoint(BaseHTTPRequestHandler):
    """Records each request, and asks for a pause of a second after the first."""

    def do_POST(self):
        item = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.calls.append((self.headers["Idempotency-Key"], item, time.monotonic()))
        self.send_response(429 if len(self.server.calls) == 1 else 204)
        self.send_header("Retry-After", "1")
        self.end_headers()


@pytest.mark.server
@pytest.mark.processes
def test_a_webhook_keeps_its_key_through_retries_and_a_restore(tmp_path, redis_server, monkeypatch):
    (tmp_path / "hooks.py").write_text(block_with("handlers.md", "class Webhooks"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with HTTPServer(("127.0.0.1", 0), Endpoint) as server, ExitStack() as held:
        server.calls = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        held.callback(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}"
        for nodes in around_a_restore(tmp_path, lambda item: {"url": url, "body": item}, redis_server.url):
            where = ["--redis", redis_server.url, "--cluster", nodes.name, "--timeout", "60"]
            options = ["--handler", "hooks:Webhooks", "--concurrency", "4", "--no-follow"]
            worker = Command(["consumer", "run", "hooks", *where, *options], held, is_fork=False)
            assert worker.await_end() == 0, worker.log.read_text()
    keys, items, seconds = zip(*server.calls, strict=True)
    assert items == ("tea", "tea", "cake", "pie", "tea", "soup", "bread", "jam")
    assert len(set(keys)) == len(set(zip(keys, items, strict=True))) == len(ITEMS)
    assert seconds[1] - seconds[0] >= 1


def test_the_restart_recipe_signals_once_and_not_within_ten_minutes():
    """A second signal would end the running calls."""
    exec(block_with("handlers.md", "itertools"), page := {"print": lambda _: None})
    signals, entry = [], make_entry("tea")
    page["os"] = SimpleNamespace(getpid=os.getpid, kill=lambda _, number: signals.append(number))
    for _ in range(3000):
        page["handle"](entry)
    assert signals == []
    page["time"] = SimpleNamespace(monotonic=lambda: time.monotonic() + 600)
    for _ in range(3000):
        page["handle"](entry)
    assert signals == [signal.SIGTERM]


def test_systemd_restarts_a_worker_that_has_stopped_itself():
    unit = read("docs/deploy/redpaxos@.service") + read("docs/deploy/worker.conf")
    settings = dict(re.findall(r"(?m)^(\w+)=(.*)", unit))
    assert settings["Restart"] == "always"
    assert "0" not in settings["RestartPreventExitStatus"].split()
    assert int(settings["RestartSec"]) > 2  # By default, systemd allows five starts in ten seconds.
