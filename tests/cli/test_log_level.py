"""--log-level, from a flag, a variable or the configuration file."""

import logging
import subprocess
import sys

import click
import pytest

from redpaxos.cli import cli
from redpaxos.cli.options import config_option, with_client_log
from tests.cli.conftest import DEADLINE_SECONDS, said
from tests.cli.test_options import options_of


@click.command()
@config_option
@with_client_log
def logs_each_level():
    for level in (logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR):
        logging.getLogger("redpaxos.transport").log(level, "line at %d", level)


@pytest.fixture
def logged_levels(redpaxos, monkeypatch):
    monkeypatch.setitem(cli.commands, "logs", logs_each_level)
    return lambda *flags, **options: [
        line.split()[2] for line in redpaxos("logs", *flags, **options).stderr.splitlines()
    ]


def test_every_long_running_command_has_the_option():
    commands = {" ".join(path) for path, option in options_of() if "--log-level" in option.opts}
    servers = {"node run", "gateway run", "port run"}
    assert commands == {*servers, "lock run", "elect", "kv watch", "log tail", "log slots", "trace", "status"}


def test_the_level_comes_from_a_flag_a_variable_or_the_file(logged_levels, tmp_path):
    (tmp_path / "c.toml").write_text('log-level = "error"')
    file = ("--config", str(tmp_path / "c.toml"))
    assert logged_levels(*file) == ["ERROR"]
    assert logged_levels(*file, env={"REDPAXOS_LOG_LEVEL": "WARN"}) == ["WARNING", "ERROR"]
    assert logged_levels(*file, "--log-level", "debug") == ["DEBUG", "INFO", "WARNING", "ERROR"]


def test_an_unknown_level_is_a_usage_error(redpaxos):
    result = redpaxos("node", "run", "n1", "--members", "n1", "--cluster", "c", "--log-level", "loud")
    assert result.exit_code == 2
    assert "'loud' is not one of debug, info" in said(result)


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize(("flags", "has_info"), [((), True), (("--log-level", "warning"), False)])
def test_a_node_logs_from_its_level_up(redis_server, tmp_path, flags, has_info):
    command = [sys.executable, "-m", "redpaxos", "node", "run", "n1", "--members", "n1", *flags]
    command += ["--cluster", f"level-{has_info}", "--redis", redis_server.unix_url, "--data-dir", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as node:
        try:
            assert "is up" in node.stdout.readline()
            node.terminate()
            _, log = node.communicate(timeout=DEADLINE_SECONDS)
        finally:
            node.kill()
    assert (" INFO " in log) == has_info
