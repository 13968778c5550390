"""A node copies a long log without gaps."""

import pytest

from redpaxos.admin.health import Health
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove]

VALUES = ["x" * 10_000] * 10


def test_a_node_that_was_down_for_long_gets_every_entry_and_key(server, tmp_path):
    with Cluster(server, tmp_path / "cluster") as cluster, cluster.client() as client:

        def is_ready():
            health = Health(client.status(timeout=5))
            return bool(health.leader) and not health.why_unhealthy("n3")

        cluster.configure(snapshot_bytes=1_000_000, kept_log_bytes=1_000_000)
        cluster.start()
        cluster.settle(client)
        cluster.kill("n3")
        client.kv.put("colour", "blue", timeout=60)
        for number in range(300):
            client.stream(f"order/{number % 7}").append(*VALUES, timeout=60)
        for _ in range(2):
            cluster.start("n3")
            eventually(is_ready, deadline_seconds=120)
            first, *others = cluster.logs(client)
            assert others == [first, first]
            assert sum(bool(entry.stream) for entry in first) == 3000
            assert len(list(client.kv.items(consistency="stale", node="n3"))) == 1
            cluster.kill("n3")
