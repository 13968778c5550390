"""With real nodes in separate processes, one node's retention settings do not delete the log of all nodes."""

import subprocess
import sys

import pytest

from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

HELD_BACK = "does not apply its retention_entries of 10"
DEADLINE_SECONDS = 60


def run(cluster, *words):
    """Return the output of a command."""
    command = [sys.executable, "-m", "redpaxos", *words, "--cluster", cluster.name, "--redis", cluster.url]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def start(cluster, *nodes, retention_entries=0, options=(), **more):
    """Start nodes with a configuration file of their own."""
    # The tests choose the leader, which must stay the leader through a stall.
    lines = ["[settings]", "election_timeout_seconds = 5", f"retention_entries = {retention_entries}"]
    file = cluster.directory / f"{'-'.join(nodes)}.toml"
    file.write_text("\n".join(lines))
    cluster.start(*nodes, options=("--config", str(file), *options), **more)


def await_log(cluster, node, text):
    eventually(lambda: text in cluster.log(node).read_text(), DEADLINE_SECONDS)


def lead(cluster, client, node):
    def leads():
        run(cluster, "lead", "transfer", node)
        return cluster.leader(client) == node

    eventually(leads, DEADLINE_SECONDS)


def await_trim(client):
    """Append entries, and wait until only ten are kept."""
    last = client.propose_many(range(50), timeout=DEADLINE_SECONDS)[-1].revision
    eventually(lambda: client.first_revision() == last - 9, DEADLINE_SECONDS)


def test_a_limit_on_one_node_is_reported_and_applies_only_once_most_nodes_have_it(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path) as cluster, cluster.client() as client:
        start(cluster, "n1", "n2")
        start(cluster, "n3", retention_entries=10)
        cluster.settle(client)
        client.propose_many(range(100))
        difference = "retention_entries is 0 on n1, n2 and 10 on n3"
        for command in ("status", "doctor"):
            eventually(lambda command=command: difference in run(cluster, command))
        await_log(cluster, "n3", difference)
        lead(cluster, client, "n3")
        await_log(cluster, "n3", HELD_BACK)
        assert client.first_revision() == 1
        cluster.terminate("n2")
        start(cluster, "n2", retention_entries=10)
        lead(cluster, client, "n3")
        await_trim(client)
        assert any("because retention_entries is 10 on" in cluster.log(node).read_text() for node in ("n2", "n3"))
        cluster.kill("n1")
        await_trim(client)


def test_proposers_that_are_not_members_must_agree_and_one_that_runs_alone_decides(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ("a1",)) as cluster, cluster.client() as client:
        start(cluster, "a1", roles="acceptor")
        start(cluster, "p1", roles="proposer")
        start(cluster, "p0", roles="proposer", options=("--priority", "0"))
        cluster.settle(client)
        client.propose_many(range(100))
        start(cluster, "p2", roles="proposer", retention_entries=10)
        lead(cluster, client, "p2")
        await_log(cluster, "p2", HELD_BACK)
        assert client.first_revision() == 1
        cluster.kill("p1")
        await_trim(client)


def test_doctor_reads_the_secret_from_the_configuration(redis_server, tmp_path):
    (secret := tmp_path / "secret").write_text("a secret that is long enough to sign with")
    (config := tmp_path / "doctor.toml").write_text(f'secret_file = "{secret}"')
    with Cluster(redis_server, tmp_path, ("n1",)) as cluster:
        start(cluster, "n1", options=("--secret-file", str(secret)))
        eventually(lambda: "no difference on n1" in run(cluster, "doctor", "--config", str(config)))
        assert "check --secret-file" in run(cluster, "doctor")
        assert "cannot read the secret file" in run(cluster, "doctor", "--secret-file", str(tmp_path / "none"))
