"""With one process for each role, commands also get the reports of nodes that are not members and answer late."""

import json

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.proxy import Proxy

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

ACCEPTORS = ("a1", "a2", "a3")


def run(cluster, *words):
    return CliRunner().invoke(cli, [*words, "--cluster", cluster.name, "--redis", cluster.server.unix_url])


def succeed(cluster, *words):
    result = run(cluster, *words, "--timeout", "30")
    assert result.exit_code == 0, result.output
    return result.stdout


def start(cluster, proxy):
    """Start the acceptors, and a proposer and a learner whose messages arrive 30 ms later."""
    cluster.start(roles="acceptor")
    proxy.slow_down(0.03, 0.0)
    cluster.url = proxy.url
    cluster.start("p1", roles="proposer")
    cluster.start("l1", roles="learner")
    cluster.url = cluster.server.unix_url
    with cluster.client() as client:
        cluster.settle(client)
        eventually(lambda: client.end_revision(node="l1"))


def test_status_and_member_find_a_late_leader_and_learner(redis_server, tmp_path):
    with Proxy(redis_server) as proxy, Cluster(redis_server, tmp_path, ACCEPTORS, "late") as cluster:
        start(cluster, proxy)

        def nodes():
            return [node["node"] for node in json.loads(run(cluster, "status", "-o", "json").stdout)["nodes"]]

        eventually(lambda: nodes() == [*ACCEPTORS, "l1", "p1"])
        with cluster.client() as client:
            for _ in range(5):
                assert "p1" in {report["node"] for report in client.status(timeout=30)}
        eventually(lambda: "\nlog  l1 " in run(cluster, "status").stdout)
        cluster.kill("a3")
        cluster.start("a4", roles="acceptor", options=("--waits",))
        succeed(cluster, "member", "replace", "a3", "a4")
        succeed(cluster, "member", "remove", "a4", "--force")
        cluster.kill("p1")
        eventually(lambda: "start a node with the proposer role" in run(cluster, "status").stdout)


def test_backup_and_restore_find_late_replicas(redis_server, tmp_path):
    file = str(tmp_path / "backup")
    with Proxy(redis_server) as proxy:
        with Cluster(redis_server, tmp_path / "old", ACCEPTORS, "late-old") as cluster:
            start(cluster, proxy)
            succeed(cluster, "kv", "put", "key", "1")
            succeed(cluster, "decide", "colour", "blue")
            succeed(cluster, "decree", "forget", "colour")
            succeed(cluster, "backup", file)
        with Cluster(redis_server, tmp_path / "new", ACCEPTORS, "late-new") as cluster:
            cluster.start(roles="acceptor")
            cluster.url = proxy.url
            cluster.start("p1", roles="proposer")
            cluster.start("l1", roles="learner")
            eventually(lambda: run(cluster, "health").exit_code == 0)
            succeed(cluster, "restore", file)
            assert succeed(cluster, "kv", "get", "key").strip() == "1"
