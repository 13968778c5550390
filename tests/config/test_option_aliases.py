"""The former names of options, settings and status fields keep working silently, and are not in the help."""

import asyncio
import os

import click
import pytest

from redpaxos import AddressError, connect
from redpaxos.asyncio import connect as connect_for_tasks
from redpaxos.cli import cli
from redpaxos.cli.child_environment import environment_of
from redpaxos.cli.options import Cluster
from redpaxos.client.environment import Target
from redpaxos.config.options import read_config, read_options
from redpaxos.node.options import _gather
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.settings import Settings
from redpaxos.testing.cluster import changed_settings
from tests.helpers.command_line import lines_of
from tests.helpers.former_names import OPTIONS, each_setting

each_option = pytest.mark.parametrize(("alias", "name"), OPTIONS.items())


def flag(name):
    return "--" + name.replace("_", "-")


def parse(*arguments):
    command = cli.commands["gateway"].commands["run"]
    return command.make_context("run", ["--cluster", "c", *arguments], auto_envvar_prefix="REDPAXOS_GATEWAY_RUN").params


@each_option
def test_flags_override_variables_and_variables_override_the_file_under_either_name(alias, name, monkeypatch, tmp_path):
    for first, second in ((alias, name), (name, alias)):
        (tmp_path / "c.toml").write_text(f'{first.replace("_", "-")} = "file"')
        with monkeypatch.context() as patch:
            patch.setenv("REDPAXOS_CONFIG", str(tmp_path / "c.toml"))
            assert parse()[name] == read_options()[name] == "file"
            patch.setenv(f"REDPAXOS_{second.upper()}", "variable")
            assert parse()[name] == read_options()[name] == "variable"
            assert parse(flag(first), "flag")[name] == "flag"
            assert parse(flag(first), "")[name] == ""


@each_option
def test_an_alias_is_silent_and_hidden(alias, name, redpaxos, monkeypatch):
    monkeypatch.setenv(f"REDPAXOS_GATEWAY_RUN_{alias.upper()}", "value")
    assert parse()[name] == "value"
    result = redpaxos("gateway", "run", "--help", env={f"REDPAXOS_{alias.upper()}": "value"})
    assert (flag(name) in result.stdout, flag(alias) in result.stdout, result.stderr) == (True, False, "")


@each_option
def test_both_names_of_an_option_must_agree(alias, name, monkeypatch, tmp_path):
    assert parse(flag(alias), "a", flag(name), "a")[name] == "a"
    with pytest.raises(click.UsageError, match=f"{flag(alias)} is an alias of {flag(name)}"):
        parse(flag(alias), "a", flag(name), "b")
    (tmp_path / "c.toml").write_text(f'{alias} = "a"\n{name} = "b"')
    with pytest.raises(ConfigurationError, match=f"{alias} is an alias of {name}"):
        read_config(tmp_path / "c.toml")
    monkeypatch.setenv(f"REDPAXOS_{alias.upper()}", "a")
    monkeypatch.setenv(f"REDPAXOS_{name.upper()}", "b")
    for read in (parse, read_options):
        with pytest.raises((click.UsageError, AddressError), match=f"REDPAXOS_{alias.upper()} is an alias of"):
            read()


@pytest.mark.parametrize("alias", ["login_file", "login_command"])
def test_connect_and_serve_take_an_alias(alias, monkeypatch):
    name = OPTIONS[alias]
    monkeypatch.setattr(Target, "connect", lambda target, transport: (target.servers.file, target.servers.command))
    assert connect(cluster="c", **{alias: "a"}) == connect(cluster="c", **{name: "a"})
    assert _gather("n1", {alias: "a", name: None})[name] == "a"

    async def connect_in_task(**options):
        await connect_for_tasks(**options)

    both = {"cluster": "c", alias: "a", name: "b"}
    for start in (lambda: connect(**both), lambda: _gather("n1", both), lambda: asyncio.run(connect_in_task(**both))):
        with pytest.raises(AddressError, match="is an alias of"):
            start()


@each_setting
def test_the_alias_of_a_setting_works_in_the_file_and_in_a_mapping(alias, name, tmp_path):
    file = tmp_path / "c.toml"
    file.write_text(f"[settings]\n{alias} = 4")
    assert read_config(file).settings == Settings(**{name: 4})
    assert _gather("n1", {"config": file, "settings": {alias: 5}})["settings"][name] == 5
    assert changed_settings(Settings(**{name: 4}), {alias: 5}) == Settings(**{name: 5})
    file.write_text(f"[settings]\n{alias} = 4\n{name} = 5")
    with pytest.raises(ConfigurationError, match=f"{alias} is an alias of {name}"):
        read_config(file)


def test_the_command_of_lock_run_gets_variables_that_every_release_reads(monkeypatch):
    cluster = Cluster("c", ("redis://127.0.0.1:1",), b"", credentials_file="file")
    assert "REDPAXOS_CREDENTIALS_FILE" not in environment_of(cluster)
    monkeypatch.setenv("REDPAXOS_CREDENTIALS_FILE", "file")
    variables = environment_of(cluster)
    assert variables["REDPAXOS_LOGIN_FILE"] == variables["REDPAXOS_CREDENTIALS_FILE"] == os.path.abspath("file")


@pytest.mark.server
@pytest.mark.parametrize("command", ["status", "status --check --node n1", "health"])
@pytest.mark.slow
def test_json_output_has_both_names_of_the_health_field(cluster, command):
    (output,) = lines_of(cluster(*command.split(), "-o", "json", "--timeout", "20"))
    assert output["well"] is output["healthy"]
