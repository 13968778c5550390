"""Recipes of docs/handlers.md, each as the handler of a real worker. tests/project/recipe_safety/ has the others."""

import json
from pathlib import Path

import pytest

from tests.project.recipe_safety.sources import block_with

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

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
    Path("soon.py").write_text(block_with("handlers.md", "itertools").replace(" + 600", ""))
    first = shop.run("soon:handle", is_fork=False)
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
    assert [each.value for each in shop.client.stream("receipts").read()] == [{"order": order.key, "total": 5}]
