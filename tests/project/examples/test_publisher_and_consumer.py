"""The Node.js publisher and consumer deliver every value once, in the log's order."""

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.testing import LocalCluster
from tests.helpers.inbox import wait_until
from tests.helpers.servers import freeze
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES, NODE, run, running

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.needs("node-redis")]


def read_entries(consumer, count):
    return [json.loads(consumer.stdout.readline()) for _ in range(count)]


def publish(cluster, url, lines, batch="batch", encoding="utf-8"):
    command = ("node", "publisher.js", cluster, batch, url)
    return subprocess.run(
        command, input=lines, cwd=EXAMPLES, env=ENVIRONMENT, capture_output=True, encoding=encoding, check=False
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
        assert [entry["value"] for entry in seen] == list(range(1, 6001))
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
        too_deep = publish(nodes.name, redis_server.url, "[" * 101 + "]" * 101, "deep")
        assert too_deep.returncode == 1
        assert "nested more than 100 deep" in too_deep.stderr
        cluster = nodes.connect()
        assert cluster.end_revision() == 4
        cluster.trim(before=3)
        late = run("node", "consumer.js", nodes.name, "1", redis_server.url)
        assert (late.returncode, late.stdout) == (1, "")
        assert "the log begins at revision 3" in late.stderr
        with running("node", "consumer.js", nodes.name, "0", redis_server.url) as oldest:
            assert read_entries(oldest, 1)[0]["revision"] == 3
        cluster.erase([3])
        with running("node", "consumer.js", nodes.name, "3", redis_server.url) as later:
            assert read_entries(later, 1)[0]["erased"]


def test_changed_input_is_refused_before_anything_is_appended_and_longer_input_is_resumed(redis_server):
    """It starts Node.js four times."""
    with LocalCluster(redis_server.url) as nodes:
        url = redis_server.url
        assert publish(nodes.name, url, '\ufeff"ann"\r\n\r\n "cy" \r\n').returncode == 0
        changed = publish(nodes.name, url, '"ann"\n\n"bob"\n"cy"\n')
        refusal = json.loads(changed.stderr.removeprefix("refused: "))
        assert (changed.returncode, refusal["id"]) == (1, "batch-3")
        assert "at revision 2, whose value is different" in refusal["reason"]
        latin = publish(nodes.name, url, '"ann"\n\n"cy"\n"é"\n', encoding="latin-1")
        assert (latin.returncode, latin.stderr[:7]) == (1, "line 4:")
        assert publish(nodes.name, url, '"ann"\n\n"cy"\n"é"\n{"a":1,"ballot":2}\n').returncode == 0
        assert [entry.value for entry in nodes.connect().log()] == ["ann", "cy", "é", {"a": 1, "ballot": 2}]


def test_numbers_keep_every_digit(redis_server):
    """It starts Node.js six times."""
    value = '{"a": 7205759403792793611, "b": [0.10000000000000000001, 1e400], "c": "}\\"{"}'
    with LocalCluster(redis_server.url) as nodes:

        def propose(text):
            return run("node", "propose.js", nodes.name, "payment", text, redis_server.url)

        assert value in propose(value).stdout
        assert [entry.json for entry in nodes.connect().log()] == [value.encode()]
        assert propose(value.replace(": ", ":")).returncode == 0
        for old, new in (("611", "612"), ("001", "002"), ("e400", "e401")):
            assert "whose value is different" in propose(value.replace(old, new)).stderr
        with running("node", "consumer.js", nodes.name, "1", redis_server.url) as consumer:
            line = consumer.stdout.readline()
        assert value in line
        assert json.loads(line)["revision"] == 1


@pytest.mark.processes
def test_a_running_and_a_resumed_consumer_stop_at_a_new_cluster_with_the_same_name(redis_server, tmp_path):
    """It starts two nodes, one after the other."""
    url = redis_server.url
    single = NODE.replace("n1,n2,n3", "n1")

    def start_with(values, directory):
        node = held.enter_context(running(sys.executable, "-c", single, "n1", tmp_path / directory, url))
        with redpaxos.connect(url, cluster="demo", timeout=120) as cluster:
            for value in values:
                cluster.propose(value)
        return node

    with ExitStack() as held:
        old = start_with(["old"], "old")
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        command = ("node", "consumer.js", "demo", "1", url)
        consumer = held.enter_context(subprocess.Popen(command, cwd=EXAMPLES, env=ENVIRONMENT, text=True, **pipes))
        held.callback(consumer.kill)
        assert read_entries(consumer, 1)[0]["value"] == "old"
        position = f"2@{consumer.stderr.readline().split()[-1]}"
        with running("node", "consumer.js", "demo", position.replace("2@", "1@"), url) as same:
            assert read_entries(same, 1)[0]["value"] == "old"
        old.kill()
        old.wait()
        start_with(["new"] * 3, "new")
        assert (consumer.wait(120), consumer.stdout.read()) == (1, "")
        resumed = run("node", "consumer.js", "demo", position, url)
        assert (resumed.returncode, resumed.stdout) == (1, "")
        assert "the cluster was replaced" in resumed.stderr
