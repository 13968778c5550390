"""A process imports only what its role uses, and nothing once it is up.

By then the package may be upgraded in place, or the process may have no file descriptor left.
"""

import json
import re
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from redpaxos.errors import ConflictError
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, LAYOUTS, Cluster, eventually
from tests.helpers.command_line import Command
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]

# Python's own report, -X importtime, omits what import_module() loads. This one has every search, also a failed one.
RECORDER = """
import os, sys

class Recorder:
    record = os.open(os.path.join(os.path.dirname(__file__), f"imports-{os.getpid()}"), os.O_WRONLY | os.O_CREAT)

    def find_spec(self, name, path, target=None, write=os.write):
        write(self.record, f"{name}\\n".encode())

sys.meta_path.insert(0, Recorder())
"""
UNUSED = re.compile(
    r"redpaxos\.(consumers\.(?!advice)|locks|recipes|machine$|tracing|classes\.(?!missing|wrapping))"
    r"|asyncio|opentelemetry|psutil|prometheus_client|redis\.(asyncio|client|cluster)"
)
PATHS = ("/", "/page.js", "/overview", "/metrics", "/live", "/ready", "/absent")


@pytest.fixture
def imports_of(tmp_path, monkeypatch, request):
    """Return a function that lists the imports of a process so far, given its id."""
    (tmp_path / "sitecustomize.py").write_text(RECORDER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    monkeypatch.chdir(request.config.rootpath)
    return lambda pid: (tmp_path / f"imports-{pid}").read_text().split()


def await_up(cluster, name):
    eventually(lambda: "is up" in cluster.log(name).read_text())


def visit(log):
    """Request every path from the HTTP port that a process has logged, and send one invalid request."""
    address = re.search(r"http://(127.0.0.1:\d+)", log.read_text())[1]
    for method, path in [*(("GET", path) for path in PATHS), ("POST", "/")]:
        with closing(HTTPConnection(address, timeout=DEADLINE_SECONDS)) as connection:
            connection.request(method, path)
            connection.getresponse().read()


@pytest.mark.parametrize("role", ["acceptor", "proposer", "learner"])
def test_a_stock_actor_imports_no_add_on_and_no_unused_library(redis_server, tmp_path, imports_of, role):
    with Cluster(redis_server, tmp_path, ["acceptor"], tmp_path.name, layout=ACTORS, forks=False) as cluster:
        cluster.start(role, roles=role)
        await_up(cluster, role)
        imported = imports_of(cluster.pid(role))
    assert {"redpaxos.node.node", "redis.connection"} <= set(imported)
    assert list(filter(UNUSED.match, imported)) == []


def test_a_machine_of_a_user_gets_all_of_redis_py_with_opentelemetry(redis_server, tmp_path, imports_of):
    (tmp_path / "tally.py").write_text("class Tally:\n    count: int = 0\n    def add(self) -> None: self.count += 1")
    with Cluster(redis_server, tmp_path, ["n1"], tmp_path.name, forks=False) as cluster:
        cluster.start("n1", options=["--machines", "tally=tally:Tally"])
        await_up(cluster, "n1")
        assert {"redis.client", "redis.asyncio", "opentelemetry"} <= set(imports_of(cluster.pid("n1")))


def test_the_first_call_that_needs_an_add_on_imports_it(redis_server):
    program = """
import sys, redpaxos
with redpaxos.connect(sys.argv[1], cluster="absent") as client:
    print("redpaxos.locks" in sys.modules)
    client.lock("door")
    print("redpaxos.locks" in sys.modules)
"""
    printed = subprocess.check_output([sys.executable, "-c", program, redis_server.url], text=True)
    assert printed.split() == ["False", "True"]


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
def test_nodes_actors_and_workers_import_nothing_once_they_are_up(tmp_path, imports_of, layout):
    http = ["--http", "127.0.0.1:0"]
    with (
        RedisServer() as server,
        Cluster(server, tmp_path, layout=layout, forks=False, url=server.url) as cluster,
        cluster.client() as client,
        ExitStack() as held,
    ):
        cluster.configure(retention_entries=1, snapshot_bytes=1000, kept_log_bytes=1000)
        # The port's own imports could hide a late one, so some processes have none.
        with_port = [name for name in cluster.roles if name in ("n1", "p1", "l1")]
        pids = {}
        at_start = {}
        for name in cluster.roles:
            cluster.start(name, options=http if name in with_port else [])
        for name in cluster.roles:
            await_up(cluster, name)
            pids[name] = cluster.pid(name)
            at_start[name] = len(imports_of(pids[name]))
        cluster.settle(client)
        options = ["--cluster", cluster.name, "--redis", cluster.url, "--attempts", "2", "--concurrency", "2"]
        handler = ["--handler", "tests.cli.own_handlers:Kitchen"]
        workers = {
            name: Command(["consumer", "run", name, *handler, *options, *port], held, is_fork=False)
            for name, port in {"kitchen": http, "bar": []}.items()
        }
        for name, worker in workers.items():
            worker.out.await_text("is up")
            pids[name] = worker.process.pid
            at_start[name] = len(imports_of(pids[name]))
        logs = [workers["kitchen"].log, *map(cluster.log, with_port)]

        for number in range(50):
            client.propose("cake", id=f"order-{number}", stream="order/2")
        client.propose("cake", delay=0.01)
        with client.lock("door"):
            client.kv.put("key", "value")
        with pytest.raises(ConflictError):
            client.stream("order/2").append("cake", if_version=1)
        for proposal in (json.dumps({"value": "cake", "reply": "web"}), json.dumps({"valeu": 1}), b"\xff{"):
            server.cli("PUBLISH", f"redpaxos:{cluster.name}:propose", proposal)
        eventually(lambda: client.first_revision() > 50)
        client.propose("bad", stream="order/3")
        client.propose("typo", stream="order/5")
        eventually(lambda: all(len(client.consumer(name).status().parked) == 2 for name in workers))
        client.status()
        for log in logs:
            visit(log)

        server.kill()
        for log in [*(worker.log for worker in workers.values()), *map(cluster.log, cluster.roles)]:
            eventually(lambda log=log: "; retrying" in log.read_text())
        for log in logs:
            visit(log)
        server.start()
        cluster.settle(client)

        workers["kitchen"].process.terminate()
        assert workers["kitchen"].await_end() == 0
        client.propose("exit", stream="order/4")
        assert workers["bar"].await_end() == 1
        failing = cluster.leader(client)
        cluster.fail_disk(failing)
        cluster.settle(client)
        assert cluster.exit_code(failing) == 1
        for name in cluster.roles.keys() - {failing}:
            assert cluster.terminate(name) == 0

    assert all(at_start.values())
    assert {name: late for name, pid in pids.items() if (late := imports_of(pid)[at_start[name] :])} == {}
