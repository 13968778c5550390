"""--log-level, from a flag, a variable or the configuration file."""

import logging
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.options import config_option, with_client_log
from tests.config.all_options import options_of
from tests.helpers.command_line import DEADLINE_SECONDS, said


@click.command()
@config_option
@with_client_log
def logs_each_level():
    for level in (logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR):
        logging.getLogger("redpaxos.transport").log(level, "line at %d", level)


@pytest.fixture
def logged_levels(redpaxos, monkeypatch):
    monkeypatch.setitem(cli.commands, "logs", logs_each_level)
    # While the command runs, its handler also prints what other threads of this process log.
    return lambda *flags, **options: [
        line.split()[2] for line in redpaxos("logs", *flags, **options).stderr.splitlines() if "line at" in line
    ]


def test_every_command_that_connects_takes_the_common_options_of_the_manual():
    manual = (Path(__file__).parents[2] / "docs" / "configuration.md").read_text()
    table = manual.partition("| option | variable |")[2].partition("\n\n")[0]
    common = set(re.findall(r"^\| `(--[a-z-]+)`", table, re.MULTILINE))
    assert {"--log-level", "--timeout", "--secret-file"} <= common
    taken = defaultdict(set)
    for path, option in options_of():
        taken[" ".join(path)].update(option.opts)
    missing = {command: common - options for command, options in taken.items() if "--redis" in options}
    assert missing.keys() >= {"propose", "doctor", "node run", "lock run"}
    assert {command: options for command, options in missing.items() if options} == {}


def test_advice_suggests_a_similar_option(redpaxos):
    assert "--log-level" in said(redpaxos("propose", "1", "--log-levle", "debug"))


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


def test_a_client_command_rejects_an_invalid_variable_or_option(tmp_path):
    words = ["kv", "get", "a", "--cluster", "any", "--redis", f"unix://{tmp_path}/absent", "--timeout", "0.1"]
    runner = CliRunner(env={"REDPAXOS_LOG_LEVEL": "trace"})
    result = runner.invoke(cli, words)
    assert (result.exit_code, "'trace' is not one of" in result.output) == (2, True), result.output
    assert CliRunner().invoke(cli, [*words, "--log-level", "loud"]).exit_code == 2
