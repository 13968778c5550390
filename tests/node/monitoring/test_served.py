"""Real nodes with `--http` and `--log-format json`."""

import json
import os
import re
import subprocess
import sys
from itertools import islice
from pathlib import Path

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from redpaxos.admin.report import Report
from redpaxos.node.metrics import METRICS
from redpaxos.version import __version__
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import address_of, ask, logged

pytestmark = [pytest.mark.server, pytest.mark.processes]

ROOT = Path(__file__).parents[3]
MANUAL = "".join((ROOT / "docs" / page).read_text() for page in ("monitoring.md", "reference.md"))


def metrics(cluster, node):
    families = text_string_to_metric_families(ask(cluster, node, "/metrics")[1])
    return {
        sample.name: sample.value
        for family in families
        for sample in family.samples
        if sample.labels.get("actor") != "proposer"
    }


@pytest.fixture(scope="module")
def served(redis_server, tmp_path_factory):
    """Start each node only when the one before is ready, as a StatefulSet does."""
    with Cluster(redis_server, tmp_path_factory.mktemp("nodes"), name="served") as cluster, cluster.client() as client:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("REDPAXOS_HTTP", "127.0.0.1:0")
            patch.setenv("REDPAXOS_LOG_FORMAT", "json")
            for node in MEMBERS:
                cluster.start(node)
                eventually(lambda node=node: ask(cluster, node, "/ready") == (200, "ok\n"))
        cluster.settle(client)
        yield cluster, client


def test_the_page_and_the_metrics_show_the_log(served):
    cluster, client = served
    revision = client.propose("last", timeout=20).revision
    eventually(lambda: metrics(cluster, "n2")["redpaxos_log_last_revision"] == revision)
    assert metrics(cluster, "n2")["redpaxos_log_first_revision"] == 1
    assert metrics(cluster, "n2")["redpaxos_log_bytes"] > 0

    def shown():
        return [row[:3] for row in json.loads(ask(cluster, "n2", "/overview")[1])["log"]["rows"]]

    eventually(lambda: shown() == [[node, "1", str(revision)] for node in MEMBERS])


def test_metrics_follow_the_cluster(served):
    cluster, client = served
    follower = min(set(MEMBERS) - {cluster.leader(client)})
    before = metrics(cluster, follower)
    eventually(lambda: client.transfer_lead(follower))
    client.kv.put("key", "value", timeout=20)
    for name in ("redpaxos_leader_changes_total", "redpaxos_slots_total", "redpaxos_sync_seconds_count"):
        eventually(lambda name=name: metrics(cluster, follower)[name] > before[name])
    eventually(lambda: sum(metrics(cluster, node)["redpaxos_is_leader"] for node in MEMBERS) == 1)


def test_the_metrics_have_the_round_trip_to_redis(served):
    cluster, _ = served
    assert 0 < metrics(cluster, "n1")["redpaxos_redis_round_trip_seconds"] < 1


def test_the_metrics_have_the_version_of_the_package(served):
    cluster, _ = served
    assert f'redpaxos_build_info{{version="{__version__}"}} 1.0' in ask(cluster, "n1", "/metrics")[1].splitlines()


def test_the_manual_has_each_metric_and_event_and_alerts_and_dashboard_use_only_these(served):
    cluster, _ = served
    names = set(re.findall(r"# TYPE redpaxos_(\w+)", ask(cluster, "n1", "/metrics")[1]))
    events = {line["event"] for node in MEMBERS for line in logged(cluster, node)}
    assert {"starting", "elected", "following"} <= events
    assert names == set(METRICS)
    assert [name for name in events if f"`{name}`" not in MANUAL] == []
    for file in ("alerts.yml", "grafana.json"):
        assert set(re.findall(r"redpaxos_(\w+)", (ROOT / "docs/deploy" / file).read_text())) <= names | {
            "sync_seconds_bucket",
            "request_seconds_bucket",
            "worker_stuck",  # A metric of `consumer run --handler`.
        }


def test_every_field_that_an_actor_reports_is_defined_for_the_reference(served):
    _, client = served
    reported = {field for answer in client.status(timeout=3) for field in answer}
    assert reported - set(Report.__struct_fields__) == {"kind"}


def test_the_probes_of_kubernetes_and_compose_hold_for_a_node_that_works(served):
    cluster, _ = served
    for path in re.findall(r"httpGet: {path: (.+?),", (ROOT / "docs/deploy/kubernetes.yaml").read_text()):
        eventually(lambda path=path: ask(cluster, "n1", path) == (200, "ok\n"))
    _, *check = yaml.safe_load((ROOT / "docker/compose.yaml").read_text())["x-node"]["healthcheck"]["test"]
    check[-1] = check[-1].replace("9400", address_of(cluster, "n1").partition(":")[2])
    eventually(lambda: subprocess.run(check, check=False).returncode == 0)
    assert subprocess.run([word.replace("/ready", "/none") for word in check], check=False).returncode == 1


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "/", 200),
        ("HEAD", "/page.js", 200),
        ("GET", "/live?x", 200),
        ("GET", "/../server.py", 404),
        ("POST", "/", 501),
    ],
)
def test_only_known_paths_are_read(served, method, path, status):
    assert ask(served[0], "n1", path, method)[0] == status


@pytest.mark.slow
def test_page_and_terminal_show_a_lock_by_its_exact_name(served):
    """Starts `status --watch` as a program."""
    cluster, client = served
    name = "[red]<b>"
    command = [sys.executable, "-m", "redpaxos", "status", "--watch", "--cluster", cluster.name, "--redis", cluster.url]
    with client.lock(name), subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        try:
            eventually(
                lambda: (
                    [row[0] for row in json.loads(ask(cluster, "n2", "/overview")[1])["tables"][-1]["rows"]] == [name]
                )
            )
            assert any(line.startswith("Log  ") for line in islice(watch.stdout, 200))
            assert any(line.startswith(name) for line in watch.stdout)
        finally:
            watch.kill()


@pytest.mark.parametrize(("address", "reported"), [("9400", "is not HOST:PORT"), ("127.0.0.1:99999", "cannot listen")])
def test_a_wrong_address_is_refused_before_anything_is_stored(redis_server, tmp_path, monkeypatch, address, reported):
    monkeypatch.setenv("REDPAXOS_HTTP", address)
    with Cluster(redis_server, tmp_path, name="wrong") as cluster:
        cluster.start("n1")
        assert cluster.exit_code("n1") == 2
        assert reported in cluster.log("n1").read_text()
        assert not (tmp_path / "n1").exists()


@pytest.mark.slow
def test_a_terminal_of_80_by_24_has_room_for_the_locks(served):
    """Starts `status --watch` as a program, which treats its output as a terminal."""
    cluster, client = served
    for node in MEMBERS * 2:
        eventually(lambda node=node: client.transfer_lead(node))
    command = [sys.executable, "-m", "redpaxos", "status", "--watch", "--cluster", cluster.name, "--redis", cluster.url]
    environment = os.environ | {"FORCE_COLOR": "1", "TERM": "xterm", "COLUMNS": "80", "LINES": "24"}
    with client.lock("hangs"), subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as watch:
        try:
            assert any(line.startswith("hangs") for line in islice(watch.stdout, 24 * 20))
        finally:
            watch.kill()
