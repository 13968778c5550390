"""`make containers`: test the image and the Compose files on a Docker engine.

It needs only the standard library, because redpaxos and its clients run in the containers.

For each cluster, it publishes proposals, replaces a volume, kills containers, restarts the cluster, and reads
everything back. It uses its own project names, image names and ports, so your clusters can keep running.

The results below come from one emulated Debian 13 machine with Docker 26.1, Compose 2.26 and systemd 257. The base
images were stand-ins, built from Debian 12's Python and Redis.

With 0.13, actors.yaml passed, including a new volume for each kind of actor, and a subclass without a volume. A restore
has not run. The worker had a dependency in its image, and handled each order once through three redeploys, one of
which could not start. Under systemd, with the ACL but without TLS, a worker passed a restart, and its user could not
read an actor's files.

The other results are those of 0.11:

- roles.yaml passed. A restore has not run.
- compose.yaml and publish.yaml passed, including the gateway, `make up` after a wipe, a backup and a restore.
- On the same machine, actors under systemd passed the setup with TLS and the ACL, a subclass, a stop, a kill, a reboot,
  a full backup, and an acceptor's new disk. Separate hosts, and a new disk for a proposer or learner, have not run.
"""

import json
import secrets
import shlex
import signal
import subprocess
import sys
import tempfile
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.project.deploy.sandbox import CheckError, Sandbox

SECONDS = 120
READ_LOGS = f"""
import json, sys, redpaxos

with redpaxos.connect(timeout={SECONDS}) as client:
    logs = {{node: list(client.log(None, node=node, needs_quorum=True)) for node in sys.argv[1:]}}
print(json.dumps({{node: [None if e.is_erased else e.value for e in log] for node, log in logs.items()}}))
"""
TRIM_AND_WIPE = f"""
import redpaxos

with redpaxos.connect(timeout={SECONDS}) as client:
    client.erase([1, 2])
    client.trim(2)
    client.wipe()
"""
# It keeps its records in Redis, because a deploy deletes the old container's log.
SHOP = """
import os, pykka, redis
import recipes  # from requirements.txt

records = redis.Redis.from_url(os.environ["REDPAXOS_REDIS"])

class Kitchen(pykka.ThreadingActor):
    def on_receive(self, entry):
        records.rpush("handled", entry.value)

    def on_stop(self):
        records.rpush("stopped", {version})
"""
SUBCLASS = """
from redpaxos.actors import Decided, Learner

class Orders(Learner):
    def on_receive(self, message):
        if isinstance(message, Decided):
            print("Orders received", message.value)
        return super().on_receive(message)
"""


def expect(what, found, expected):
    if found != expected:
        raise CheckError(f"{what}: expected {expected!r}, and found {found!r}")


def wait_for(what, attempt):
    """Repeat an attempt until it has a result, and return that result."""
    deadline = time.monotonic() + SECONDS
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise CheckError(f"waited {SECONDS} s for {what}")
        time.sleep(0.5)
    return result


def say(line):
    print(line, flush=True)  # noqa: T201 - the command's output.


@contextmanager
def step(title):
    began = time.monotonic()
    try:
        yield
    except Exception:
        say(f"  FAILED     {title}")
        raise
    say(f"  ok {time.monotonic() - began:4.0f} s  {title}")


class Project:
    """The containers of one Compose file. A `with` statement removes them and their volumes."""

    def __init__(self, sandbox, file):
        self.sandbox = sandbox
        self.file = file
        configuration = sandbox.configuration(file)
        self.name = configuration["name"]
        self.services = configuration["services"]
        self.stateful = list(configuration["volumes"])
        self.cluster = self.services[self.stateful[0]]["environment"]["REDPAXOS_CLUSTER"]
        # The values that the log must have, with None for an erased one.
        self.values = []

    def __enter__(self):
        say(f"{self.file}, as the project {self.name}")
        return self

    def __exit__(self, kind, error, traceback):
        try:
            if isinstance(error, Exception):
                say(self.compose("ps --all") + self.compose("logs --tail 30 2>&1"))
        finally:
            self.compose("--profile kitchen --profile shop down --volumes --remove-orphans --timeout 0")

    def compose(self, arguments):
        return self.sandbox.run(f"docker compose -f {self.file} {arguments}")

    def container(self, service):
        return f"{self.name}-{service}-1"

    def docker(self, command, *services):
        return self.sandbox.run(f"docker {command} {' '.join(map(self.container, services))}")

    def execute(self, service, *command):
        return self.sandbox.run(shlex.join(["docker", "exec", self.container(service), *command]))

    def publish(self, value, server="redis"):
        """Publish a proposal with redis-cli, and repeat it until the cluster acknowledges it."""
        # The id must not contain the value, because ids survive a wipe.
        request = json.dumps({"id": secrets.token_hex(8), "value": value, "reply": value})
        replies = self.sandbox.directory / "replies"

        def is_chosen():
            self.execute(server, "redis-cli", "PUBLISH", f"redpaxos:{self.cluster}:propose", request)
            return '"revision":' in replies.read_text()

        channel = f"redpaxos:{self.cluster}:reply:{value}"
        command = ["docker", "exec", self.container(server), "redis-cli", "--raw", "SUBSCRIBE", channel]
        with replies.open("w") as output, subprocess.Popen(command, stdout=output) as subscriber:
            try:
                wait_for(f"the acknowledgement of {request}", is_chosen)
            finally:
                subscriber.kill()
        self.values.append(value)

    def lose_volume(self, service):
        self.compose(f"rm --stop --force {service}")
        self.sandbox.run(f"docker volume rm --force {self.name}_{service}")

    def check_hardening(self, *others):
        template = "{{.Config.User}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.State.Health.Status}}"
        found = self.docker(f"inspect --format '{template}'", *self.stateful, *others).splitlines()
        expect("user, read-only root, dropped capabilities and health", set(found), {"10001:10001 true [ALL] healthy"})

    def check_stop(self, *services):
        self.docker("stop", *services)
        expect(f"the exit codes of {services}", self.docker("wait", *services).split(), ["0"] * len(services))

    def check_logs(self, *nodes):
        """Check that each node has every acknowledged value, once and in order."""
        logs = json.loads(self.execute(self.stateful[0], "python", "-c", READ_LOGS, *nodes))
        expect("the logs", logs, dict.fromkeys(nodes, self.values))


