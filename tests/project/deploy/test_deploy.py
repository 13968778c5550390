"""The deployment templates, checked against the product's options, variables, paths and ports."""

import configparser
import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import click
import pytest
import yaml

import redpaxos
from redpaxos.cli import cli
from tests.helpers.pods import client_secret, environment_of, mount_secret
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
DEPLOY = ROOT / "docs/deploy"
KINDS = {found["kind"]: found for found in yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())}
POD = KINDS["StatefulSet"]["spec"]["template"]
SERVICES = yaml.safe_load((ROOT / "docker/compose.yaml").read_text())["services"]
# A fake Docker whose features are set by environment variables. Its build prints the secret.
DOCKER = """#!/bin/sh
case "$*" in
    "compose version"*) echo "$COMPOSE" ;;
    "buildx version") echo "$BUILDX" ;;
    version*) echo "$TROUBLE"; test -z "$TROUBLE" ;;
    *" build") echo "secret $REDPAXOS_PIP_SECRET"; cat "${REDPAXOS_PIP_SECRET:-/dev/null}" ;;
    *" up --wait") test -z "$UNHEALTHY" ;;
    *" ps --all") echo "$UNHEALTHY is unhealthy" ;;
esac
"""


def options_of(arguments, environment, monkeypatch):
    """Return the options that `redpaxos node run` parses from a command line.

    Fails for an unknown option or variable.
    """
    assert arguments[:2] == ["node", "run"]
    run = cli.commands["node"].commands["run"]
    assert set(environment) <= {parameter.envvar for parameter in run.params}
    monkeypatch.setattr(os, "environ", environment)
    return run.make_context("run", arguments[2:], parent=click.Context(cli)).params


def test_the_pods_are_the_members_and_keep_their_data_on_the_claim(tmp_path, monkeypatch):
    stateful_set, (container,) = KINDS["StatefulSet"], POD["spec"]["containers"]
    mount_secret(POD["spec"], client_secret("redis://127.0.0.1:1", "s" * 32), tmp_path)
    options = options_of(container["args"], environment_of(container, tmp_path, "redpaxos-1"), monkeypatch)
    assert options["members"] == tuple(
        f"{stateful_set['metadata']['name']}-{number}" for number in range(stateful_set["spec"]["replicas"])
    )
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert options["data_dir"] == mounts[stateful_set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]]
    assert options["rejoins"]
    assert options["secret_file"] == f"{tmp_path}/secret"
    assert options["credentials_file"] == f"{tmp_path}/redpaxos-1.login"
    assert options["http"] == f"0.0.0.0:{container['ports'][0]['containerPort']}"
    assert f"USER {POD['spec']['securityContext']['runAsUser']}:" in (ROOT / "docker/Dockerfile").read_text()


