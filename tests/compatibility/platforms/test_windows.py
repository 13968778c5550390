"""On a simulated Windows, clients, fixtures and the simulator work, and a durable node refuses in one line."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from redpaxos.testing import LocalCluster
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.needs("Linux")]

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[2] / "examples"
CLIENTS = """
import asyncio, redpaxos, redpaxos.asyncio

with redpaxos.connect() as client, client.lock("job"):
    client.kv.put("colour", "blue")

async def main():
    async with redpaxos.asyncio.connect() as client, client.lock("job"):
        print((await client.kv.get("colour")).value)

asyncio.run(main())
"""
IMPORTS = """
import importlib, pkgutil, redpaxos

for module in pkgutil.walk_packages(redpaxos.__path__, "redpaxos."):
    if not module.name.startswith("redpaxos.celery"):  # Celery itself does not support Windows.
        importlib.import_module(module.name)
"""
IN_MEMORY = """
import sys
from redpaxos.testing import LocalCluster

with LocalCluster(sys.argv[1]) as nodes:
    nodes.stop(nodes.leader())
    print(nodes.connect().propose("blue", timeout=60).revision)
"""
REAL_STORES = """
import itertools
from redpaxos.simulation import draw, run

print(run(plan=next(plan for plan in map(draw, itertools.count()) if plan.has_real_stores)).violation)
"""


@pytest.fixture
def python(tmp_path):
    """Return a function that runs Python on the simulated Windows, checks its exit code and returns its output."""

    def run(*arguments, code=0):
        environment = os.environ | {"PYTHONPATH": str(HERE / "windows"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run(
            [sys.executable, *arguments], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert "sitecustomize" not in done.stderr
        return done.stderr if code else done.stdout

    return run


@pytest.fixture
def cluster(redis_server, monkeypatch):
    with LocalCluster(redis_server.url) as nodes:
        monkeypatch.setenv("REDPAXOS_REDIS", redis_server.url)
        monkeypatch.setenv("REDPAXOS_CLUSTER", nodes.name)
        monkeypatch.setenv("REDPAXOS_TIMEOUT", "60")
        yield nodes


def test_the_simulation_is_in_effect(python):
    assert "ModuleNotFoundError" in python("-c", "import fcntl", code=1)


def test_every_module_can_be_imported(python):
    python("-c", IMPORTS)


@pytest.mark.server
def test_both_clients_take_a_lock(python, cluster):
    assert python("-c", CLIENTS) == "b'blue'\n"


@pytest.mark.server
def test_the_client_commands_work(python, cluster, tmp_path):
    def redpaxos(line, code=0):
        return python("-m", "redpaxos", *shlex.split(line), code=code)

    redpaxos("kv put colour blue")
    assert "n1" in redpaxos("status")
    redpaxos("lock run job -- sh -c 'exit 7'", code=7)
    (tmp_path / "backup").touch()
    redpaxos("backup backup")
    assert (tmp_path / "backup").stat().st_size > 0


@pytest.mark.server
def test_a_login_command_supplies_the_password(python):
    with RedisServer() as server, LocalCluster(server.url) as nodes:
        server.cli("ACL", "SETUSER", "app", "on", ">word", "&*", "+@all")
        address = ("--redis", server.url, "--cluster", nodes.name, "--timeout", "60")
        python("-m", "redpaxos", "kv", "put", "a", "1", *address, "--credentials-command", "printf 'app\nword'")
        assert nodes.connect().kv.get("a").value == b"1"


@pytest.mark.server
def test_nodes_in_memory_fail_over_on_a_real_server(python, redis_server):
    assert python("-c", IN_MEMORY, redis_server.url) == "1\n"


def test_the_textbook_roles_decide(python):
    assert "Hello, Paxos!" in python(EXAMPLES / "hello_paxos.py")


def test_the_fixtures_work(python, tmp_path):
    (tmp_path / "test_it.py").write_bytes((EXAMPLES / "test_with_fakeredis.py").read_bytes())
    assert " passed" in python("-m", "pytest", "--capture=sys")


def test_the_simulator_runs_a_plan_for_real_stores_on_simulated_disks(python):
    assert python("-c", REAL_STORES) == "None\n"


def test_the_simulator_runs_in_several_processes(python):
    python("-m", "redpaxos", "sim", "run", "--runs", "2", "--jobs", "2")


@pytest.mark.parametrize(
    "command", ["node run n1 --members n1 --data-dir data", "actor run acceptor a1 --members a1", "gateway run", "demo"]
)
def test_servers_refuse_in_one_line_and_create_nothing(python, tmp_path, monkeypatch, command):
    monkeypatch.setenv("REDPAXOS_REDIS", f"unix://{tmp_path}/none")
    monkeypatch.setenv("REDPAXOS_CLUSTER", "demo")
    (line,) = python("-m", "redpaxos", *command.split(), code=2).splitlines()
    assert "needs Linux or macOS" in line
    assert list(tmp_path.iterdir()) == []
