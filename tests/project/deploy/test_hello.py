"""The service `hello` of compose.yaml becomes healthy on every healthy cluster. Its command runs as a process."""

import os
import signal
import subprocess
import sysconfig
from pathlib import Path

import pytest
import yaml

import redpaxos
from redpaxos.testing import LocalCluster
from tests.helpers.inbox import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

HELLO = yaml.safe_load((Path(__file__).parents[3] / "docker/compose.yaml").read_text())["services"]["hello"]
GREETING = "Hello, Paxos!"
SECONDS = 120


def trimmed(client):
    client.propose(GREETING, id="hello")
    client.propose("kept")
    client.trim(2)


def erased(client):
    client.propose(GREETING, id="hello")
    client.erase([1])


@pytest.mark.parametrize(
    ("prepare", "appended"),
    [
        pytest.param(lambda client: None, [GREETING], id="new"),
        pytest.param(trimmed, [], id="trimmed"),
        pytest.param(erased, [], id="erased"),
        pytest.param(lambda client: client.propose("mine", id="hello"), [], id="id taken"),
        pytest.param(lambda client: client.propose("mine"), [], id="id unknown"),
    ],
)
def test_hello_follows_every_log_and_writes_only_to_a_new_one(redis_server, tmp_path, prepare, appended):
    def localized(words):
        return [word.replace("/tmp/", f"{tmp_path}/") for word in words]

    command = localized(HELLO["entrypoint"] + HELLO["command"])
    _, *check = localized(HELLO["healthcheck"]["test"])
    path = f"{sysconfig.get_path('scripts')}:{os.defpath}"
    variables = HELLO["environment"] | {"REDPAXOS_REDIS": redis_server.url, "REDPAXOS_TIMEOUT": "60", "PATH": path}
    log = tmp_path / "log"
    with (
        LocalCluster(redis_server.url, name="demo"),
        redpaxos.connect(redis_server.url, cluster="demo", timeout=SECONDS) as client,
        log.open("w") as output,
    ):
        prepare(client)
        end = client.end_revision()
        with subprocess.Popen(command, env=variables, stdout=output, start_new_session=True) as hello:
            try:
                wait_until(lambda: subprocess.call(check) == 0, "hello is healthy", SECONDS)
                client.propose("later")
                wait_until(lambda: "later" in log.read_text(), "hello prints a new value", SECONDS)
            finally:
                os.killpg(hello.pid, signal.SIGKILL)
        assert [entry.value for entry in client.log(end)] == [*appended, "later"]