def test_the_budget_and_the_service_find_the_pods_and_a_quorum_stays():
    budget = KINDS["PodDisruptionBudget"]["spec"]
    assert budget["selector"]["matchLabels"] == KINDS["Service"]["spec"]["selector"] == POD["metadata"]["labels"]
    assert budget["maxUnavailable"] < KINDS["StatefulSet"]["spec"]["replicas"] / 2
    # A rolling update would ignore the budget.
    assert KINDS["StatefulSet"]["spec"]["updateStrategy"] == {"type": "OnDelete"}


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("openssl")
def test_the_pods_bootstrap_with_their_own_redis_users(tmp_path, monkeypatch):
    """The secret has the files that the manifest's opening comment names."""
    names = [f"redpaxos-{number}" for number in range(3)]
    users = subprocess.check_output(["sh", DEPLOY / "acl.sh", "main", *names], cwd=tmp_path, text=True)
    (container,) = POD["spec"]["containers"]
    with RedisServer() as server, ExitStack() as stack:
        for line in users.splitlines()[1:]:
            server.cli("ACL", "SETUSER", *line.split()[1:])
        server.cli("ACL", "SETUSER", "default", "off")
        files = client_secret(server.url, "s" * 32) | {file.name: file.read_text() for file in tmp_path.glob("*.login")}
        secret = {key: files[key] for key in re.findall(r"--from-file=(\S+)", (DEPLOY / "kubernetes.yaml").read_text())}
        mount_secret(POD["spec"], secret, tmp_path / "node")
        arguments = [word.replace("0.0.0.0:9400", "127.0.0.1:0") for word in container["args"]]
        command = [sys.executable, "-m", "redpaxos", *arguments]
        nodes = []
        for name in names:
            variables = environment_of(container, tmp_path / "node", name) | {"REDPAXOS_DATA_DIR": str(tmp_path / name)}
            nodes.append(stack.enter_context(subprocess.Popen(command, env=variables, stdout=subprocess.PIPE)))
            stack.callback(nodes[-1].kill)
        # Bootstrap needs all nodes, and an early one would refuse the proposal.
        assert [json.loads(node.stdout.readline())["event"] for node in nodes] == ["up"] * 3
        mount_secret(KINDS["Deployment"]["spec"]["template"]["spec"], secret, tmp_path / "client")
        monkeypatch.setenv("REDPAXOS_CONFIG", str(tmp_path / "client/config.toml"))
        with redpaxos.connect(timeout=120) as client:
            assert client.propose("hello").revision == 1


@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_compose_gives_each_node_its_own_volume_and_both_servers(node, monkeypatch):
    service = SERVICES[node]
    options = options_of(service["command"], service["environment"], monkeypatch)
    assert options["node_name"] == node
    assert node in options["members"]
    assert options["waits"]
    assert service["volumes"] == [f"{node}:/var/lib/redpaxos"]
    assert options["redis"][0].split() == [f"redis://{server}:6379" for server in service["depends_on"]]
    assert len(service["depends_on"]) == 2
    assert f"/{options['http'].partition(':')[2]} " in service["healthcheck"]["test"][-1]


def test_the_unit_keeps_the_data_in_its_state_directory(tmp_path, monkeypatch):
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(DEPLOY / "redpaxos@.service")
    (tmp_path / "config.toml").write_text('cluster = "demo"\nmembers = ["n1", "n2", "n3"]')
    _, *arguments = shlex.split(unit["Service"]["ExecStart"].replace("/etc/redpaxos", str(tmp_path)))
    assert options_of(arguments, {}, monkeypatch)["data_dir"] == f"%S/{unit['Service']['StateDirectory']}"