def write_requirements(folder):
    """Require the package `recipes`, from a wheel in the folder, so that the build needs no package index."""
    name = "recipes-1-py3-none-any.whl"
    with zipfile.ZipFile(folder / name, "w") as wheel:
        wheel.writestr("recipes.py", "")
        wheel.writestr("recipes-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: recipes\nVersion: 1\n")
        wheel.writestr("recipes-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("recipes-1.dist-info/RECORD", "")
    (folder / "requirements.txt").write_text(f"--no-index\n./{name}\n")


def build(sandbox, source):
    """Build the manual's image with this shop.py."""
    folder = sandbox.directory / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "shop.py").write_text(source)
    write_requirements(folder)
    (folder / "Dockerfile").write_text(sandbox.printed("FROM redpaxos"))
    sandbox.run(f"docker build -t {sandbox.name}-shop shop")


def deploy(sandbox, project, source):
    """Keep publishing orders while the manual's command deploys this shop.py."""
    build(sandbox, source)
    with ThreadPoolExecutor() as pool:
        command = pool.submit(sandbox.run, sandbox.printed("up --wait kitchen"))
        while not command.done():
            project.publish(f"order-{len(project.values)}")
        command.result()


def check_worker(sandbox, project):
    def records(key):
        return project.execute("redis", "redis-cli", "--raw", "LRANGE", key, "0", "-1").split()

    def check_version(version):
        deploy(sandbox, project, SHOP.format(version=version))
        value = f"for-version-{version}"
        project.publish(value)
        wait_for(f"the handling of {value}", lambda: value in records("handled"))
        expect("the handled orders", records("handled"), project.values)

    with step("start a worker with a dependency, and without a volume"):
        check_version(1)
        project.check_hardening("kitchen")
        expect("the mounts", project.docker("inspect --format '{{len .Mounts}}'", "kitchen").strip(), "0")
    with step("deploy a new version, which handles each remaining order once"):
        check_version(2)
    with step("deploy a version that cannot start, and then its fix"):
        try:
            deploy(sandbox, project, "import a_missing_module")
        except CheckError as error:
            if "up --wait kitchen` exited" not in str(error):
                raise
        else:
            raise CheckError("the deploy of a version that cannot start has reported success")
        check_version(3)
    with step("stop the worker within its grace period"):
        project.check_stop("kitchen")
        expect("the versions whose four actors ran on_stop", records("stopped"), sorted(["1", "2", "3"] * 4))


def check_subclass(sandbox, project):
    with step("start a subclass without a volume"):
        build(sandbox, SHOP.format(version=4) + SUBCLASS)
        project.compose("up --wait shop")
        project.publish("for-orders")
        wait_for("its Decided", lambda: "Orders received ['for-orders']" in project.docker("logs", "shop"))


