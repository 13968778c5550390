"""`doctor` and the leader's log give advice if very many streams outlast retention, and nothing else changes."""

import json
import subprocess
import sys

import pytest

from tests.helpers.cluster import LAYOUTS, Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

ADVICE = "streams have outlasted retention"


def run(cluster, *words):
    command = [sys.executable, "-m", "redpaxos", *words, "--cluster", cluster.name, "--redis", cluster.url]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def findings(cluster):
    """Return the findings of `doctor`, once the nodes have answered it in time."""
    found = {}

    def ask():
        done = run(cluster, "doctor", "-o", "json")
        assert done.returncode == 0
        found.update({each["check"]: each for each in map(json.loads, done.stdout.splitlines())})
        return found["settings"]["verdict"] == "ok"

    eventually(ask)
    return found


def order(client, numbers):
    for first in numbers[::1000]:
        client.append_to_streams({f"order/{number}": ["tea"] for number in range(first, first + 1000)}, timeout=60)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_advice_comes_once_trimmed_streams_far_outnumber_the_kept_entries(server, tmp_path, layout):
    with Cluster(server, tmp_path, layout=layout) as cluster, cluster.client() as client:
        cluster.configure(election_timeout_seconds=5)
        leader = cluster.start_and_settle(client)
        for _ in range(3):
            order(client, range(10_000))
        client.trim(client.end_revision())
        assert "streams" not in findings(cluster), "these names are reused"
        order(client, range(10_000, 15_000))
        assert "streams" not in findings(cluster), "the kept entries are many"
        assert ADVICE not in cluster.log(leader).read_text()

        client.trim(client.end_revision() - 1000)
        eventually(lambda: ADVICE in cluster.log(leader).read_text())
        finding = findings(cluster)["streams"]
        assert finding["verdict"] == "warning"
        assert f"about 14,000 {ADVICE}" in finding["text"]
        assert "reuse a bounded set of names" in finding["text"]
        assert (run(cluster, "health").returncode, run(cluster, "status").returncode) == (0, 0)
        assert "streams" not in json.dumps(json.loads(run(cluster, "status", "-o", "json").stdout)["warnings"])
        counts = {name: cluster.log(name).read_text().count(ADVICE) for name in cluster.roles}
        assert counts == dict.fromkeys(cluster.roles, 0) | {leader: 1}