def test_the_panels_of_the_dashboard_do_not_overlap():
    places = [panel["gridPos"] for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"]]
    cells = [(place["x"] + x, place["y"] + y) for place in places for x in range(place["w"]) for y in range(place["h"])]
    assert len(cells) == len(set(cells))
    assert max(x for x, _ in cells) < 24


@pytest.mark.needs("promtool")
def test_prometheus_accepts_the_alerts_and_the_queries_of_the_dashboard(tmp_path):
    queries = [
        target["expr"]
        for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"]
        for target in panel["targets"]
    ]
    rules = [
        {"record": f"panel{number}", "expr": query.replace("$__rate_interval", "1m")}
        for number, query in enumerate(queries)
    ]
    (tmp_path / "panels.yml").write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", DEPLOY / "alerts.yml", tmp_path / "panels.yml"], check=True)


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("third", "alerts"),
    [
        ({}, []),
        ({"ready": 0}, ["NodeNotReady", "NoReserve"]),
        ({"half_restored": 1}, ["RestoreUnfinished"]),
        ({"state_bytes": 80}, ["QuotaNear"]),
        ({"state_bytes": 99}, ["QuotaNear", "QuotaReached"]),
        ({"state_bytes": 99, "quota_bytes": 0}, []),
        ({"proposals_overloaded_total": "0+1"}, ["Overloaded"]),
        ({"redis_subscriptions_cut_total": "0+1"}, ["SubscriptionCut"]),
        ({"damaged_rows": 0, "repaired_rows_total": 0}, []),
        ({"damaged_rows": 1}, ["StoreDamaged"]),
        ({"repaired_rows_total": "0 0 1"}, ["StoreRepaired"]),
        ({"repaired_rows_total": 1}, ["StoreRepaired"]),
        ({"complete_copies": 2, "needed_copies": 2, "deleted_slots": 9}, []),
        ({"complete_copies": 1, "needed_copies": 2, "deleted_slots": 9}, ["CopiesFew"]),
        ({"complete_copies": 1, "needed_copies": 2, "deleted_slots": 0}, ["VotesKept"]),
        ({"consumer_lag": 9, "consumer_workers": 1, "consumer_parked_streams": 1}, ["ConsumerParked"]),
        ({"consumer_lag": 10001, "consumer_workers": 1}, ["ConsumerLagging"]),
        ({"consumer_lag": 9, "consumer_workers": 0}, ["ConsumerLagging"]),
    ],
    ids=[
        "well",
        "not ready",
        "half restored",
        "near the quota",
        "at the quota",
        "no quota",
        "overloaded",
        "cut",
        "intact",
        "damaged",
        "repaired",
        "repaired before the first scrape",
        "enough copies",
        "few copies",
        "votes kept",
        "consumer parked",
        "consumer slow",
        "consumer stopped",
    ],
)
def test_the_alerts_fire_for_the_problems_that_the_health_check_reports(tmp_path, third, alerts):
    well = {"is_leader": 1, "members": 3, "admitted": 1, "ready": 1, "state_bytes": 79, "quota_bytes": 100}
    series = [
        {"series": f'redpaxos_{name}{{job="redpaxos",instance="{node}"}}', "values": f"{value}x15"}
        for node, metrics in (("n1", well), ("n2", well), ("n3", well | third))
        for name, value in metrics.items()
    ]
    firing = [{"labels": f'{{alertname="Redpaxos{alert}"}}', "value": 1} for alert in alerts]
    check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "15m", "exp_samples": firing}
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [check]}]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("kind", "alert"), [("copies_share_disk", "CopiesShareDisk"), ("members_share_disk", "MembersShareDisk")]
)
def test_an_alert_names_each_node_that_shares_a_disk(tmp_path, kind, alert):
    series = [
        {"series": f'redpaxos_warning{{job="redpaxos",instance="{node}",kind="{kind}"}}', "values": f"{value}x15"}
        for node, value in (("n1", 1), ("n2", 0), ("n3", 1))
    ]
    firing = [{"labels": f'{{alertname="Redpaxos{alert}",instance="{node}"}}', "value": 1} for node in ("n1", "n3")]
    expression = 'count by (alertname, instance) (ALERTS{alertstate="firing",instance!=""})'
    check = {"expr": expression, "eval_time": "15m", "exp_samples": firing}
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [check]}]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)


def make_up(tmp_path, script="up", **variables):
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "COMPOSE": "2.29.1"} | variables
    return subprocess.run([ROOT / "docker" / script], env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("variables", "need"),
    [
        ({"COMPOSE": ""}, "Compose v2"),
        ({"COMPOSE": "1.29.2"}, "Compose v2"),
        ({"COMPOSE": "5.0.0"}, "BuildKit"),
        ({"COMPOSE": "5.0.0", "BUILDX": "github.com/docker/buildx v0.13.1 788433"}, "found 0.13.1"),
        ({"TROUBLE": "permission denied"}, "permission denied"),
        ({"PIP_CONF": "/nowhere"}, "/nowhere"),
        ({"PUBLISH": "no"}, "1 or 0 as PUBLISH"),
    ],
)
def test_make_up_says_what_it_needs_before_it_builds(tmp_path, variables, need):
    result = make_up(tmp_path, **variables)
    assert (result.returncode, result.stdout) == (2, "")
    assert need in result.stderr


