"""An unknown setting, key, flag, keyword or variable is reported in every place, and never ignored silently.

The examples are names that an upgraded installation may still have.
"""

import asyncio

import pytest

import redpaxos.asyncio
from redpaxos import AddressError, connect, serve
from redpaxos.actors import Acceptor, memory_network, redis_network
from redpaxos.config import variables
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.settings import Settings
from redpaxos.testing import LocalCluster
from tests.helpers.logs import messages_from

SETTINGS = [
    *("kept_entry_count", "kept_entry_bytes", "kept_entry_days", "kept_id_days"),
    *("patience_seconds", "tell_seconds", "ask_seconds", "highest_release"),
]
CLIENT_OPTIONS = ["login_file", "login_command"]
OPTIONS = [*CLIENT_OPTIONS, "calculator"]


@pytest.fixture(autouse=True)
def _nothing_reported(monkeypatch):
    monkeypatch.setattr(variables, "_reported", set())


@pytest.fixture
def url(tmp_path):
    """The URL of a server that does not exist."""
    return f"unix://{tmp_path}/absent"


@pytest.mark.parametrize(
    ("table", "name"), [*(("[settings]", name) for name in SETTINGS), *(("", name) for name in OPTIONS)]
)
def test_an_unknown_key_in_the_file_stops_every_reader(redpaxos, tmp_path, monkeypatch, table, name):
    file = tmp_path / "redpaxos.toml"
    file.write_text(f"{table}\n{name} = 12\n")
    monkeypatch.setenv("REDPAXOS_CONFIG", str(file))
    message = f"unknown key {name!r}"
    for command in (("node", "run", "n1"), ("actor", "run", "acceptor", "a1"), ("gateway", "run"), ("status",)):
        result = redpaxos(*command)
        assert (result.exit_code, message in result.stderr) == (2, True), result.output
    for start in (connect, serve, redis_network):
        with pytest.raises(AddressError, match=message):
            start()


@pytest.mark.parametrize("name", SETTINGS)
def test_an_unknown_setting_in_a_program_is_an_error(url, tmp_path, name):
    settings = {name: 12}
    for start in (
        lambda: serve("n1", cluster="demo", members=["n1"], redis=url, data_dir=tmp_path, settings=settings),
        lambda: redis_network(url, settings=settings),
        lambda: Acceptor.start(memory_network(), 1, [1], settings=settings),
        lambda: LocalCluster("memory", settings=settings),
    ):
        with pytest.raises((AddressError, ConfigurationError), match=f"there is no setting {name!r}"):
            start()
    with pytest.raises(TypeError, match=name):
        Settings(**settings)


@pytest.mark.parametrize("name", CLIENT_OPTIONS)
def test_an_unknown_keyword_is_an_error(url, name):
    async def serve_in_loop(**options):
        await redpaxos.asyncio.serve("n1", **options)

    for start in (
        connect,
        redpaxos.asyncio.connect,
        serve,
        lambda **options: asyncio.run(serve_in_loop(**options)),
        lambda **options: redis_network(url, **options),
        lambda **options: Acceptor.start(memory_network(), 1, [1], **options),
    ):
        with pytest.raises(TypeError, match=name):
            start(**{name: "x"})


@pytest.mark.parametrize(
    ("words", "unknown"),
    [
        ("node run n1 --login-file x", "--login-file"),
        ("actor run acceptor a1 --login-command x", "--login-command"),
        ("status --login-file x", "--login-file"),
        ("lock run name --login-command x true", "--login-command"),
        ("consumer run name --login-file x true", "--login-file"),
        ("gateway run --calculator x", "--calculator"),
        ("port run", "port"),
    ],
)
def test_an_unknown_flag_or_command_is_a_usage_error(redpaxos, url, words, unknown):
    result = redpaxos(*words.split(), env={"REDPAXOS_CLUSTER": "demo", "REDPAXOS_REDIS": url})
    assert (result.exit_code, "No such" in result.stderr, unknown in result.stderr) == (2, True, True), result.output


@pytest.mark.parametrize(
    "name",
    [
        *map(str.upper, OPTIONS),
        *("NODE_RUN_LOGIN_FILE", "STATUS_LOGIN_COMMAND", "GATEWAY_RUN_CALCULATOR", "PORT_RUN_LISTEN"),
    ],
)
def test_the_command_line_warns_of_an_unknown_variable(redpaxos, name):
    result = redpaxos("gateway", "hash", input="x", env={f"REDPAXOS_{name}": "x"})
    assert f"warning: unknown environment variable REDPAXOS_{name} is ignored" in result.stderr


@pytest.mark.parametrize("name", CLIENT_OPTIONS)
@pytest.mark.parametrize("place", ["connect", "connect with a URL", "env", "serve", "redis_network"])
def test_a_program_is_warned_of_an_unknown_variable(url, monkeypatch, caplog, name, place):
    variable = f"REDPAXOS_{name.upper()}"
    if place != "env":
        monkeypatch.setenv(variable, "x")
    starts = {
        "connect": connect,
        "connect with a URL": lambda: connect(url, cluster="no such name!"),
        "env": lambda: connect(env={variable: "x"}),
        "serve": serve,
        "redis_network": lambda: Acceptor.start(redis_network(url), "no such name!", [1]),
    }
    with pytest.raises(AddressError):
        starts[place]()
    (warning,) = messages_from(caplog, "variables")
    assert warning.startswith(f"unknown environment variable {variable} is ignored")
