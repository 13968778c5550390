"""A process imports only its own command, and nothing once it is up, when the package may be upgraded in place."""

import re
import subprocess
import sys
from contextlib import ExitStack

import pytest

from redpaxos.cli import cli
from tests.helpers.cluster import LAYOUTS, Cluster, eventually
from tests.helpers.command_line import Command
from tests.helpers.servers import RedisServer

_IMPORTED = re.compile(r"^import time:.*\| +(redpaxos\S*)$", re.MULTILINE)


def test_every_command_is_found_under_its_name():
    assert [command.name for command in cli.commands.values()] == list(cli.commands)


def test_a_command_does_not_import_unrelated_ones():
    program = "import atexit, sys; from redpaxos.cli import main; atexit.register(lambda: print(*sys.modules)); main()"
    command = [sys.executable, "-c", program, "actor", "run", "--help"]
    modules = subprocess.check_output(command, text=True).splitlines()[-1].split()
    assert {name for name in modules if name.startswith("redpaxos.cli.commands.")} == {
        "redpaxos.cli.commands.actor",
        "redpaxos.cli.commands.node",
    }


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("layout", LAYOUTS)
def test_nodes_actors_and_workers_import_nothing_once_they_are_up(tmp_path, monkeypatch, request, layout):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    monkeypatch.chdir(request.config.rootpath)
    with (
        RedisServer() as server,
        Cluster(server, tmp_path, layout=layout, forks=False) as cluster,
        cluster.client() as client,
    ):
        cluster.configure(retention_entries=1, snapshot_bytes=1000, kept_log_bytes=1000)
        cluster.start_and_settle(client)
        with ExitStack() as held:
            options = ["--cluster", cluster.name, "--redis", cluster.url, "--attempts", "1", "--concurrency", "2"]
            handler = ["--handler", "tests.cli.own_handlers:Kitchen"]
            worker = Command(["consumer", "run", "kitchen", *handler, *options], held, is_fork=False)
            worker.out.await_text("is up")
            eventually(lambda: client.consumer("kitchen").status().workers)
            imported = _IMPORTED.findall(worker.log.read_text())
            for number in range(50):
                client.propose("cake", id=f"order-{number}", stream="order/2")
            client.propose("bad", stream="order/3")
            eventually(lambda: client.consumer("kitchen").status().parked)
            eventually(lambda: client.first_revision() > 50)
            worker.process.terminate()
            assert worker.await_end() == 0
        assert "redpaxos.client" in imported
        assert _IMPORTED.findall(worker.log.read_text()) == imported
        for name in cluster.roles:
            assert cluster.terminate(name) == 0
            starting, _, running = cluster.log(name).read_text().partition("is up")
            assert "redpaxos.node.node" in _IMPORTED.findall(starting)
            assert (bool(running), _IMPORTED.findall(running)) == (True, [])
