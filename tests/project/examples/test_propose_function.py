"""The function of examples/propose.js reports only true outcomes, and each call ends by its deadline."""

import json
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from redpaxos.testing import LocalCluster
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES, run, running
from tests.project.recipe_safety.sources import block_with

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.needs("node-redis")]

# Every fourth order has a rival with the same id, and every fifth one a condition. It prints each call's outcome.
SERVER = """
const { connect, UnknownOutcome } = require("./propose.js");
const cluster = connect(...process.argv.slice(1));
async function place(id, value, fields) {
  for (let isRetry = false; ; isRetry = true) {
    const [began, json] = [performance.now(), JSON.stringify(value, null, isRetry ? 1 : 0)];
    const outcome = await cluster.propose(id, json, { ...fields, milliseconds: 700 }).then(
      (entry) => entry.revision, (error) => (error instanceof UnknownOutcome ? "unknown" : "refused"));
    console.log(JSON.stringify({ id, value, outcome, milliseconds: performance.now() - began }));
    if (outcome !== "unknown") return;
  }
}
(async () => {
  const calls = [];
  for (let number = 0; number < 800; number++) {
    const fields = number % 5 ? { stream: "orders" } : { stream: `seat-${number % 50}`, if_version: 0 };
    calls.push(place(`order-${number}`, { number }, fields));
    if (number % 4 === 0) calls.push(place(`order-${number}`, { rival: number }, { stream: "orders" }));
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  await Promise.all(calls);
  cluster.close();
})();
"""


@pytest.mark.processes
def test_a_thousand_outcomes_are_true_through_a_killed_leader_and_a_restarted_redis(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path) as nodes, nodes.client() as client:
        nodes.start()
        with running("node", "--eval", SERVER, nodes.name, server.url) as program:
            calls = []

            def read_until(is_reached):
                while not is_reached():
                    calls.append(json.loads(program.stdout.readline()))

            read_until(lambda: len(calls) == 150)
            nodes.kill(nodes.leader(client))
            read_until(lambda: sum(call["outcome"] != "unknown" for call in calls) == 450)
            server.freeze()
            read_until(lambda: [call["outcome"] for call in calls[-20:]] == ["unknown"] * 20)
            server.kill()
            server.start()
            calls += map(json.loads, program.stdout)
            assert program.wait() == 0
        revisions = {(entry.id, json.dumps(entry.value)): entry.revision for entry in client.log(timeout=60)}
    final = [call for call in calls if call["outcome"] != "unknown"]
    truths = [revisions.get((call["id"], json.dumps(call["value"])), "refused") for call in final]
    assert [call["outcome"] for call in final] == truths
    assert (len(final), len(revisions)) == (1000, 1000 - Counter(truths)["refused"])
    assert max(call["milliseconds"] for call in calls) < 5000


def test_the_function_of_the_page_appends_an_order(redis_server):
    with LocalCluster(redis_server.url) as nodes:
        source = block_with("json-channels.md", "async function place")
        source = source.replace('"demo", "redis://localhost:6379"', f'"{nodes.name}", "{redis_server.url}"')
        source += """(async () => {
          for (const order of [{ a: 1, b: 2 }, { b: 2, a: 1 }, { a: 2 }]) {
            let status;
            while ((status = await place("order-1", order)) === 503);
            console.log(status);
          }
          console.log(await place(undefined, 1), await place("order-2", undefined));
          cluster.close();
        })();"""
        assert run("node", "--eval", source).stdout.split() == ["201", "201", "422", "422", "422"]
        assert [(entry.stream, entry.value) for entry in nodes.connect().log()] == [("orders", {"a": 1, "b": 2})]


def test_a_server_keeps_no_subscription_for_each_finished_call(redis_server):
    with LocalCluster(redis_server.url) as nodes:
        source = """const cluster = require("./propose.js").connect(...process.argv.slice(1));
        (async () => {
          for (let id = 1; id <= 20; id++) await cluster.propose(`${id}`, "1", { milliseconds: 60000 });
          console.log("done");
        })();"""
        with running("node", "--eval", source, nodes.name, redis_server.url) as program:
            assert program.stdout.readline() == "done\n"
            eventually(lambda: len(redis_server.cli("PUBSUB", "CHANNELS", f"redpaxos:{nodes.name}:reply:*")) == 1)


def test_both_commands_end_with_an_unknown_outcome_if_redis_is_frozen_or_stopped():
    def exit_code(command):
        source = (
            (EXAMPLES / command[0]).read_text().replace("30_000", "1000").replace("require.main === module", "true")
        )
        options = {"cwd": EXAMPLES, "env": ENVIRONMENT, "input": b"1\n", "capture_output": True, "timeout": 60}
        return subprocess.run(["node", "--eval", source, *command], check=False, **options).returncode

    with RedisServer() as server, ThreadPoolExecutor() as pool:
        commands = [("propose.js", "demo", "order-1", "1", server.url), ("publisher.js", "demo", "batch", server.url)]
        for fault in (server.freeze, server.kill):
            fault()
            assert list(pool.map(exit_code, commands)) == [2, 2]


def test_the_publisher_waits_for_a_redis_that_starts_later():
    with RedisServer() as server, LocalCluster(server.url) as nodes, ThreadPoolExecutor() as pool:
        server.kill()
        command = f"echo 1 | node publisher.js {nodes.name} batch {server.url}"
        publishing = pool.submit(run, "sh", "-c", command)
        with pytest.raises(TimeoutError):
            publishing.result(2)
        server.start()
        assert publishing.result().stdout == "batch-1 1\n"
