"""The Node.js publisher and consumer deliver every value once, in the log's order."""

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.testing import LocalCluster
from tests.examples.test_programs import ENVIRONMENT, EXAMPLES, run, running
from tests.servers import freeze
from tests.transport.inbox import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.needs("node-redis")]

NODE = """
import sys, redpaxos
name, directory, url = sys.argv[1:]
redpaxos.serve(name, redis=url, cluster="demo", members="n1,n2,n3", data_dir=directory).wait()
"""


def read_entries(consumer, count):
    return [json.loads(consumer.stdout.readline()) for _ in range(count)]


def publish(cluster, url, lines):
    command = ("node", "publisher.js", cluster, "batch", url)
    return subprocess.run(
        command, input=lines, cwd=EXAMPLES, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )


@pytest.mark.processes
def test_every_value_arrives_once_through_a_killed_leader_and_a_restarted_redis(redis_server, tmp_path):
    """It starts three nodes, and waits for an election and for reconnects."""
    url = redis_server.url
    with ExitStack() as held:
        nodes = {
            name: held.enter_context(running(sys.executable, "-c", NODE, name, tmp_path / name, url))
            for name in ("n1", "n2", "n3")
        }
        cluster = held.enter_context(redpaxos.connect(url, cluster="demo", timeout=120))
        cluster.kv.put("ready", "yes")
        wait_until(
            lambda: sum(bool(report.admitted) for report in Health(cluster.reports()).reports) == 3, "all vote", 120
        )
        consumer = held.enter_context(running("node", "consumer.js", "demo", "1", url))
        receipts = held.enter_context((tmp_path / "receipts").open("w+"))
        command = ("node", "publisher.js", "demo", "batch", url)
        publisher = held.enter_context(
            subprocess.Popen(command, cwd=EXAMPLES, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=receipts, text=True)
        )
        held.callback(publisher.kill)

        def feed(first, last):
            print(*range(first, last + 1), sep="\n", file=publisher.stdin, flush=True)

        # Each victim is frozen before more values follow, so some are unanswered at its death on any machine.
        feed(1, 2000)
        seen = read_entries(consumer, 500)
        leader = nodes[seen[-1]["ballot"][1]]
        freeze(leader.pid)
        feed(2001, 4000)
        leader.kill()
        seen += read_entries(consumer, 2000)
        redis_server.freeze()
        feed(4001, 6000)
        redis_server.kill()
        redis_server.start()
        publisher.stdin.close()
        seen += read_entries(consumer, 3500)
        assert publisher.wait() == 0

        log = [(entry.revision, entry.id, entry.value) for entry in cluster.log()]
        assert [(entry["revision"], entry["id"], entry["value"]) for entry in seen] == log
        assert sorted(entry["value"] for entry in seen) == list(range(1, 6001))
        receipts.seek(0)
        assert sorted(receipts) == sorted(f"{entry['id']} {entry['revision']}\n" for entry in seen)
        with running("node", "consumer.js", "demo", "1235", url) as resumed:
            assert read_entries(resumed, 6000 - 1234) == seen[1234:]


def test_a_second_run_adds_nothing_and_final_refusals_end_the_programs(redis_server):
    """It starts Node.js four times."""
    with LocalCluster(redis_server.url) as nodes:
        first, second = (publish(nodes.name, redis_server.url, "1\n2\n3\n") for _ in range(2))
        assert (first.returncode, second.returncode) == (0, 0)
        assert sorted(first.stdout.splitlines()) == sorted(second.stdout.splitlines())
        too_deep = publish(nodes.name, redis_server.url, "[" * 101 + "]" * 101)
        assert too_deep.returncode == 1
        assert "nested more than 100 deep" in too_deep.stderr
        cluster = nodes.connect()
        assert cluster.end_revision() == 4
        cluster.trim(before=3)
        late = run("node", "consumer.js", nodes.name, "1", redis_server.url)
        assert (late.returncode, late.stdout) == (1, "")
        assert "the log begins at revision 3" in late.stderr
