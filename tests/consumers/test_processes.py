"""The command line, also with one process for each role under the manual's ACL."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer
from tests.project.manual.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def test_a_command_handles_entries_with_separate_roles_under_the_acl(tmp_path):
    rule = blocks("docs/security.md")[0].text.splitlines()[1].split()
    password = next(word[1:] for word in rule if word.startswith(">"))

    def consumer(verb, *words):
        options = "--cluster", "demo", "--redis", server.url.replace("//", f"//app:{password}@"), "--timeout", "60"
        command = [sys.executable, "-m", "redpaxos", "consumer", verb, *options, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    with RedisServer() as server, Cluster(server, tmp_path, ["a1"], "demo") as cluster, cluster.client() as client:
        server.cli(*rule)
        for node, role in (("a1", "acceptor"), ("p1", "proposer"), ("l1", "learner")):
            cluster.start(node, roles=role)
        client.append_to_streams({"a": ["good"], "\x1b[2J": ["bad", "x" * 500_000, "last"]}, timeout=60)
        ran = consumer("run", "billing", "--attempts", "1", "--no-follow", "--", "grep", "good")
        assert (ran.returncode, json.loads(ran.stdout)["value"]) == (3, "good")
        assert r"'\x1b[2J' is parked at revision 2: CommandError: grep exited with 1" in consumer("ls").stdout
        assert consumer("skip", "billing", "2").returncode == 0
        assert consumer("run", "billing", "--", "sh", "-c", "kill -TERM $PPID").returncode == 0
        (status,) = client.consumers()
        assert (status.next_revision, status.workers, status.parked) == (4, [], [])

        script = tmp_path / "saved-on-windows.sh"
        script.write_bytes(b"#!/bin/sh\r\ncat\r\n")
        script.chmod(0o755)
        ran = consumer("run", "billing", "--", str(script))
        assert ran.returncode == 2
        assert "line endings" in ran.stderr

        client.propose("kept")
        client.trim(5, force=True)
        ran = consumer("run", "billing", "--no-follow", "--", "cat")
        assert ran.returncode == 3
        assert "redpaxos consumer skip billing --trimmed" in ran.stderr
        assert consumer("del", "billing").returncode == 0
        assert json.loads(consumer("run", "billing", "--no-follow", "--", "cat").stdout)["value"] == "kept"


def test_commands_run_in_batches_and_end_at_their_time_limit_or_with_their_worker(redis_server, tmp_path):
    def words(verb, *rest):
        return ["consumer", verb, "--cluster", cluster.name, "--redis", redis_server.url, "--timeout", "60", *rest]

    def manage(*rest):
        return CliRunner().invoke(cli, words(*rest))

    def start(name, options, script):
        command = [sys.executable, "-m", "redpaxos", *words("run", name, *options.split(), "--", "sh", "-c", script)]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    with Cluster(redis_server, tmp_path, ["n1"], "consumer-commands") as cluster, cluster.client() as client:
        cluster.start()
        client.append_to_streams({"a": [0] * 5, "b": [0] * 5}, timeout=60)
        # The output ends only once every process that has inherited it has ended.
        with start("billing", "--concurrency 2 --time-limit 0.3 --attempts 1 --no-follow", "sleep 100 & wait") as hung:
            hung.communicate(timeout=60)
        assert manage("ls").stdout.count("sh exceeded its time limit of 0.3 s") == 2
        mistyped = manage("retry", "billing", "c")
        assert (mistyped.exit_code, "parked or waits in stream 'c'" in mistyped.stderr) == (3, True)
        assert "consumer retry billing --revision 1" in manage("retry", "billing", "1").stderr
        with start("billing", "--batch 4 --retry-parked 1m --no-follow", "wc -l") as fixed:
            # After a slow retry, the rest of its stream goes before the next retry.
            assert fixed.communicate(timeout=60)[0].split() in (["1", "1", "4", "4"], ["1", "4", "1", "4"])

        assert [manage("seek", "billing", target).exit_code for target in ("soon", "12", "end", "2")] == [2, 3, 0, 0]
        client.trim(4, force=True)
        assert "overtaken" in manage("ls").stdout
        assert manage("seek", "billing", "start").stdout == "moved consumer billing to revision 4\n"
        assert "overtaken" not in manage("ls").stdout

        with start("billing", "--concurrency 2", "read -r entry; echo; exec sleep 100") as killed:
            assert killed.stdout.read(2) == "\n\n"
            killed.kill()
            killed.communicate(timeout=60)

        if sys.platform == "linux":
            with start("serial", "", "read -r entry; echo $$; exec sleep 100") as killed:
                command = killed.stdout.readline().strip()
                children = Path(f"/proc/{killed.pid}/task/{killed.pid}/children").read_text().split()
                (guardian,) = set(children) - {command}
                os.kill(int(guardian), signal.SIGKILL)
                killed.kill()
                killed.communicate(timeout=60)
