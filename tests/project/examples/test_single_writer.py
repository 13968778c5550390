"""examples/single_writer.py, as a program. tests/project/recipe_safety/test_log.py pauses its writers."""

import sys

import pytest

from tests.helpers.cluster import Cluster
from tests.project.examples.programs import run


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_the_second_writer_fences_the_first(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], name="demo") as cluster, cluster.client() as client:
        cluster.start_and_settle(client)
        done = run("env", f"REDPAXOS_REDIS={redis_server.unix_url}", sys.executable, "single_writer.py")
        assert (done.returncode, done.stdout) == (0, "host-1 is fenced\n"), done.stderr
        values = [entry.value for entry in client.stream("journal").read()]
        assert values == [{"writer": "host-1"}, "a", "b", {"writer": "host-2"}, "c"]
