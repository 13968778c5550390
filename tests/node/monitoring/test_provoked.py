"""Provoke each early warning on real nodes, and find it in the log, the metrics and `status`."""

import json
import os
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.monitored_nodes import ask, logged
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.needs("strace", "mount namespaces")]

# A node checks for warnings every five seconds, and some checks may fail on a busy machine.
DEADLINE_SECONDS = 120
SMALL_DISK = 'mkdir "$0" && mount -t tmpfs -o size=320m disk "$0" && echo $$ >"$0.pid" && exec "$@"'
SLOW_SYNCS = ("strace", "-D", "-f", "--seccomp-bpf", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=60000")
CLOCK_AHEAD = """
import pathlib, time
now = time.time
time.time = lambda: now() + 3600
pathlib.Path(__file__).with_name("clock is ahead").touch()
"""


@pytest.fixture(scope="module")
def faulty_cluster(tmp_path_factory):
    """The disk of n1 fills, and that of n2 is slow. The clock of n3 is ahead, and Redis disconnects it."""
    directory = tmp_path_factory.mktemp("nodes")
    (directory / "sitecustomize.py").write_text(CLOCK_AHEAD)
    served = ("env", "REDPAXOS_HTTP=127.0.0.1:0", "REDPAXOS_LOG_FORMAT=json")
    prefixes = {
        "n1": ("unshare", "--mount", "sh", "-c", SMALL_DISK, str(directory / "n1"), *served),
        "n2": (*SLOW_SYNCS, "-o", str(directory / "n2.trace"), *served),
        "n3": (*served, f"PYTHONPATH={directory}"),
    }
    with (
        RedisServer() as server,
        Cluster(server, directory, inside=prefixes.get) as cluster,
        cluster.client() as client,
    ):
        cluster.start()
        eventually(lambda: client.propose("settled", timeout=2), DEADLINE_SECONDS)
        eventually(lambda: {report["node"] for report in client.status()} == set(cluster.members), DEADLINE_SECONDS)
        server.overflow(f"redpaxos:{{{cluster.name}.0}}:n3:from:flood")
        # Only n1 sees its disk.
        disk = Path(f"/proc/{(directory / 'n1.pid').read_text().strip()}/root{directory}/n1")
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, 100 * 1024**2)
        assert shutil.disk_usage(disk).free <= 220 * 1024**2, "the disk of n1 is not the small one"
        assert "(DELAYED)" in (directory / "n2.trace").read_text(), "strace delays no sync of n2"
        assert (directory / "clock is ahead").exists(), "n3 has not loaded sitecustomize.py"
        yield cluster


def status_warnings(cluster):
    result = CliRunner().invoke(cli, ["status", "--cluster", cluster.name, "--redis", cluster.url, "-o", "json"])
    return [(warning["node"], warning["kind"]) for warning in json.loads(result.stdout)["warnings"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("node", "kind"), [("n1", "disk_low"), ("n2", "sync_slow"), ("n3", "clock_apart"), ("n3", "redis_lost")]
)
def test_a_warning_is_in_the_log_the_metrics_and_status(faulty_cluster, node, kind):
    cluster = faulty_cluster
    eventually(lambda: kind in {line["event"] for line in logged(cluster, node)}, DEADLINE_SECONDS)
    eventually(lambda: f'redpaxos_warning{{kind="{kind}"}} 1.0' in ask(cluster, node, "/metrics")[1], DEADLINE_SECONDS)
    eventually(lambda: (node, kind) in status_warnings(cluster), DEADLINE_SECONDS)
