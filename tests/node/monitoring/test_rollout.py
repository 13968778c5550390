"""Real nodes with faults: `/ready`, `status`, `health`, the status page and the metrics agree on them."""

import json
import socket

import pytest
import redis

from redpaxos.node.monitor import Monitor
from redpaxos.node.server import MonitorServer
from redpaxos.protocol.messages.keys import Restore
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import ask
from tests.helpers.readiness import HTTP, await_ready, run

pytestmark = [pytest.mark.server, pytest.mark.processes]

# The acceptor's syncs hang while a file `stalled` exists next to this module.
STALLING = """
import os, pathlib, time
def sync(descriptor, sync=os.fdatasync):
    stalled = pathlib.Path(__file__).with_name("stalled")
    while stalled.exists() and "acceptor" in os.readlink(f"/proc/self/fd/{descriptor}"):
        time.sleep(0.01)
    sync(descriptor)
os.fdatasync = sync
"""


def restart(cluster, node, *options):
    assert cluster.terminate(node) == 0
    cluster.log(node).unlink()
    cluster.start(node, options=(*HTTP, *options))


def await_refusal(cluster, node, why):
    """Wait until /ready gives this reason. It must not hold at any moment before."""
    statuses = set()

    def is_given():
        status, text = ask(cluster, node, "/ready")
        statuses.add(status)
        return why in text

    eventually(is_given)
    assert statuses == {503}


@pytest.fixture(scope="module")
def cluster(redis_server, tmp_path_factory):
    with Cluster(redis_server, tmp_path_factory.mktemp("nodes"), name="rolled") as cluster, cluster.client() as client:
        cluster.start(options=HTTP)
        cluster.settle(client)
        yield cluster


@pytest.mark.slow
def test_a_rollout_with_another_secret_stops_at_its_first_node_and_the_others_can_still_restart(cluster, tmp_path):
    """A node without a leader listens for two seconds before it is ready."""
    (tmp_path / "secret").write_text("other")
    secret = ("--secret-file", str(tmp_path / "secret"))
    restart(cluster, "n3", *secret)
    await_refusal(cluster, "n3", "it rejects messages from the leader")
    assert "redpaxos_ready 0.0" in ask(cluster, "n3", "/metrics")[1]
    assert run(cluster, "status", "--check", "--node", "n3", *secret)[0] == 4
    await_ready(cluster, "n1", "n2")
    code, said = run(cluster, "health")
    assert (code, "n3 is missing" in said, "one more failure would stop the cluster" in said) == (0, True, True)
    cluster.kill("n2")
    restart(cluster, "n1")
    await_ready(cluster, "n1")
    cluster.log("n2").unlink()
    cluster.start("n2", options=HTTP)
    restart(cluster, "n3")
    await_ready(cluster, *MEMBERS)


@pytest.mark.slow
def test_a_node_that_may_not_publish_is_not_ready(cluster, redis_server):
    rules = ("on", "nopass", "resetchannels", "+@all", "-publish", "allchannels", "(+publish &redpaxos:heartbeat:*)")
    with redis.Redis.from_url(redis_server.unix_url) as server:
        server.execute_command("ACL", "SETUSER", "mute", *rules)
        url, cluster.url = cluster.url, cluster.url.replace("unix://", "unix://mute:any@")
        restart(cluster, "n3")
        cluster.url = url
        await_refusal(cluster, "n3", "Redis denies its messages on")
        await_ready(cluster, "n1", "n2")
        restart(cluster, "n3")
        await_ready(cluster, "n3")
        server.execute_command("ACL", "DELUSER", "mute")


@pytest.mark.slow
@pytest.mark.needs("Linux")
def test_a_member_whose_disk_stalls_is_named_although_its_proposer_answers(cluster, tmp_path, monkeypatch):
    """Starts a node as a program, so that it imports the module that stalls its syncs."""
    (tmp_path / "sitecustomize.py").write_text(STALLING)
    monkeypatch.setattr(cluster, "inside", lambda node: ("env", f"PYTHONPATH={tmp_path}"))
    restart(cluster, "n3")
    await_ready(cluster, "n3")
    (tmp_path / "stalled").touch()

    def is_named(text):
        cluster.settle(client)
        return "n3 is missing: no response from its acceptor in time" in text

    with cluster.client() as client:
        eventually(lambda: is_named(run(cluster, "status", "--timeout", "0.3")[1]))
        eventually(lambda: is_named(ask(cluster, "n1", "/overview")[1]))
    (tmp_path / "stalled").unlink()
    await_ready(cluster, "n3")


def test_a_cluster_with_an_unfinished_restore_is_unhealthy(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ("n1",), "restored") as cluster, cluster.client() as client:
        cluster.start(options=HTTP)
        client.kv.delete("nothing", timeout=20)
        eventually(lambda: f"version is 0.{RELEASE}" in run(cluster, "status")[1])
        client.kv.submit(Restore("backup", 0, revision=10**9), timeout=20).result()
        for command in ("status", "health"):
            code, said = run(cluster, command)
            assert (code, "a restore is not finished" in said) == (4, True)
        eventually(lambda: "a restore is not finished" in json.loads(ask(cluster, "n1", "/overview")[1])["line"])
        eventually(lambda: "redpaxos_half_restored 1.0" in ask(cluster, "n1", "/metrics")[1])
        client.kv.submit(Restore("backup", 1, is_last=True), timeout=20).result()
        assert run(cluster, "health")[0] == 0


@pytest.mark.slow
def test_a_monitor_that_stops_frees_its_port_threads_and_client(cluster, watch_threads):
    threads, client = watch_threads(), cluster.client()
    monitor = Monitor("n1", cluster.name, lambda: client)
    server = MonitorServer("127.0.0.1", 0, monitor)
    for part in (monitor, server):
        part.start()
    assert monitor.overview()["leader"]
    for part in (server, monitor):
        part.stop()
    eventually(lambda: not threads.running())
    socket.create_server(server.server_address).close()
