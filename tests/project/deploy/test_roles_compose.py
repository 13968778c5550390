"""The Compose files with one container for each role or actor. Their commands run as processes, without an engine."""

import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.inbox import wait_until
from tests.helpers.servers import free_port

DOCKER = Path(__file__).parents[3] / "docker"
COMPOSE = yaml.safe_load((DOCKER / "roles.yaml").read_text())
ROLES = {name: service for name, service in COMPOSE["services"].items() if name != "redis"}
SECONDS = 120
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


def extended(service):
    """Return a service with all that it inherits from roles.yaml."""
    if "extends" not in service:
        return service
    base = ROLES[service["extends"]["service"]]
    return base | service | {"environment": base["environment"] | service["environment"]}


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
    services = yaml.safe_load((DOCKER / "actors.yaml").read_text())["services"]
    shop, learner = services["shop"], extended(services["l1"])
    differences = {key for key in learner if shop.get(key) != learner[key]}
    assert differences == {"extends", "image", "command", "depends_on", "ports", "volumes", "read_only", "tmpfs"}
    assert "volumes" not in shop
    assert shop["command"] == ["actor", "run", "shop:Orders", "shop", "--ephemeral"]


def test_the_users_worker_has_the_plain_learners_health_check_and_limits_but_no_volume():
    services = yaml.safe_load((DOCKER / "actors.yaml").read_text())["services"]
    worker, learner = services["kitchen"], extended(services["l1"])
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
def test_the_roles_become_healthy_choose_a_published_value_and_survive_kills(redis_server, tmp_path, cluster):
    """It starts six interpreters, twice. Beside the actors, the user's two services handle each value."""
    (tmp_path / "shop.py").write_text(SHOP)
    # Each variable takes its default.
    text = re.sub(r"\$\{\w+:-(.*?)\}", r"\1", (DOCKER / f"{cluster}.yaml").read_text())
    services = {
        name: extended(service) for name, service in yaml.safe_load(text)["services"].items() if name != "redis"
    }
    ports = {name: free_port() for name in services}

    def localized(name, words):
        return [word.replace("0.0.0.0", "127.0.0.1").replace("9400", str(ports[name])) for word in words]

    def environment_of(name):
        variables = services[name]["environment"]
        return dict(zip(variables, localized(name, variables.values()), strict=True)) | {
            "REDPAXOS_REDIS": redis_server.url,
            "REDPAXOS_DATA_DIR": str(tmp_path / name),
        }

    def is_healthy(name):
        _, *check = localized(name, services[name]["healthcheck"]["test"])
        return subprocess.run(check, capture_output=True, check=False).returncode == 0

    def up(stack):
        processes = {}
        for name, service in services.items():
            command = [sys.executable, "-m", "redpaxos", *localized(name, service["command"])]
            processes[name] = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment_of(name)))
            stack.callback(processes[name].kill)
        wait_until(lambda: all(map(is_healthy, services)), "all roles are healthy", SECONDS)
        return processes

    # The two commands of the file's opening comment.
    (_, _, *publish), (learner, _, *show) = map(shlex.split, re.findall(r"\.yaml exec (.*)", text))

    def learner_shows(value):
        command = [sys.executable, "-m", "redpaxos", *show]
        return value in subprocess.check_output(command, env=environment_of(learner), text=True)

    with ExitStack() as stack, redpaxos.connect(redis_server.url, cluster=cluster, timeout=SECONDS) as client:
        processes = up(stack)
        redis_server.cli(*publish)
        wait_until(lambda: learner_shows("blue"), "the learner has the value", SECONDS)
        eventually(lambda: client.transfer_lead("p1"), SECONDS)
        processes["p1"].kill()
        processes["a1"].kill()
        assert client.propose("red").revision == 2
        if cluster == "actors":
            files = [tmp_path / name for name in ("blue", "red", "audited-blue", "audited-red")]
            wait_until(lambda: all(map(Path.exists, files)), "both values are handled", SECONDS)
            for name in ("kitchen", "shop"):
                processes[name].terminate()
                assert processes[name].wait(SECONDS) == 0
    with ExitStack() as stack:
        up(stack)
        wait_until(lambda: learner_shows("red"), "the learner has the value after a restart", SECONDS)
