"""What `redpaxos lock run` provides to its command: connection options, and a watchdog that stops it if it hangs."""

import math
import os
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from redpaxos.cli.child_environment import environment_of
from redpaxos.cli.options import Cluster
from redpaxos.cli.watchdog import Watchdog
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport
from tests.helpers.command_line import Redpaxos
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server

REDPAXOS = f"{shlex.quote(sys.executable)} -P -m redpaxos"


@pytest.fixture(scope="module")
def secret_file(redis_server: RedisServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Start a node whose cluster has a secret, and return the file with the secret."""
    directory = tmp_path_factory.mktemp("secret")
    file = directory / "secret"
    file.write_text("long enough for everybody\n")
    config = NodeConfig("n1", "secret", ("n1",), secret=b"long enough for everybody")
    node = Node(config, open_transport(redis_server.unix_url), disk_stores(directory, config))
    node.start()
    yield file
    node.stop()


@pytest.mark.parametrize(
    "given", ["option", "configuration file", "variable", pytest.param("pipe", marks=pytest.mark.needs("Linux"))]
)
@pytest.mark.slow
def test_a_command_reaches_the_cluster_from_any_directory_however_the_secret_was_given(
    given: str, redpaxos: Redpaxos, redis_server: RedisServer, secret_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(secret_file.parent)
    options, environment = ["--cluster", "secret", "--redis", redis_server.unix_url], {}
    if given == "option":
        options += ["--secret-file", "secret"]
    elif given == "configuration file":
        Path("redpaxos.toml").write_text(
            f'cluster = "secret"\nredis = "{redis_server.unix_url}"\nsecret_file = "secret"\n'
        )
        options = ["--config", "redpaxos.toml"]
    elif given == "variable":
        environment = {"REDPAXOS_SECRET_FILE": "secret"}
    else:
        read, write = os.pipe()
        os.write(write, secret_file.read_bytes())
        os.close(write)
        options += ["--secret-file", f"/dev/fd/{read}"]
    done = redpaxos(
        "lock", "run", "job", *options, "--", "sh", "-c", f"cd / && {REDPAXOS} kv put '{given}' 1", env=environment
    )
    assert done.exit_code == 0, done.stderr


def test_a_command_finds_the_same_configuration_file_if_it_reads_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("mine.toml").touch()
    cluster = Cluster("c", ("redis://",), b"", config_file="mine.toml")
    assert "REDPAXOS_CONFIG" not in environment_of(cluster)
    monkeypatch.setenv("REDPAXOS_CONFIG", "other.toml")
    assert environment_of(cluster)["REDPAXOS_CONFIG"] == str(tmp_path / "mine.toml")


def test_files_in_the_address_are_found_from_any_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    url = "rediss://:ssl_certfile=x@host?ssl_ca_certs=ca.pem&ssl_certfile=/etc/mine.pem&ssl_keyfile=keys/mine%20key"
    expected = f"rediss://:ssl_certfile=x@host?ssl_ca_certs={tmp_path}/ca.pem&ssl_certfile=/etc/mine.pem&ssl_keyfile={tmp_path}/keys/mine%20key"
    assert environment_of(Cluster("c", (url,), b""))["REDPAXOS_REDIS"] == expected


@pytest.mark.slow
def test_a_command_that_hangs_is_stopped_and_the_lock_is_free(cluster: Redpaxos) -> None:
    hangs = cluster("lock", "run", "hangs", "--watchdog", "0.2", "--", "sleep", "60")
    assert (hangs.exit_code, hangs.stderr) == (
        5,
        "redpaxos: stopping the command: no watchdog heartbeat for 0.2 s\n",
    )
    assert cluster("lock", "run", "hangs", "--wait", "0", "--", "true").exit_code == 0


def test_a_command_may_be_silent_until_the_watchdog_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(
        monotonic=lambda: clock.seconds, time=lambda: clock.seconds + clock.set_to, seconds=0.0, set_to=1e9
    )
    monkeypatch.setattr("redpaxos.cli.watchdog.time", clock)
    with Watchdog(60.0) as watchdog:
        file = Path(watchdog.start()["REDPAXOS_WATCHDOG_FILE"])
        clock.seconds = 50.0
        assert watchdog.seconds_left() == 10.0
        file.touch()
        os.utime(file, (0, 1e9 + 55.0))
        clock.seconds = 100.0
        assert watchdog.seconds_left() == 15.0
        # The clock is changed after the command has touched the file.
        os.utime(file, (0, 1e9 + 110.0))
        clock.seconds, clock.set_to = 120.0, 2e9
        assert watchdog.seconds_left() == 40.0
        os.utime(file, (0, 2e9 + 130.0))
        clock.seconds, clock.set_to = 140.0, 0.0
        assert watchdog.seconds_left() == 60.0


def test_without_a_watchdog_a_command_may_be_silent_forever() -> None:
    with Watchdog() as watchdog:
        assert watchdog.start() == {}
        assert watchdog.seconds_left() == math.inf
