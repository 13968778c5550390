"""The gateway of the Compose file and the sidecar of the manifest: their command lines run, as plain processes.

A test cannot have their fixed addresses and paths, so it replaces those, and nothing else.
"""

import re
import subprocess
import sysconfig
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
import redis
import yaml

import redpaxos
from redpaxos.testing import LocalCluster
from tests.gateway.gateways import DEADLINE_SECONDS
from tests.helpers.cluster import eventually
from tests.helpers.pods import client_secret, environment_of, mount_secret
from tests.helpers.servers import free_port

ROOT = Path(__file__).parents[2]
SERVICE = yaml.safe_load((ROOT / "docker/compose.yaml").read_text())["services"]["port"]
KINDS = {found["kind"]: found for found in yaml.safe_load_all((ROOT / "docs/deploy/kubernetes.yaml").read_text())}
POD = KINDS["Deployment"]["spec"]["template"]
(SIDECAR,) = POD["spec"]["initContainers"]
(APPLICATION,) = POD["spec"]["containers"]


def replaced(words, replacements):
    pattern = "|".join(map(re.escape, replacements))
    return [re.sub(pattern, lambda found: str(replacements[found[0]]), word) for word in words]


@contextmanager
def running(command, variables):
    """Run a gateway with only these variables. Its PATH has no server, so it uses the extra, as the image does."""
    environment = variables | {"PATH": sysconfig.get_path("scripts")}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "up" in process.stdout.readline()
            yield
        finally:
            process.terminate()
        assert process.wait(DEADLINE_SECONDS) == 0


def status_of(http, path):
    with closing(HTTPConnection("127.0.0.1", http, timeout=DEADLINE_SECONDS)) as connection:
        connection.request("GET", path)
        return connection.getresponse().status


def test_the_image_has_an_embedded_redis_and_each_gateway_a_directory_for_its_socket():
    assert re.search(r"pip install .*\[\S*\bserver\b", (ROOT / "docker/Dockerfile").read_text())
    assert SERVICE["tmpfs"] == ["/tmp"]
    assert "/tmp" in [mount["mountPath"] for mount in SIDECAR["volumeMounts"] if not mount.get("readOnly")]


def test_compose_publishes_the_gateway_only_on_the_hosts_loopback():
    assert SERVICE["ports"] == [f"127.0.0.1::{number}" for number in re.findall(r"0\.0:(\d+)", *SERVICE["command"])]


def test_the_sidecar_has_the_nodes_image_and_cluster_and_is_not_taken_for_a_node():
    (node,) = KINDS["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert SIDECAR["image"] == node["image"]
    assert [variable for variable in SIDECAR["env"] if variable not in node["env"]] == []
    assert POD["metadata"]["labels"] == KINDS["Deployment"]["spec"]["selector"]["matchLabels"]
    assert not KINDS["Service"]["spec"]["selector"].items() <= POD["metadata"]["labels"].items()


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_the_compose_gateway_becomes_healthy_and_requires_its_password(redis_server, tmp_path):
    """It starts two interpreters."""
    number, http = free_port(), free_port()
    replacements = {"$$": "$", "0.0.0.0": "127.0.0.1", "6380": number, "9400": http, "/tmp/": f"{tmp_path}/"}
    password = "it's 100% $ecret"
    variables = SERVICE["environment"] | {"REDPAXOS_REDIS": redis_server.url, "PORT_PASSWORD": password}
    with (
        LocalCluster(redis_server.url, name=variables["REDPAXOS_CLUSTER"]),
        running(replaced(SERVICE["entrypoint"] + SERVICE["command"], replacements), variables),
    ):
        _, *check = replaced(SERVICE["healthcheck"]["test"], replacements)
        eventually(lambda: subprocess.run(check, check=False).returncode == 0)
        with redis.Redis("127.0.0.1", number, password=password) as client:
            assert client.execute_command("LOCK", "invoices", "me", 30_000) > 0
            assert client.lock("report", timeout=30).acquire(blocking=False)
            assert client.publish("news", "hello") == 0
        with redis.Redis("127.0.0.1", number, retry=None) as client, pytest.raises(redis.AuthenticationError):
            client.ping()


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_the_sidecar_answers_its_probes_and_the_applications_url(redis_server, tmp_path):
    """It starts an interpreter."""
    mount_secret(POD["spec"], client_secret(redis_server.url, "s" * 32), tmp_path)
    (declared,) = SIDECAR["ports"]
    http = free_port()
    replacements = {
        "0.0.0.0": "127.0.0.1",
        "6380": free_port(),
        str(declared["containerPort"]): http,
    }
    variables = environment_of(SIDECAR, tmp_path)
    cluster = {"cluster": "main", "secret_file": tmp_path / "secret"}
    (url,) = replaced([variable["value"] for variable in APPLICATION["env"]], replacements)
    with (
        redpaxos.serve("n1", members="n1", redis=redis_server.url, data_dir=tmp_path / "n1", **cluster),
        running(["redpaxos", *replaced(SIDECAR["args"], replacements)], variables),
        redis.Redis.from_url(url) as client,
    ):
        for probe in (SIDECAR["startupProbe"]["httpGet"], SIDECAR["livenessProbe"]["httpGet"]):
            assert probe["port"] == declared["name"]
            assert status_of(http, probe["path"]) == 200
        eventually(lambda: status_of(http, "/ready") == 200)
        assert client.lock("report", timeout=30).acquire(blocking=False)
