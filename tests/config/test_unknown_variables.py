"""Every entry point warns once of an unknown REDPAXOS_* variable, and never shows its value."""

import asyncio
import os

import pytest

import redpaxos.asyncio
from redpaxos import AddressError, connect, serve, textbook
from redpaxos.client.shared import client_of
from redpaxos.config import variables
from redpaxos.config.options import ConfigFile
from tests.helpers.logs import messages_from

WARNING = "unknown environment variable REDPAXOS_SECRET is ignored"


@pytest.fixture(autouse=True)
def _nothing_reported(monkeypatch):
    monkeypatch.setattr(variables, "_reported", set())


async def awaited(start):
    await start()


@pytest.mark.parametrize(
    "enter",
    [
        connect,
        lambda: connect("redis://127.0.0.1:1", cluster="no such name!"),
        serve,
        lambda: asyncio.run(awaited(redpaxos.asyncio.connect)),
        lambda: asyncio.run(awaited(redpaxos.asyncio.serve)),
        lambda: client_of(None),  # The drop-in clients, the schedulers and `once` connect through this.
        lambda: textbook.Acceptor.start(textbook.memory_network(), "no such name!", ["a"]),
    ],
)
def test_a_program_is_warned_once_even_if_it_cannot_start(enter, monkeypatch, caplog):
    monkeypatch.setenv("REDPAXOS_SECRET", "hunter2")
    for _ in range(2):
        with pytest.raises(AddressError):
            enter()
    assert messages_from(caplog, "variables") == [WARNING]


def test_the_command_line_warns_of_any_name_and_the_library_does_not_repeat_it(redpaxos, monkeypatch, caplog):
    monkeypatch.setenv("REDPAXOS_SECRET", "hunter2")
    monkeypatch.setenv("REDPAXOS_COLOUR\x1b", "hunter2")
    monkeypatch.setenv("REDPAXOS_REDIS_PORT", "7000")
    monkeypatch.setenv("REDPAXOS_HEARTBEAT_SECONDS", "1")
    monkeypatch.setenv("REDPAXOS_EMPTY", "")
    result = redpaxos("gateway", "hash", input="x")
    assert len(result.stderr.splitlines()) == 4
    for expected in (WARNING, "REDPAXOS_COLOUR\\x1b is ignored", "REDPAXOS_REDIS_PORT is", "_SECONDS is"):
        assert expected in result.stderr
    assert "hunter2" not in result.output
    variables.warn_of_unknown_variables(os.environ)
    assert messages_from(caplog, "variables") == []


def test_the_known_variables_are_the_keys_of_the_file():
    assert {name.lower() for name in variables.OPTIONS} ^ set(ConfigFile.__struct_fields__) == {"config", "settings"}