@pytest.mark.parametrize(("script", "service"), [("up", "hello"), ("up-actors", "p1")])
def test_a_failed_start_shows_which_service_is_unhealthy(tmp_path, script, service):
    result = make_up(tmp_path, script, UNHEALTHY=service)
    assert result.returncode == 2
    assert f"{service} is unhealthy" in result.stderr
    assert "PUBLISH" not in result.stdout


@pytest.mark.parametrize(("broken", "stopped"), [("none", ["compose", "actors"]), ("actors", ["compose"])])
def test_make_down_succeeds_even_if_an_edit_of_the_roles_breaks_the_actors_file(tmp_path, broken, stopped):
    (tmp_path / "docker").write_text(f'#!/bin/sh\n[ "$3" != docker/{broken}.yaml ] && echo "$*"')
    (tmp_path / "docker").chmod(0o755)
    output = subprocess.check_output(["make", "down"], cwd=ROOT, env={"PATH": f"{tmp_path}:{os.defpath}"}, text=True)
    assert re.findall(r"(\w+)\.yaml down", output) == stopped


def test_make_actors_prints_the_commands_of_its_compose_file(tmp_path):
    pattern = re.compile(r"actors\.yaml exec .*")
    publish, show = pattern.findall((ROOT / "docker/actors.yaml").read_text())
    assert pattern.findall(make_up(tmp_path, "up-actors").stdout) == [publish, show]


def test_make_up_publishes_the_addresses_of_the_manual_only_on_request(tmp_path):
    published = yaml.safe_load((ROOT / "docker/publish.yaml").read_text())["services"]
    addresses = {name: service["ports"][0].rpartition(":")[0] for name, service in published.items()}
    assert set(addresses) <= set(SERVICES)
    assert all(address.startswith("127.0.0.1:") for address in addresses.values())
    urls = f"redis://{addresses['redis']} redis://{addresses['redis2']}"
    assert f"| `{urls}` | `{addresses['port']}` |" in (ROOT / "docs/compose.md").read_text()
    output = make_up(tmp_path, PUBLISH="1").stdout
    assert f"REDPAXOS_REDIS='{urls}'" in output
    assert "publish.yaml" in output
    assert "publish.yaml" not in make_up(tmp_path).stdout


def test_make_up_passes_mirror_and_ca_certificate_as_one_secret_and_leaves_no_copy(tmp_path):
    (tmp_path / "our ca.pem").write_text("-----BEGIN CERTIFICATE-----\n")
    (tmp_path / "pip.conf").write_text(
        f"[global]\r\ncert = {tmp_path}/our ca.pem\r\nindex-url = https://mirror.example"
    )
    result = make_up(
        tmp_path,
        PIP_CONF=str(tmp_path / "pip.conf"),
        COMPOSE="5.0.0",
        BUILDX="github.com/docker/buildx v0.30.1 9e66234",
    )
    assert result.returncode == 0
    assert "index-url = https://mirror.example\n-----BEGIN CERTIFICATE-----\n" in result.stdout
    assert not Path(result.stdout.split()[1]).exists()


def test_the_image_installs_only_pinned_versions_and_its_context_has_what_it_copies():
    lines = (ROOT / "docker/Dockerfile").read_text().splitlines()
    assert {"--constraint constraints.txt" in line for line in lines if "pip install" in line} == {True}
    assert {"--no-build-isolation" in line for line in lines if "pip wheel" in line} == {True}
    copied = {name for line in lines if line.startswith("COPY") and "--from" not in line for name in line.split()[1:-1]}
    assert "constraints.txt" in copied
    assert {f"!{name}" for name in copied} <= set((ROOT / ".dockerignore").read_text().splitlines())


def test_the_image_has_the_extra_that_async_handlers_need():
    (extras,) = re.findall(r"pip install .*\[(\S+)\]", (ROOT / "docker/Dockerfile").read_text())
    assert "asyncio" in extras.split(",")
