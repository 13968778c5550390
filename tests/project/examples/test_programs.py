"""Run the programs in examples/ as their readers do."""

import json
import re
import runpy
import shutil
import subprocess
import sys
from contextlib import ExitStack
from functools import partial

import pytest
import redis

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.testing import LocalCluster
from redpaxos.testing.contract import TransportContract
from tests.gateway.gateways import ThreadGateway
from tests.helpers.inbox import wait_until
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES, run, running
from tests.project.manual.pages import blocks

PROGRAMS = sorted(path for path in EXAMPLES.iterdir() if path.suffix in (".py", ".js", ".sh"))
NODE = """
import sys, redpaxos
from zeromq_transport import ZeroMQTransport
name, directory, *broker = sys.argv[1:]
transport = lambda: ZeroMQTransport(*broker)
redpaxos.serve(name, transport=transport, cluster="demo", members="n1,n2,n3", data_dir=directory).wait()
"""


def test_every_program_is_listed():
    listed = re.findall(r"^\| \[(\S+)\]", (EXAMPLES / "README.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert sorted(listed) == [path.name for path in PROGRAMS]


@pytest.mark.slow
def test_the_tests_with_fakeredis_pass(tmp_path):
    """It starts pytest, and four clusters."""
    done = run(
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "no:cacheprovider",
        shutil.copy(EXAMPLES / "test_with_fakeredis.py", tmp_path),
    )
    assert done.returncode == 0, done.stdout
    assert "4 passed" in done.stdout


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("redis-cli")
@pytest.mark.slow
def test_the_learner_of_five_processes_learns_the_proposal_once(redis_server):
    """It starts five actors."""
    done = run("sh", "five_processes.sh", redis_server.url)
    assert done.returncode == 0, done.stderr
    assert done.stdout.partition("l1 has learned:")[2].count("Hello, Paxos!") == 1


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("node-redis")
def test_javascript_retries_until_the_nodes_respond_and_appends_once(redis_server):
    with LocalCluster(redis_server.url) as nodes:
        command = ("node", "propose.js", nodes.name, "order-42")
        for node in nodes.members:
            nodes.cut_off(node)
        received, listener = [], nodes.open_transport()
        listener.subscribe(f"redpaxos:{nodes.name}:propose", lambda _, payload: received.append(payload))
        with running(*command, '{"pizzas": 2}', redis_server.url) as first:
            wait_until(lambda: received, "the first proposal is lost", 120)
            listener.close()
            for node in nodes.members:
                nodes.reconnect(node)
            assert json.loads(first.stdout.read())["value"] == {"pizzas": 2}
            assert first.wait() == 0
        again = json.loads(run(*command, '{"pizzas":2}', redis_server.url).stdout)
        assert (again["revision"], again["value"], again["repeated"]) == (1, {"pizzas": 2}, True)
        other = run(*command, '{"pizzas": 3}', redis_server.url)
        assert (other.returncode, other.stdout) == (1, "")
        assert "the id was already chosen at revision 1, whose value is different" in other.stderr
        assert [entry.value for entry in nodes.connect().log()] == [{"pizzas": 2}]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("redis-semaphore")
def test_javascript_takes_a_lock_at_the_gateway_and_its_late_write_is_refused(redis_server):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with LocalCluster(transport="memory") as nodes, ThreadGateway(nodes.connect) as gateway:
        command = ("node", "fenced_write.js", f"redis://127.0.0.1:{gateway.number}", redis_server.url)
        start = partial(subprocess.Popen, command, cwd=EXAMPLES, env=ENVIRONMENT, text=True, **pipes)
        with start() as former:
            former_token = int(former.stdout.readline().split()[-1])
            assert gateway.redis().delete("mutex:report") == 1  # As if it expired during a pause.
            with start() as successor:
                output, errors = successor.communicate("new\n")
            assert successor.returncode == 0, errors
            assert int(output.splitlines()[0].split()[-1]) > former_token
            assert gateway.redis().exists("mutex:report") == 0
            _, errors = former.communicate("old\n")
        assert former.returncode == 1
        assert "a later holder has written" in errors
    with redis.Redis.from_url(redis_server.url) as storage:
        assert storage.hget("report", "text") == b"new"


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("redis-semaphore")
def test_the_javascript_of_the_gateways_page_prints_a_token():
    (block,) = [block for block in blocks("docs/gateway.md") if block.language == "js"]
    with LocalCluster(transport="memory") as nodes, ThreadGateway(nodes.connect) as gateway:
        body = block.text.replace(":6380", f":{gateway.number}")
        done = run("node", "--eval", f"(async () => {{ {body} gateway.disconnect(); }})()")
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) > 0


@pytest.fixture(scope="module")
def broker():
    with running(sys.executable, "zeromq_transport.py", "tcp://127.0.0.1:*", "tcp://127.0.0.1:*") as process:
        yield process.stdout.readline().split()


@pytest.fixture
def open_transport(broker):
    return partial(runpy.run_path(str(EXAMPLES / "zeromq_transport.py"))["ZeroMQTransport"], *broker)


class TestZeroMQ(TransportContract):
    pass


@pytest.mark.slow
@pytest.mark.processes
def test_a_cluster_on_zeromq_survives_the_death_of_its_leader(broker, open_transport, tmp_path):
    """It starts three nodes."""
    with ExitStack() as held:
        nodes = {
            name: held.enter_context(running(sys.executable, "-c", NODE, name, tmp_path / name, *broker))
            for name in ("n1", "n2", "n3")
        }
        cluster = held.enter_context(redpaxos.connect(transport=open_transport, cluster="demo", timeout=120))
        cluster.kv.put("colour", "blue")
        while not (
            (health := Health(cluster.reports())).leader
            and sum(bool(report.admitted) for report in health.reports) == 3
        ):
            assert all(node.poll() is None for node in nodes.values())
        nodes[health.leader].kill()
        nodes[health.leader].wait()
        cluster.kv.put("size", "large")
        assert cluster.kv.get("colour").value == b"blue"
