"""The test harness and durable nodes work on a simulated macOS."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
SAMPLE = """
import os, sys, pytest, redpaxos
from tests.helpers.processes import family_of, has_ended
from tests.helpers.servers import RedisServer

@pytest.mark.needs("Linux")
def test_skipped():
    open("/proc/self/stat")

@pytest.mark.server
def test_a_durable_node_restarts(tmp_path):
    assert not os.path.exists("/proc") and not hasattr(os, "fdatasync")
    with RedisServer() as server:
        pid = server.pid
        assert pid in family_of(os.getpid()) and not has_ended(pid)
        server.freeze()
        server.thaw()
        for revision in (1, 2):
            node = redpaxos.serve(name="n1", members=["n1"], cluster="c", redis=server.unix_url, data_dir=tmp_path)
            with redpaxos.connect(server.url, cluster="c", timeout=60) as client:
                assert client.propose("blue").revision == revision
            node.stop()
    assert has_ended(pid)
"""


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("Linux", "ps")
def test_servers_and_durable_nodes_run_and_what_needs_linux_is_skipped_by_name(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    path = os.pathsep.join(map(str, (HERE / "macos", HERE.parents[2])))
    environment = os.environ | {"PYTHONPATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-ra", "-p", "tests.conftest", f"--basetemp={tmp_path.name}"]
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "1 passed, 1 skipped" in run.stdout, run.stdout + run.stderr
    assert "this machine lacks Linux" in run.stdout