def check_actors(sandbox, project):
    with step("make actors, and publish as in the manual"):
        sandbox.run("make actors")
        project.check_hardening()
        shown = sandbox.run(sandbox.printed("PUBLISH redpaxos:actors:propose"))
        wait_for(
            "the first value", lambda: "blue" in shown or "blue" in project.execute("l1", "redpaxos", "log", "show")
        )
        project.values.append("blue")
    with step("replace an acceptor's volume"):
        project.lose_volume("a3")
        sandbox.run("make replace ACTOR=a3")
    with step("kill another acceptor and a proposer, and publish"):
        project.docker("kill", "a1", "p2")
        project.publish("after-kill")
    with step("stop each kind of actor with SIGTERM"):
        project.check_stop("p1", "l1", "a2")
    # p1 has led, so the acceptors remember its store.
    with step("restart, with a renamed proposer and a learner on new volumes"):
        sandbox.run("make down")
        sandbox.run(f"docker volume rm {project.name}_p1 {project.name}_l1")
        sandbox.run("echo P1_NAME=p3 >> docker/.env && make actors")
        project.publish("after-restart")
    check_worker(sandbox, project)
    check_subclass(sandbox, project)
    with step("read everything back"):
        project.check_logs("p3", "p2", "l1")
    with step("kill the other proposer, and publish through the renamed one"):
        project.docker("kill", "p2")
        project.publish("through-p3")
    with step("make down, while the worker and the subclass run"):
        project.compose("up --wait kitchen")
        sandbox.run("make down")
        expect("the remaining containers", sandbox.run(f"docker ps --all --quiet --filter name={project.name}"), "")


def check_nodes(sandbox, project):
    def ask_port(port, command):
        """Use the engine's loopback, because the engine may run on another machine."""
        image = project.services["redis"]["image"]
        return sandbox.run(
            f"docker run --rm --network host {image} redis-cli -p {sandbox.ports[port]} {command}"
        ).strip()

    def await_hello(value):
        wait_for(f"{value} in the log of hello", lambda: value in project.docker("logs", "hello"))

    with step("make up PUBLISH=1, publish, and use the ports of publish.yaml"):
        sandbox.run("make up PUBLISH=1")
        project.check_hardening()
        project.values.append("Hello, Paxos!")
        project.publish("private")
        await_hello("private")
        expect("the Redis servers", [ask_port(port, "PING") for port in (6391, 6392)], ["PONG"] * 2)
        expect("the gateway", ask_port(6380, "-a demo INCR count"), "1")
    with step("replace a node's volume"):
        project.lose_volume("n3")
        sandbox.run("make replace NODE=n3")
    with step("erase, trim and wipe"):
        project.execute("n1", "python", "-c", TRIM_AND_WIPE)
        project.values[:2] = [None]
    with step("kill another node and a Redis server, and publish"):
        project.docker("kill", "n1", "redis")
        project.publish("after-kill", server="redis2")
    with step("stop the gateway and a node with SIGTERM"):
        project.check_stop("port", "n2")
    with step("make down, make up, and read everything back"):
        sandbox.run("make down; make up")
        project.publish("after-restart")
        await_hello("after-restart")
        expect("wiped values in the log of hello", project.docker("logs", "hello").count("private"), 0)
        project.check_logs("n1", "n2", "n3")
    with step("back up and restore as in the manual, and read everything back"):
        sandbox.run(sandbox.printed("> demo.backup"))
        sandbox.run(sandbox.printed("< demo.backup"))
        sandbox.run("make up PUBLISH=1")
        project.check_logs("n1", "n2", "n3")
        expect("the gateway", ask_port(6380, "-a demo GET count"), "1")


def check_roles(sandbox, project):
    with step("start, and publish"):
        project.compose("up --wait")
        project.check_hardening()
        project.publish("blue")
    with step("replace an acceptor's volume"):
        project.lose_volume("a3")
        project.compose("up --detach a3")
        project.execute("a3", "redpaxos", "member", "replace", "a3", "--timeout", "60")
    with step("kill another acceptor and a proposer, and publish"):
        project.docker("kill", "a1", "p1")
        project.publish("after-kill")
    with step("restart, and read everything back"):
        project.compose("down")
        project.compose("up --wait")
        project.check_logs("p1", "p2", "l1")


CHECKS = {"actors": check_actors, "compose": check_nodes, "roles": check_roles}


def run_checks(sandbox, names):
    sandbox.run("docker/build containers")
    # The make targets use several files, so every file must prove to be private before anything is built or started.
    projects = {name: Project(sandbox, f"docker/{name}.yaml") for name in CHECKS}
    sandbox.configuration("docker/compose.yaml", "docker/publish.yaml")
    with step("build the image"):
        sandbox.run("docker/build containers docker/roles.yaml")
    try:
        for name in names:
            with projects[name] as project:
                CHECKS[name](sandbox, project)
    finally:
        sandbox.run(f"docker image rm {sandbox.name}-shop {sandbox.name} || true")


def main(names):
    if unknown := set(names) - set(CHECKS):
        sys.exit(f"make containers has no test {min(unknown)}: choose among {', '.join(CHECKS)}")
    # Exiting removes the containers, which Docker would otherwise keep restarting.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with tempfile.TemporaryDirectory() as directory:
        try:
            run_checks(Sandbox(Path(directory)), dict.fromkeys(names or CHECKS))
        except (CheckError, subprocess.TimeoutExpired) as error:
            sys.exit(str(error).strip())
    say("All container tests passed.")


if __name__ == "__main__":
    main(sys.argv[1:])
