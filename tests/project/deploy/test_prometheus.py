"""The shipped dashboard and alerts, in a real Prometheus that scrapes real nodes, and in promtool's rule tests."""

import json
import shutil
import subprocess
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

import pytest
import redis
import yaml

from redpaxos.errors import RejectedError
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import address_of, ask
from tests.helpers.readiness import HTTP, await_ready, run
from tests.helpers.servers import RedisServer, free_port

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

DEPLOY = Path(__file__).parents[3] / "docs/deploy"
# While a file NODE.hangs exists, the syncs of that node's acceptor hang, and with NODE.blocks its other disk access.
FAULTY_DISK = """
import os, pathlib, shutil, time
def hang(path, suffix):
    path = pathlib.Path(path)
    while "acceptor" in path.name and path.parent.with_suffix(suffix).exists():
        time.sleep(0.01)
def sync(descriptor, sync=os.fdatasync):
    hang(os.readlink(f"/proc/self/fd/{descriptor}"), ".hangs")
    sync(descriptor)
def usage(path, usage=shutil.disk_usage):
    hang(path, ".blocks")
    return usage(path)
os.fdatasync, shutil.disk_usage = sync, usage
"""


@contextmanager
def scraping(cluster):
    """Run Prometheus with the shipped alerts, without their delays. Yield a function that evaluates a query."""
    directory = cluster.directory
    rules = yaml.safe_load((DEPLOY / "alerts.yml").read_text())
    for rule in rules["groups"][0]["rules"]:
        rule.pop("for", None)
    (directory / "alerts.yml").write_text(json.dumps(rules))
    targets = [{"targets": [address_of(cluster, node)], "labels": {"instance": node}} for node in cluster.members]
    config = {
        # The interval limits the timeout, and the scrape of a stalled node takes 3 s.
        "global": {"scrape_interval": "4s", "evaluation_interval": "500ms"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "redpaxos", "static_configs": targets}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    address = f"127.0.0.1:{free_port()}"

    def query(expression):
        with closing(HTTPConnection(address, timeout=20)) as connection:
            try:
                connection.request("GET", "/api/v1/query?" + urlencode({"query": expression}))
            except ConnectionRefusedError as error:
                raise AssertionError("Prometheus is not listening") from error
            response = connection.getresponse()
            assert response.status == 200, expression
            return [row["metric"] for row in json.load(response)["data"]["result"] if row["value"][1] != "NaN"]

    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={address}"]
    with subprocess.Popen(["prometheus", "--log.level=warn", *options], cwd=directory) as process:
        try:
            eventually(lambda: len(query("up == 1")) == len(targets), 60)
            yield query
        finally:
            process.kill()


def firing(query):
    return {(row["alertname"].removeprefix("Redpaxos"), row.get("instance")) for row in query("ALERTS")}


@pytest.fixture
def cluster(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path) as nodes:
        yield nodes


@pytest.mark.needs("prometheus", "Linux")
def test_every_panel_has_data_and_a_full_cluster_and_an_empty_disk_raise_alerts(cluster):
    cluster.start(options=HTTP)
    await_ready(cluster, *MEMBERS)
    with cluster.client() as client:
        cluster.settle(client)
        cluster.leader(client)
        cluster.kill("n3")
        shutil.rmtree(cluster.data_directory("n3"))
        cluster.log("n3").unlink()
        cluster.start("n3", options=(*HTTP, "--waits"))
        eventually(lambda: address_of(cluster, "n3"))
        cluster.settle(client)
        with scraping(cluster) as query:
            assert ("QuotaReached", None) not in firing(query)
            assert run(cluster, "quota", "set", "1MiB")[0] == 0
            client.kv.put("first", bytes(950_000))
            with pytest.raises(RejectedError):
                client.kv.put("second", bytes(200_000))
            eventually(lambda: {("QuotaReached", None), ("NodeWaits", "n3")} <= firing(query))
            for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"]:
                for target in panel["targets"]:
                    expression = target["expr"].replace("$job", "redpaxos").replace("$__rate_interval", "5m")

                    def has_data(expression=expression):
                        cluster.server.cli("PUBLISH", f"redpaxos:{cluster.name}:propose", "not JSON")
                        assert query(expression), expression

                    eventually(has_data)


@pytest.mark.needs("prometheus", "Linux")
def test_a_hung_disk_is_named_and_its_node_still_counts_as_the_leader(cluster, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(FAULTY_DISK)
    cluster.inside = lambda node: ("env", f"PYTHONPATH={tmp_path}")
    cluster.configure(election_timeout_seconds=3.0)
    cluster.start(options=HTTP)
    await_ready(cluster, *MEMBERS)
    with cluster.client() as client:
        cluster.settle(client)
    with cluster.client() as client, scraping(cluster) as query:
        leader = cluster.leader(client)
        (tmp_path / f"{leader}.hangs").touch()
        # A small proposal could be synced on the proposer's thread, which would hang too and cause a failover.
        eventually(lambda: bool(client.propose("v" * 5000)) and ("DiskStalled", leader) in firing(query))
        assert [row["instance"] for row in query("redpaxos_is_leader == 1")] == [leader]
        eventually(lambda: not {"NoLeader", "NodeDown", "NodeStalled", "NodeWaits"} & dict(firing(query)).keys())
        assert not query(f'redpaxos_frames_lost_total{{instance="{leader}"}}')
        assert ask(cluster, leader, "/live")[0] == 503
        (tmp_path / f"{leader}.hangs").rename(tmp_path / f"{leader}.blocks")
        # Both can fire for one evaluation, if a scrape arrives between their rules.
        stalls = {("NodeStalled", leader), ("DiskStalled", leader)}
        eventually(lambda: firing(query) & stalls == {("NodeStalled", leader)})


@pytest.mark.needs("prometheus")
def test_failing_trial_connections_raise_an_alert_while_redis_is_still_up(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"], url=server.url) as cluster:
        cluster.start(options=HTTP)
        await_ready(cluster, "n1")
        with redis.Redis.from_url(server.url) as admin:
            admin.config_set("maxclients", 1)
            with scraping(cluster) as query:
                eventually(lambda: ("RedisConnectFailing", "n1") in firing(query), 180)
                assert query("redpaxos_redis_up == 1")


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("values", "alert", "delay_seconds"),
    [
        ({'warning{kind="quota_full"}': 1}, "QuotaReached", 60),
        ({'warning{kind="redis_connect_failing"}': 1}, "RedisConnectFailing", 120),
        ({"admitted": 0}, "NodeWaits", 600),
        ({"actor_stalled": 1, "disk_stall_seconds": 0}, "NodeStalled", 120),
        ({'actor_stalled{actor="proposer"}': 1, 'disk_stall_seconds{actor="acceptor"}': 9}, "DiskStalled", 30),
    ],
)
def test_a_problem_raises_exactly_one_alert_after_its_delay(tmp_path, values, alert, delay_seconds):
    series = [
        {"series": f"redpaxos_{name}", "values": f"{value}x15"} for name, value in (values | {"is_leader": 1}).items()
    ]
    raised = [{"labels": f'{{alertname="Redpaxos{alert}"}}', "value": 1}]
    checks = [
        {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{at}s", "exp_samples": samples}
        for at, samples in ((delay_seconds - 10, []), (delay_seconds, raised), (900, raised))
    ]
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": checks}]
    content = {"rule_files": [str(DEPLOY / "alerts.yml")], "evaluation_interval": "10s", "tests": tests}
    (tmp_path / "test.yml").write_text(json.dumps(content))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
