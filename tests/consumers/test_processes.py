"""The command line with one process for each role under the manual's ACL, and an upgrade from 0.8."""

import json
import subprocess
import sys

import pytest

from redpaxos import RejectedError
from tests.helpers.cluster import Cluster, eventually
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
        assert "redpaxos consumer del billing" in ran.stderr
        assert consumer("del", "billing").returncode == 0
        assert json.loads(consumer("run", "billing", "--no-follow", "--", "cat").stdout)["value"] == "kept"


def test_a_consumer_needs_the_upgrade_and_old_clients_see_none_of_its_keys(redis_server, tmp_path, releases):
    with (
        Cluster(redis_server, tmp_path, ["n1"], "mixed-consumers") as cluster,
        cluster.client() as client,
        releases[8].client(cluster) as old,
    ):
        cluster.start(release=releases[8])
        client.propose_many(list("abc"), timeout=60)
        seen = []
        with pytest.raises(RejectedError, match="a consumer"):
            client.consumer("billing").run(seen.append, follow=False)
        assert client.trim(2) == 2
        cluster.kill("n1")
        cluster.start("n1")
        eventually(lambda: client.consumer("billing").run(seen.append, follow=False), 60)
        assert [entry.value for entry in seen] == ["b", "c"]
        assert old("len(list(client.kv.items(timeout=60)))") == 0
