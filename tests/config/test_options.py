"""Durations, shared configuration files, environment variables, help and shell completion."""

import math

import click
import pytest
from click.shell_completion import ShellComplete

from redpaxos.cli import cli
from redpaxos.cli.completion import BashCompletion
from redpaxos.cli.options import Seconds
from redpaxos.config.options import read_config, read_options, timeout_in
from redpaxos.gateway.passwords import DECOY
from redpaxos.gateway.users import read_users
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.settings import Settings
from redpaxos.support.text import parse_duration
from tests.config.all_options import options_of
from tests.helpers.command_line import lines_of, said

DURATIONS = {
    "2.5": 2.5,
    "500ms": 0.5,
    "10s": 10,
    "5m": 300,
    "1.5h": 5400,
    "30d": 2592000,
    "1h30m": 5400,
    "1m5ms": 60.005,
}


@pytest.mark.parametrize(("text", "seconds"), DURATIONS.items())
def test_a_duration_means_the_same_in_every_option_a_variable_and_the_file(text, seconds, tmp_path, monkeypatch):
    types = [option.type for _, option in options_of() if isinstance(option.type, Seconds | type(click.FLOAT))]
    assert {each.convert(text, None, None) for each in types} == {seconds}
    (tmp_path / "c.toml").write_text(f'timeout = "{text}"')
    assert read_config(tmp_path / "c.toml").timeout == seconds
    monkeypatch.setenv("REDPAXOS_TIMEOUT", text)
    assert timeout_in(read_options(), 1) == seconds


@pytest.mark.parametrize("text", ["", " ", "s", "1M", "1h30", "5s5s", "-5s", "1,5s", "1y"])
def test_an_ambiguous_duration_is_invalid(text):
    assert math.isnan(parse_duration(text))


def test_a_duration_is_converted_to_the_unit_of_its_setting(tmp_path):
    (tmp_path / "c.toml").write_text('[settings]\nheartbeat-seconds = "50ms"\nretention_days = "36h"')
    settings = read_config(tmp_path / "c.toml").settings
    assert (settings.heartbeat_seconds, settings.retention_days) == (0.05, 1.5)


@pytest.mark.parametrize(
    ("text", "size"), [("4096", 4096), ("64KiB", 65536), ("1.5 mb", 1_500_000), ("2 MiB", 2 << 20)]
)
def test_every_size_in_the_file_may_have_a_unit(tmp_path, text, size):
    names = [name for name in Settings.__struct_fields__ if name.endswith("_bytes")]
    (tmp_path / "c.toml").write_text("[settings]\n" + "".join(f'{name} = "{text}"\n' for name in names))
    settings = read_config(tmp_path / "c.toml").settings
    assert {getattr(settings, name) for name in names} == {size}


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        ('"lots"', "such as 500MB"),
        ('"-1MB"', "such as 500MB"),
        ('"0.5"', "such as 500MB"),
        ('"0MB"', "above 0"),
        ("64mb", "at line 2, column 20"),
    ],
)
def test_an_invalid_size_is_explained(tmp_path, value, advice):
    (tmp_path / "c.toml").write_text(f"[settings]\nsnapshot_bytes = {value}")
    with pytest.raises(ConfigurationError, match=advice):
        read_config(tmp_path / "c.toml")


@pytest.mark.server
@pytest.mark.slow
def test_a_ttl_with_units_reaches_the_store(cluster):
    assert cluster("kv", "put", "a", "1", "--ttl", "2h", env={"REDPAXOS_TIMEOUT": "1m"}).exit_code == 0
    assert cluster("kv", "txn", '{"then": [["put", "b", "1", {"ttl": "2h"}]]}').exit_code == 0
    (found,) = lines_of(cluster("kv", "txn", '{"then": [["ttl", "a"], ["ttl", "b"]]}', "-o", "json"))
    assert [round(result["ttl"] / 3600) for result in found["results"]] == [2, 2]


@pytest.mark.server
def test_only_an_offline_backup_uses_the_machines_of_a_shared_file(cluster, tmp_path):
    (tmp_path / "c.toml").write_text('machines = "votes=only_on_nodes:Votes"')
    backup = ("backup", str(tmp_path / "saved"), "--config", str(tmp_path / "c.toml"))
    assert cluster(*backup).exit_code == 0
    assert "only_on_nodes" in said(cluster(*backup, "--data-dir", str(tmp_path)))


def test_elect_ignores_the_gateway_address_in_a_shared_file(tmp_path):
    (tmp_path / "c.toml").write_text('cluster = "c"\nlisten = "127.0.0.1:6380"')
    parsed = cli.commands["elect"].make_context("elect", ["chief", "a", "--config", str(tmp_path / "c.toml")]).params
    assert (parsed["cluster_name"], parsed["listen"]) == ("c", False)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_the_users_file_is_read_as_editors_save_it(tmp_path, encoding, newline):
    (tmp_path / "u.toml").write_text(f'[users.a]\npassword = "{DECOY}"\nkeys = ["é"]\n', encoding, newline=newline)
    assert read_users(tmp_path / "u.toml")[b"a"].keys == ("é",)


@pytest.mark.parametrize("typo", ["CLUSTR", "SECRET", "KV_PUT_TTL", "VERSION"])
def test_an_unknown_variable_gets_a_warning_without_its_value(redpaxos, monkeypatch, typo):
    monkeypatch.setattr("redpaxos.config.variables._reported", set())
    result = redpaxos("gateway", "hash", input="x", env={f"REDPAXOS_{typo}": "hunter2"})
    assert result.exit_code == 0
    assert f"REDPAXOS_{typo} is ignored" in said(result)
    assert "hunter2" not in result.output


def test_known_variables_and_those_of_kubernetes_services_get_no_warning(redpaxos):
    links = ("PORT", "PORT_9400_TCP_ADDR", "SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP")
    names = ("LOCK_TOKEN", "LISTEN", "REDIS_IMAGE", *links, *(f"REDIS_{link}" for link in links))
    assert redpaxos("gateway", "hash", input="x", env={f"REDPAXOS_{name}": "1" for name in names}).stderr == ""


def test_every_path_option_completes():
    shell = ShellComplete(cli, {}, "redpaxos", "_REDPAXOS_COMPLETE")
    completed = {
        (option.metavar, *(item.type for item in shell.get_completions([*path, option.opts[0]], "")))
        for path, option in options_of()
        if option.metavar in ("FILE", "DIR", "PROGRAM")
    }
    assert completed == {("FILE", "file"), ("DIR", "dir"), ("PROGRAM", "file")}


def test_bash_completes_a_path_after_an_equals_sign(monkeypatch):
    monkeypatch.setenv("COMP_WORDS", "redpaxos status --config = co")
    monkeypatch.setenv("COMP_CWORD", "4")
    assert BashCompletion(cli, {}, "redpaxos", "_REDPAXOS_COMPLETE").complete().strip() == "file,co"


def test_the_help_lists_every_command_with_paxos_first_and_explains_every_option(redpaxos):
    listed = redpaxos("--help").stdout.partition("Run Paxos:")[2]
    assert [name for name in cli.commands if f"\n  {name} " not in listed] == []
    assert all(option.help for _, option in options_of())
    assert "redpaxos node run n1" in redpaxos("node", "run", "--help").stdout
