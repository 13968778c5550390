"""Recipes of docs/handlers.md, each as the handler of a real worker. tests/project/recipe_safety/ has the others."""

import json
import os
import signal
from pathlib import Path

import pytest

from tests.helpers.cluster import eventually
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


def test_a_repeated_call_keeps_the_first_result(shop):
    ((order,),) = shop.order({"prices": [2, 3]})
    for head in ("", "def sum(prices):\n    return 'another result'\n"):
        assert run(shop, "receipts", "--no-follow", head=head).await_end() == 0
        shop.client.consumer(shop.name).seek(order.revision)
    receipt = {"order": order.key, "total": 5}
    assert [each.value for each in shop.client.stream("receipts/till").read()] == [receipt]
    exec(block_with("handlers.md", "receipts").replace("redpaxos.connect()", "client"), page := {"client": shop.client})
    assert page["wait_for_receipt"](order) == receipt


def test_a_second_prefix_is_refused_and_a_new_consumer_may_begin_at_the_end(shop):
    shop.order("old")
    worker = run(shop, "count_from", "--prefix", "mails/", "--prefix", "texts/")
    assert (worker.await_end(), "one prefix" in worker.last_line) == (2, True)
    worker = run(shop, "count_from", "--from", "end", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, [])


def test_a_retry_reaches_neither_sentry_nor_the_count_of_failures(shop):
    shop.order("busy")
    tail = "\n\n@reported\ndef handle(entry):\n    raise redpaxos.Retry(after=60)\n"
    Path("recipe.py").write_text(SENTRY + block_with("handlers.md", "sentry_sdk") + tail)
    worker = shop.run("recipe:handle", is_fork=False)
    eventually(lambda: {"retries_total": 1, "failures_total": 0}.items() <= worker.metrics().items())
    assert (worker.end(signal.SIGTERM), worker.lines()[1:]) == (0, [])


def with_pool(line):
    """Return the recipe for a pool, whose children first run this line."""
    recipe = block_with("handlers.md", "ProcessPoolExecutor").replace(
        "print(entry.value)", f"{line}\n    print(entry.value)"
    )
    Path("recipe.py").write_text(f"import os, time\n{recipe}")


def test_a_job_that_kills_its_child_ends_the_worker_and_only_that_job_is_parked(shop):
    with_pool("entry.value == 'huge' and os.kill(os.getpid(), 9)")
    _, (huge,), *_ = shop.order("a", "huge", "b", "c")
    codes = []
    while codes[-1:] in ([], [1]):
        codes.append(shop.run("recipe:handle", "--concurrency", "2", "--no-follow", is_fork=False).await_end())
    assert codes == [1, 1, 1, 1, 3]
    assert ([each.revision for each in shop.status().parked], shop.status().lag) == ([huge.revision], 0)


def test_a_forced_exit_ends_the_children_of_a_pool(shop):
    with_pool("open(f'child-{os.getpid()}', 'w').close(), time.sleep(60)")
    shop.order("slow")
    worker = shop.run("recipe:handle", "--stop-timeout", "0.5", is_fork=False)
    eventually(lambda: any(Path().glob("child-*")))
    (child,) = Path().glob("child-*")
    worker.end(signal.SIGTERM)

    def has_ended():
        try:
            os.kill(int(child.name.removeprefix("child-")), 0)
        except ProcessLookupError:
            return True
        return False

    eventually(has_ended, 30)
