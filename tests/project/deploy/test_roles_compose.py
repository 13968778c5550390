"""The Compose files with one container for each role or actor. Their commands run as processes, without an engine."""

import re
import shlex
from pathlib import Path

import pytest
import yaml

import redpaxos
from tests.helpers.cluster import eventually
from tests.project.deploy.local_compose import SECONDS, LocalCompose, services_of

DOCKER = Path(__file__).parents[3] / "docker"
COMPOSE = yaml.safe_load((DOCKER / "roles.yaml").read_text())
ROLES = {name: service for name, service in COMPOSE["services"].items() if name != "redis"}
SHOP = """
import pathlib, pykka
from redpaxos.actors import Learner

class Kitchen(pykka.ThreadingActor):
    def on_receive(self, entry):
        pathlib.Path(entry.value).touch()

class Auditor(pykka.ThreadingActor):
    def on_receive(self, entry):
        pathlib.Path(f"audited-{entry.value}").touch()

class Orders(Learner):
    def on_start(self):
        self.consume("audit", Auditor.start())
"""


def test_each_actor_extends_the_service_with_its_name_and_role():
    actors = yaml.safe_load((DOCKER / "actors.yaml").read_text())
    assert actors["name"] != COMPOSE["name"]
    assert (actors["volumes"], actors["secrets"]) == (COMPOSE["volumes"], COMPOSE["secrets"])
    for name in COMPOSE["services"]:
        assert actors["services"][name]["extends"] == {"file": "roles.yaml", "service": name}
    for name, service in ROLES.items():
        role = service["command"][service["command"].index("--roles") + 1]
        command = actors["services"][name]["command"]
        assert command[:3] == ["actor", "run", role]
        assert ("--waits" in command) == (role == "acceptor")


def test_the_users_subclass_has_the_plain_learners_health_check_and_limits_but_no_volume():
    services = services_of("actors")
    shop, learner = services["shop"], services["l1"]
    differences = {key for key in learner if shop.get(key) != learner[key]}
    assert differences == {"extends", "image", "command", "depends_on", "ports", "volumes", "read_only", "tmpfs"}
    assert "volumes" not in shop
    assert shop["command"] == ["actor", "run", "shop:Orders", "shop", "--ephemeral"]


def test_the_users_worker_has_the_plain_learners_health_check_and_limits_but_no_volume():
    services = services_of("actors")
    worker, learner = services["kitchen"], services["l1"]
    differences = {key for key in learner if worker.get(key) != learner[key]}
    own = {"image", "command", "environment", "stop_grace_period"}
    assert differences == {"extends", "depends_on", "ports", "volumes", *own}
    assert "volumes" not in worker
    assert worker["environment"] | {"REDPAXOS_MEMBERS": "a1,a2,a3"} == learner["environment"]
    options = dict(word.split("=") for word in worker["command"][3:])
    grace_seconds = int(worker["stop_grace_period"].removesuffix("s"))
    assert int(options["--time-limit"]) <= int(options["--stop-timeout"]) <= grace_seconds - 5


def test_each_role_has_its_own_container_and_volume_and_the_members_are_the_acceptors():
    (directory,) = re.findall(r"REDPAXOS_DATA_DIR=(\S+)", (DOCKER / "Dockerfile").read_text())
    roles = {name: service["command"][service["command"].index("--roles") + 1] for name, service in ROLES.items()}
    assert set(roles.values()) == {"acceptor", "proposer", "learner"}
    assert list(COMPOSE["volumes"]) == list(ROLES)
    for name, service in ROLES.items():
        assert service["command"][:3] == ["node", "run", name]
        assert service["volumes"] == [f"{name}:{directory}"]
        assert service["environment"]["REDPAXOS_MEMBERS"].split(",") == [n for n in roles if roles[n] == "acceptor"]
        assert [service["environment"]["REDPAXOS_REDIS"]] == [f"redis://{each}:6379" for each in service["depends_on"]]
        assert service["ports"] == ["127.0.0.1::9400"]


def test_the_image_and_the_server_are_those_of_the_main_compose_file():
    main = yaml.safe_load((DOCKER / "compose.yaml").read_text())
    assert COMPOSE["name"] != main["name"]
    assert (COMPOSE["services"]["redis"], COMPOSE["secrets"]) == (main["services"]["redis"], main["secrets"])
    assert ROLES["a1"]["build"] == main["services"]["n1"]["build"]
    assert {service["image"] for service in ROLES.values()} == {main["services"]["n1"]["image"]}


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("cluster", ["roles", "actors"])
def test_the_roles_become_healthy_choose_a_published_value_and_survive_kills(tmp_path, cluster):
    """It starts six interpreters, twice. Beside the actors, the user's two services handle each value."""
    (tmp_path / "shop.py").write_text(SHOP)
    # The two commands of the file's opening comment.
    publish, show = re.findall(r"docker compose .* exec .*", (DOCKER / f"{cluster}.yaml").read_text())
    with LocalCompose(cluster, tmp_path) as compose:
        compose.up("kitchen", "shop")
        server = compose.servers["redis"]
        server.cli(*shlex.split(publish.partition("redis-cli")[2]))
        eventually(lambda: "blue" in compose.shell(show), SECONDS)
        with redpaxos.connect(server.url, cluster=cluster, timeout=SECONDS) as client:
            eventually(lambda: client.transfer_lead("p1"), SECONDS)
            compose.kill("p1")
            compose.kill("a1")
            assert client.propose("red").revision == 2
        if cluster == "actors":
            files = [tmp_path / name for name in ("blue", "red", "audited-blue", "audited-red")]
            eventually(lambda: all(map(Path.exists, files)), SECONDS)
            for name in ("kitchen", "shop"):
                compose.processes[name].terminate()
                assert compose.processes[name].wait(SECONDS) == 0
    with LocalCompose(cluster, tmp_path) as compose:
        compose.up("kitchen", "shop")
        eventually(lambda: '"red"' in compose.shell(show), SECONDS)
