"""Redis credentials from a file or a command, given as a flag, a variable, a configuration key or an argument."""

import asyncio
import sys
from types import SimpleNamespace

import pytest

from redpaxos import AddressError, connect, serve
from redpaxos.asyncio import connect as connect_for_tasks
from redpaxos.cli.child_process import Supervised
from redpaxos.config.options import servers_in
from redpaxos.transport.base import ServerStats, TransportStats
from redpaxos.transport.credentials import WithLogin
from redpaxos.transport.redis import threaded
from tests.helpers.command_line import said
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def locked(tmp_path_factory):
    """Start a node on a server that requires authentication. Yield the server's URL and the file with the password."""
    (file := tmp_path_factory.mktemp("login") / "the login").write_text("hush\n")
    with RedisServer() as server:
        server.cli("ACL", "SETUSER", "app", "on", ">hush", "+@all", "allchannels")
        server.cli("ACL", "SETUSER", "default", "off")
        url = f"redis://app@127.0.0.1:{server.port}"
        with serve(
            "n1", cluster="c", members=["n1"], redis=url, data_dir=file.parent / "n1", credentials_command=["cat", file]
        ):
            with connect(url, cluster="c", credentials_file=file, timeout=60) as client:
                client.kv.put("colour", "blue")
            yield url, file


@pytest.mark.parametrize("name", ["credentials_file", "credentials_command"])
def test_credentials_can_come_from_a_flag_a_variable_a_key_or_an_argument(
    name, locked, redpaxos, monkeypatch, tmp_path
):
    url, file = locked
    value = str(file) if name == "credentials_file" else f"cat '{file}'"
    (config := tmp_path / "config.toml").write_text(
        f"{name} = {value if name == 'credentials_file' else ['cat', str(file)]!r}"
    )
    get = ("kv", "get", "colour", "--cluster", "c", "--redis", url, "--timeout", "60")
    assert "blue" in redpaxos(*get, "--" + name.replace("_", "-"), value).stdout
    for variable, given in ((f"REDPAXOS_{name.upper()}", value), ("REDPAXOS_CONFIG", str(config))):
        with monkeypatch.context() as changed:
            changed.setenv(variable, given)
            changed.setenv("REDPAXOS_REDIS", url)
            assert "blue" in redpaxos(*get).stdout
            with connect(cluster="c", timeout=60) as client:
                assert client.kv.get("colour").value == b"blue"

    async def read():
        async with connect_for_tasks(cluster="c", timeout=60, **{name: value}) as client:
            return (await client.kv.get("colour")).value

    monkeypatch.setenv("REDPAXOS_REDIS", url)
    monkeypatch.setenv(
        "REDPAXOS_CREDENTIALS_FILE" if name == "credentials_command" else "REDPAXOS_CREDENTIALS_COMMAND", "overridden"
    )
    assert asyncio.run(read()) == b"blue"


def test_the_command_runs_without_a_shell():
    assert servers_in({"credentials_command": "echo $HOME `id` ; '*' >x"}, "").command == (
        "echo",
        "$HOME",
        "`id`",
        ";",
        "*",
        ">x",
    )


@pytest.mark.parametrize(
    ("options", "code", "words"),
    [
        (("--credentials-command", "echo 'hush"), 2, "balanced quotes"),
        (("--credentials-command", " "), 2, "a program and its arguments"),
        (("--credentials-command", "echo hush", "--credentials-file", "f"), 2, "either"),
        (("--credentials-command", "false hush"), 4, "the credentials command false: it exited with code 1"),
        (("--credentials-command", "PASSWORD=hush fetch"), 4, "the credentials command PASSWORD: No such file"),
        (("--credentials-command", "echo hush too"), 4, "check what the credentials command echo returns"),
        (("--credentials-file", "/no/such/file"), 4, "the credentials file /no/such/file: No such file"),
    ],
)
def test_failed_authentication_prints_one_line_without_the_secret(options, code, words, locked, redpaxos):
    done = redpaxos("kv", "get", "colour", "--cluster", "c", "--redis", locked[0], "--timeout", "60", *options)
    assert (done.exit_code, words in said(done), "hush" in done.output) == (code, True, False), done.output
    assert "Redis is running" not in said(done)


def test_a_command_that_is_slower_than_the_timeout_is_named(locked, redpaxos, monkeypatch):
    monkeypatch.setattr(threaded, "ANSWER_SECONDS", 0.0)
    done = redpaxos(
        "kv",
        "get",
        "colour",
        "--cluster",
        "c",
        "--redis",
        locked[0],
        "--timeout",
        "0.01",
        "--credentials-command",
        "sleep 2",
    )
    assert "the --credentials-command may be slow" in said(done)


def test_credentials_of_the_wrong_type_are_rejected(locked, tmp_path, redpaxos):
    for given in ({"credentials_file": 3}, {"credentials_command": 3}, {"credentials_command": ["cat", 3]}):
        with pytest.raises(AddressError, match="credentials"):
            connect(locked[0], cluster="c", **given)
    (config := tmp_path / "config.toml").write_text("credentials_command = ['echo', 'hush', 3]")
    assert said(redpaxos("status", "--config", str(config))).endswith(
        "credentials_command = …: credentials_command must be text, or a list of texts"
    )


@pytest.mark.slow
def test_the_command_under_a_lock_gets_the_credentials_in_any_directory(locked, redpaxos, monkeypatch):
    url, file = locked
    monkeypatch.chdir(file.parent)
    inner = ("sh", "-c", 'cd / && "$0" -P -m redpaxos kv get colour --timeout 60', sys.executable)
    done = redpaxos(
        "lock", "run", "job", "--cluster", "c", "--redis", url, "--credentials-file", file.name, "--", *inner
    )
    assert done.exit_code == 0, done.stderr


def test_a_lock_is_not_held_for_an_agent_left_by_the_credentials_command(tmp_path):
    # The agent lives until the pipe gets a writer.
    script = ("sh", "-c", 'mkfifo "$0"; (read line < "$0") & echo hush', str(pipe := tmp_path / "pipe"))
    with Supervised(("true",)) as supervised:
        assert WithLogin("", command=script).login_for("here:1", None).get().words == (b"hush",)
        try:
            supervised.start()
            assert supervised.wait(20) == 0
        finally:
            pipe.write_text("end\n")


@pytest.mark.parametrize(
    ("command", "variables", "seconds"),
    [
        ("trace", {}, 10),
        ("trace", {"REDPAXOS_TIMEOUT": "20"}, 20),
        ("kv watch --timeout 30", {}, 30),
        ("status", {}, 10),
        ("member list", {}, 10),
        ("status --timeout 3", {}, 3),
        ("status --check --node n1", {}, 1),
    ],
)
def test_each_command_waits_for_authentication_in_progress(command, variables, seconds, redpaxos, monkeypatch):
    waits = []

    def open_in_vain(servers, wait_seconds):
        waits.append(wait_seconds)
        stats = TransportStats((ServerStats("here:1", "not connected yet", 0),), 0, 0, 0)
        return SimpleNamespace(stats=lambda: stats, close=lambda: None)

    monkeypatch.setattr("redpaxos.cli.options.open_transport", open_in_vain)
    done = redpaxos(*command.split(), "--cluster", "c", "--credentials-command", "slow", env=variables)
    assert (waits, done.exit_code) == ([seconds], 4)
    assert "the --credentials-command may be slow" in said(done)
