"""The options, the start-up line, the log and the metrics of `redpaxos gateway run`."""

import json
import re
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest
import redis
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.testing import LocalCluster
from tests.gateway.gateways import DEADLINE_SECONDS
from tests.helpers.servers import find_server, free_port

METRICS = """ready files_valid connections subscriptions commands_total command_seconds_bucket wrong_guesses_total
    calculator_restarts_total failed_logins_total connections_cut_total"""


@pytest.mark.parametrize("key", ["listen", "users_file", "tls_cert_file", "tls_key_file", "redis_server_path", "http"])
def test_each_option_has_its_flag_variable_and_file_key(key, tmp_path, monkeypatch):
    seen = []
    monkeypatch.setattr(
        cli.commands["gateway"].commands["run"], "callback", lambda **options: seen.append(options[key])
    )
    config = tmp_path / "config.toml"
    config.write_text(f'{key} = "file"')
    command = ["gateway", "run", "--cluster", "demo"]
    CliRunner().invoke(cli, [*command, "--" + key.replace("_", "-"), "flag"])
    CliRunner().invoke(cli, command, env={f"REDPAXOS_{key}".upper(): "variable"})
    CliRunner().invoke(cli, [*command, "--config", str(config)])
    assert seen == ["flag", "variable", "file"]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("log_format", ["text", "json"])
def test_a_gateway_announces_itself_and_serves_commands_and_metrics(log_format, redis_server):
    """It starts an interpreter."""
    listen, http = (f"127.0.0.1:{free_port()}" for _ in range(2))
    command = [sys.executable, "-m", "redpaxos", "gateway", "run", "--redis", redis_server.url, "--cluster", "shop"]
    command += ["--listen", listen, "--http", http, "--redis-server-path", find_server(), "--log-format", log_format]
    with (
        LocalCluster(redis_server.url, name="shop") as cluster,
        cluster.connect() as python,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process,
    ):
        try:
            line = process.stdout.readline()
            python.kv.put("redis/0/count", "1")
            with redis.Redis.from_url(f"redis://{listen}") as client:
                assert client.incr("count") == 2
            assert python.kv.get("redis/0/count").value == b"2"
            with closing(HTTPConnection(http, timeout=DEADLINE_SECONDS)) as connection:
                connection.request("GET", "/metrics")
                metrics = connection.getresponse().read().decode()
        finally:
            process.terminate()
        _, log = process.communicate(timeout=DEADLINE_SECONDS)
    assert process.returncode == 0
    assert set(METRICS.split()) <= set(re.findall(r"redpaxos_port_(\w+)", metrics))
    if log_format == "text":
        assert line == f"gateway {listen} of cluster shop is up\n"
    else:
        assert json.loads(line) == {"cluster": "shop", "event": "up", "listen": listen, "http": http}
        assert {json.loads(record)["node"] for record in log.splitlines()} == {"gateway"}
