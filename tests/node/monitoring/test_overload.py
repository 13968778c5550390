"""Overload and subscriptions closed by Redis appear in the log, the metrics and `status`."""

import json

import pytest
import redis
from click.testing import CliRunner

from redpaxos.admin.health import Health
from redpaxos.cli import cli
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.monitored_nodes import ask, logged, metric
from tests.helpers.reports import answers
from tests.helpers.servers import RedisServer


@pytest.fixture
def cluster(tmp_path):
    config = tmp_path / "small.toml"
    config.write_text("[settings]\nvalue_bytes = 1024\nbatch_bytes = 1024\nwindow_bytes = 4096\nwaiting_bytes = 16384")
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"]) as nodes:
        nodes.start(options=["--http", "127.0.0.1:0", "--log-format", "json", "--config", str(config)])
        with nodes.client() as client:
            client.propose("ready", timeout=60)
        yield nodes


def status(cluster):
    return CliRunner().invoke(cli, ["status", "--cluster", cluster.name, "--redis", cluster.url]).output


def test_only_a_node_that_reports_load_gets_a_note():
    busy = answers("n1", queued_proposals=1200, overloaded_proposals=7)
    idle = answers("n2", queued_proposals=0, overloaded_proposals=0)
    assert list(Health([*busy, *idle, *answers("n3")]).load_notes()) == [
        "n1 has published proposals queued: 1,200",
        "n1 rejected proposals due to overload since startup: 7",
    ]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_closed_subscription_is_in_the_log_the_metrics_and_status(cluster):
    assert "redpaxos_redis_subscriptions_cut_total 0.0" in ask(cluster, "n1", "/metrics")[1]
    cluster.server.overflow(f"redpaxos:{cluster.name}:propose")
    eventually(lambda: "subscription_cut" in {line["event"] for line in logged(cluster, "n1")})
    eventually(lambda: "n1 had subscriptions closed by Redis" in status(cluster))
    assert "redpaxos_redis_subscriptions_cut_total 0.0" not in ask(cluster, "n1", "/metrics")[1]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_overload_is_in_the_log_the_metrics_and_status(cluster):
    assert "redpaxos_proposals_overloaded_total 0.0" in ask(cluster, "n1", "/metrics")[1]
    with redis.Redis.from_url(cluster.url) as publisher, publisher.pipeline() as burst:
        for number in range(2000):
            burst.publish(f"redpaxos:{cluster.name}:propose", json.dumps({"id": str(number), "value": "v" * 500}))
        burst.execute()
    eventually(lambda: "is overloaded" in cluster.log("n1").read_text())
    eventually(lambda: "n1 rejected proposals due to overload" in status(cluster))
    eventually(lambda: "redpaxos_proposals_queued 0.0" in ask(cluster, "n1", "/metrics")[1])
    assert "redpaxos_proposals_overloaded_total 0.0" not in ask(cluster, "n1", "/metrics")[1]
    eventually(lambda: metric(cluster, "n1", "requests_total", kind="published_proposal") == 2000)
    rejected_count = metric(cluster, "n1", "requests_rejected_total", reason="overloaded")
    assert rejected_count == metric(cluster, "n1", "proposals_overloaded_total")
