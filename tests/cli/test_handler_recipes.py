"""The recipes of docs/handlers.md, each as the handler of a real worker."""

import json
import signal
from pathlib import Path

import pytest

from tests.helpers.cluster import eventually
from tests.project.recipe_safety.databases import postgresql_server
from tests.project.recipe_safety.sources import block_with

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

SETTINGS = """
INSTALLED_APPS = ["sales"]
LOGGING = {{"version": 1}}
DATABASES = {{
    "default": {{
        "ENGINE": "django.db.backends.postgresql",
        "HOST": {host!r},
        "NAME": "postgres",
        "USER": "postgres",
        "CONN_MAX_AGE": {age},
    }}
}}
"""
MODELS = """
from django.db import models

class Order(models.Model):
    id = models.BigAutoField(primary_key=True)
    revision = models.BigIntegerField(unique=True)
    item = models.TextField()
"""
# Sentry's events go to standard output, and not to a server.
SENTRY = """
import functools, json, sentry_sdk

class Printer(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if (event := envelope.get_event()) and "exception" in event:
            print(json.dumps([event["exception"]["values"][-1]["type"], event.get("tags")]))

sentry_sdk.init = functools.partial(sentry_sdk.init, "http://key@127.0.0.1/1", transport=Printer)
"""


def run(shop, text, *options, head=""):
    Path("recipe.py").write_text(head + block_with("handlers.md", text))
    return shop.run("recipe:handle", *options, is_fork=False)


@pytest.mark.needs("PostgreSQL")
@pytest.mark.parametrize("age", [0, None])
def test_django_handles_every_order_after_its_connections_were_ended(shop, age):
    import psycopg

    with postgresql_server() as host, psycopg.connect(host=host, user="postgres", autocommit=True) as admin:
        admin.execute("CREATE TABLE sales_order (id BIGSERIAL PRIMARY KEY, revision BIGINT UNIQUE, item TEXT)")
        for path, text in {
            "mysite/settings.py": SETTINGS.format(host=host, age=age),
            "sales/models.py": MODELS,
        }.items():
            Path(path).parent.mkdir()
            Path(path).write_text(text)
        worker = run(shop, "django.setup()", "--concurrency", "4", "--attempts", "5")
        others = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
        for count in (40, 80, 120):
            shop.order(*[{"item": "tea"}] * 40)
            eventually(lambda: admin.execute("SELECT count(*) FROM sales_order").fetchone() == (count,))  # noqa: B023
            assert admin.execute(f"SELECT pg_terminate_backend(pid, 10000) {others}").fetchall()
        assert (worker.end(signal.SIGTERM), shop.status().parked, shop.status().lag) == (0, [], 0)
    assert ("attempt 1 failed" in worker.log.read_text()) == (age is None)


def test_each_call_has_a_context_of_flask(shop):
    shop.order("tea")
    worker = run(shop, "app_context()", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["shop tea"])


def test_sentry_gets_a_failure_that_still_parks_its_stream(shop):
    (bad,), _ = shop.order({}, {"item": "tea"})
    worker = run(shop, "sentry_sdk", "--attempts", "1", "--no-follow", head=SENTRY)
    assert worker.await_end() == 3
    assert worker.lines()[1:] == [json.dumps(["KeyError", {"stream": bad.stream}]), "tea"]


def test_a_worker_that_restarts_itself_repeats_nothing(shop):
    stream = shop.client.stream(shop.name)
    stream.append(*range(1000))
    first = run(shop, "itertools")
    assert first.await_end() == 0
    stream.append(1000)
    second = run(shop, "itertools", "--no-follow")
    assert second.await_end() == 0
    assert first.lines()[1:] + second.lines()[1:] == list(map(str, range(1001)))


def test_a_repeated_call_appends_its_result_once(shop):
    ((order,),) = shop.order({"prices": [2, 3]})
    for _ in range(2):
        assert run(shop, "receipts", "--no-follow").await_end() == 0
        shop.client.consumer(shop.name).seek(order.revision)
    assert [each.value for each in shop.client.stream("receipts").read()] == [{"order": order.revision, "total": 5}]
