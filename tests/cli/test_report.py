"""`redpaxos report` gathers what it can, and nothing that is secret. Every secret here has the word "hush"."""

import json

import pytest

from redpaxos.admin.bug_report import cluster_status
from redpaxos.version import __version__
from tests.helpers.command_line import MEMBERS, lines_of, said
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server


def report_of(result):
    assert result.exit_code == 0, result.output
    assert "hush" not in result.output
    (report,) = lines_of(result)
    assert report["versions"]["redpaxos"] == __version__
    return report


def test_it_has_versions_settings_servers_and_nodes_but_no_key_or_value(cluster, tmp_path):
    (tmp_path / "n1.toml").write_text('members = ["n1", "n2", "n3"]\n[settings]\nheartbeat_seconds = 0.07\n')
    assert cluster("kv", "put", "hush", "hush").exit_code == 0
    options = ("--config", str(tmp_path / "n1.toml"), "--timeout", "20", "-o", "json")
    report = report_of(cluster("report", *options, env={"REDPAXOS_STORAGE": "sqlite"}))
    assert {"python", "sqlite", "redis", "pykka"} <= report["versions"].keys()
    assert report["options"] == {"cluster": "cli", "members": "n1,n2,n3", "storage": "sqlite", "redis": "(left out)"}
    assert report["settings"] == {"heartbeat_seconds": 0.07}
    (server,) = report["servers"].values()
    assert server["version"].startswith(("redis ", "valkey "))
    assert report["status"]["healthy"]
    assert tuple(report["status"]["nodes"]) == MEMBERS
    assert "leading" in {actors["proposer"]["phase"] for actors in report["status"]["nodes"].values()}


@pytest.mark.slow
def test_without_nodes_it_reports_the_server_and_no_password_or_secret(redpaxos, tmp_path):
    (tmp_path / "secret").write_text("hush")
    with RedisServer() as server:
        server.cli("CONFIG", "SET", "requirepass", "hush")
        url = f"redis://:hush@127.0.0.1:{server.port}?socket_timeout=60"
        options = ("--cluster", "demo", "--redis", url, "--secret-file", str(tmp_path / "secret"))
        report = report_of(redpaxos("report", *options, "-o", "json"))
    assert report["options"]["secret_file"] == "(left out)"
    assert report["servers"][f"127.0.0.1:{server.port}"]["login"].startswith("ok: accepted, from the URL")
    assert report["status"]["line"].startswith("no node responds")


def test_the_text_has_the_changed_settings(redpaxos, tmp_path):
    (tmp_path / "n1.toml").write_text("[settings]\nretention_entries = 5000\n")
    options = ("--config", str(tmp_path / "n1.toml"), "--redis", f"unix://{tmp_path}/none", "--timeout", "0.2")
    result = redpaxos("report", "--cluster", "demo", *options)
    assert "settings:\n  retention_entries: 5000\nservers:\n" in result.stdout


def test_without_redis_it_prints_the_rest_and_why(redpaxos, tmp_path):
    result = redpaxos("report", "--cluster", "demo", "--redis", f"unix://{tmp_path}/none?password=hush")
    assert result.exit_code == 0
    assert "hush" not in result.output
    assert result.stdout.startswith(f"versions:\n  redpaxos: {__version__}\n")
    assert f"servers:\n  {tmp_path}/none:\n    connection: failed: " in result.stdout
    assert "status:\n  healthy: false\n  line: " in result.stdout


@pytest.mark.parametrize("command", ["echo hush", "PASSWORD=hush fetch", "/hush/fetch --token hush"])
def test_no_part_of_a_credentials_command_is_shown(redpaxos, redis_server, command):
    options = ("--cluster", "demo", "--redis", redis_server.unix_url, "--credentials-command", command)
    result = redpaxos("report", *options, "-o", "json")
    report = report_of(result)
    assert "the credentials command" in report["status"]["line"]
    assert [word for word in command.split() if word in result.output] == []


def test_a_url_that_cannot_be_used_is_a_usage_error_without_its_password(redpaxos):
    result = redpaxos("report", "--cluster", "demo", "--redis", "redis://:hush#hush@127.0.0.1:1")
    assert result.exit_code == 2
    assert "hush" not in said(result)


def test_free_text_of_a_node_is_redacted_even_under_a_key_of_a_later_release():
    answer = {
        "node": "n1",
        "kind": "proposer",
        "slots": 7,
        "classes": {"bank": "raised KeyError('hush')"},
        "refused_members": {"n2": "undecodable: hush"},
        "servers": [{"address": "a:1", "problem": "the credentials command hush has failed"}],
        "loss": "hush",
        "later": [{"text": "hush"}],
    }
    status = cluster_status([answer])
    assert "hush" not in json.dumps(status)
    assert status["nodes"]["n1"]["proposer"]["slots"] == 7
    assert "n1: its class 'bank' (left out)" in status["warnings"]


def test_a_waiting_node_is_among_the_warnings():
    warnings = cluster_status([], waiting=["n2"])["warnings"]
    assert any(warning.startswith("n2: it is waiting for an unresponsive cluster") for warning in warnings)
