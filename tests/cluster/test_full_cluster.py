"""An operator finds and prunes what fills a cluster. The nodes and commands are real processes."""

import json
import subprocess
import sys
import time

import pytest

from redpaxos import RejectedError
from redpaxos.admin.report import read_reports
from redpaxos.kv import Put, Transaction
from tests.helpers.cluster import Cluster

pytestmark = [pytest.mark.server, pytest.mark.processes]

DATED = b'{"state":"done","token":1,"result":"secret","at_ms":1600000000000}'
UNDATED = b'{"state":"done","token":1,"result":"secret"}'


def run(cluster, words):
    """Return the output of a command, and print it with its duration for `pytest -s`."""
    address = ["--cluster", cluster.name, "--redis", cluster.server.unix_url]
    began = time.monotonic()
    output = subprocess.check_output([sys.executable, "-m", "redpaxos", *words.split(), *address], text=True)
    sys.stdout.write(f"$ redpaxos {words}  # {time.monotonic() - began:.1f} s\n{output}")
    return output


def fill(client, key_count):
    """Store results, of which every second one is undated."""
    for start in range(0, key_count, 2000):
        puts = [Put(f"once/invoice/{n}", DATED if n % 2 else UNDATED) for n in range(start, start + 2000)]
        batches = [Transaction((), tuple(puts[first : first + 125]), ()) for first in range(0, 2000, 125)]
        for answer in [client.kv.submit(batch, timeout=60) for batch in batches]:
            answer.result()


def highest_ballot(client):
    return max(report.promised for report in read_reports(client.reports(timeout=3)) if report.promised)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "key_count", [pytest.param(20_000, marks=pytest.mark.slow), pytest.param(1_000_000, marks=pytest.mark.prove)]
)
def test_a_full_cluster_is_counted_and_pruned_without_an_election(server, tmp_path, key_count):
    with Cluster(server, tmp_path) as cluster, cluster.client() as client:
        cluster.start_and_settle(client)
        fill(client, key_count)
        client.kv.put("once/running", '{"state":"started","token":1}')
        state_bytes = json.loads(run(cluster, "quota show -o json"))["state_bytes"]
        run(cluster, f"quota set {state_bytes}")
        with pytest.raises(RejectedError, match="quota"):
            client.kv.put("more", "")
        ballot = highest_ballot(client)

        usage = json.loads(run(cluster, "kv usage -o json"))
        assert usage == {"prefix": "once/", "key_count": key_count + 1, "size_bytes": state_bytes}
        rows = run(cluster, "kv usage once/ --limit 1").splitlines()[1:]
        assert [row.split(maxsplit=3)[3] for row in rows] == ["once/invoice/", "(1 more)", "(total)"]
        assert run(cluster, "once prune --older-than 30d --dry-run").startswith(f"would prune {key_count // 2:,} ")
        assert json.loads(run(cluster, "once prune --older-than 30d --undated -o json"))["pruned_count"] == key_count

        client.kv.put("more", "")
        assert [item.key for item in client.kv.items()] == ["more", "once/running"]
        assert highest_ballot(client) == ballot
