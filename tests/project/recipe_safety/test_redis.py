"""Recipes that use a Redis client, with two copies that pause at each command. Each test runs many schedules."""

import json
import os
import re
import subprocess
from contextlib import suppress

import pytest
import redis

from redpaxos.testing import LocalCluster
from tests.gateway.gateways import ThreadGateway
from tests.helpers.needs import NODE_PATH
from tests.project.manual.pages import read
from tests.project.recipe_safety.schedules import every_schedule
from tests.project.recipe_safety.sources import block_with, execute

pytestmark = [pytest.mark.slow, pytest.mark.server]
# It blocks the event loop, so a paused copy renews no lock.
PAUSE = "const pause = () => { fs.writeSync(1, 'paused\\n'); fs.readSync(%d, Buffer.alloc(1)); };\n"


@pytest.fixture(scope="module")
def gateway():
    with LocalCluster("memory") as nodes, ThreadGateway(nodes.connect) as gateway:
        yield gateway


def run_node(copy, source, before, *arguments, line=""):
    """Run JavaScript with a pause before each line that matches `before`, and yield the lines that it prints."""
    source = re.sub(rf"^(?=.*({before}))", "pause();", source, flags=re.MULTILINE)
    reading, writing = os.pipe()
    command = ["node", "--eval", PAUSE % reading + source, "recipe.js", *arguments]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "pass_fds": [reading]}
    with (
        subprocess.Popen(command, env=os.environ | {"NODE_PATH": NODE_PATH}, text=True, **pipes) as process,
        open(reading, "rb"),
        open(writing, "wb", buffering=0) as resume,
    ):
        with process.stdin:
            print(line, file=process.stdin)
        for printed in process.stdout:
            if printed == "paused\n":
                copy.pause()
                resume.write(b".")
            else:
                yield printed.strip()


@pytest.mark.needs("redis-semaphore")
def test_the_fenced_write_keeps_the_text_of_the_latest_holder(gateway, redis_server):
    arguments = (r"await (gateway\.|storage\.|mutex\.release)", f"redis://127.0.0.1:{gateway.number}", redis_server.url)
    locks = gateway.redis()
    holders = []

    def write(copy):
        for line in run_node(copy, read("examples/fenced_write.js"), *arguments, line=id(copy)):
            copy.output.append(line)
            if line.startswith("holding"):
                holders.append(str(id(copy)))

    endings = set()
    with redis.Redis.from_url(redis_server.url, decode_responses=True) as storage:
        storage.delete("report")
        for _, copies in every_schedule(write, expire=lambda _: locks.delete("mutex:report")):
            assert storage.hget("report", "text") == (holders[-1] if holders else None)
            endings |= {copy.output[-1].rpartition(": ")[2] for copy in copies}
            holders.clear()
            storage.delete("report")
    assert endings == {"written", "a later holder has written", "the lock was lost before the work began"}


def fence_in_python(copy, gateway):
    source = block_with("gateway.md", 'execute_command("FENCE"').replace(":6380", f":{gateway.number}")
    source = source.replace("    token =", "    pause(); token =") + "    print(token); pause()"
    with suppress(RuntimeError, redis.exceptions.LockNotOwnedError):
        execute(source, copy)


def fence_in_javascript(copy, gateway):
    body = block_with("gateway.md", 'gateway.call("FENCE"').replace(":6380", f":{gateway.number}")
    source = f"(async () => {{\n{body}\n}})().finally(() => process.exit())"
    copy.output = [int(line) for line in run_node(copy, source, r"await (gateway\.|mutex\.release)")]


@pytest.mark.parametrize(
    "fence", [fence_in_python, pytest.param(fence_in_javascript, marks=pytest.mark.needs("redis-semaphore"))]
)
def test_a_former_holder_gets_a_lower_token_or_none(gateway, fence):
    locks = gateway.redis()
    seen = set()
    for _, (first, second) in every_schedule(
        lambda copy: fence(copy, gateway), expire=lambda _: locks.delete("report", "mutex:report")
    ):
        tokens = first.output + second.output
        assert tokens == sorted(set(tokens))
        seen.add(len(tokens))
    assert seen == {0, 1, 2}


@pytest.mark.needs("node-redis")
def test_two_copies_of_a_proposal_append_one_entry(redis_server):
    with LocalCluster(redis_server.url) as nodes:
        expected = [0]

        def propose(copy):
            arguments = (nodes.name, f"order-{expected[-1]}", str(expected[-1]), redis_server.url)
            source = read("examples/propose.js").replace("require.main === module", "true")
            copy.output = list(run_node(copy, source, r"await (listener|publisher)", *arguments))

        cluster = nodes.connect()
        for _, copies in every_schedule(propose):
            assert [json.loads(copy.output[0])["revision"] for copy in copies] == [len(expected)] * 2
            assert [entry.value for entry in cluster.log()] == expected
            expected.append(len(expected))
