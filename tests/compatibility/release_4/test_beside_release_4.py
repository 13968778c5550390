"""A new cluster is bootstrapped at the lowest release of its members, and is upgraded from there."""

import pytest
import redis

from redpaxos.admin.health import Health
from redpaxos.errors import RejectedError
from redpaxos.paxos.storage.formats import RELEASE
from redpaxos.redis.lock import Lock
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes]


def cluster_releases(client):
    return [report["cluster_release"] for report in client.status()]


def test_a_new_cluster_bootstraps_at_this_release_without_using_a_slot(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, name="founded") as cluster, cluster.client() as client:
        cluster.start()
        eventually(lambda: cluster_releases(client) == [RELEASE] * 6)
        assert client.propose("first", timeout=20).slot == 0


@pytest.mark.slow
@pytest.mark.parametrize("founder", ["n1", "n3"], ids=["new founder", "old founder"])
def test_a_cluster_bootstrapped_with_a_member_of_release_4_is_finalized_after_its_first_write(
    redis_server, tmp_path, releases, founder
):
    """Starts a node of release 4, which takes seconds."""
    with Cluster(redis_server, tmp_path, name=f"mixed-{founder}") as cluster, cluster.client() as client:
        for node, release in (("n1", None), ("n2", None), ("n3", releases[4])):
            cluster.start(
                node, release=release, roles="acceptor,proposer,learner" if node == founder else "acceptor,learner"
            )
        eventually(lambda: cluster_releases(client) == [4] * 6, 60)
        assert cluster.terminate("n3") == 0
        cluster.start("n3")
        waiting = f"the cluster version is 0.4, and will finalize the upgrade to 0.{RELEASE} after its first write"
        eventually(lambda: Health(client.status()).release_line() == waiting)
        assert client.propose("first", timeout=20).slot == 0
        eventually(lambda: cluster_releases(client) == [RELEASE] * 6)
        assert {report.quota_bytes for report in Health(client.status()).reports} == {0}


@pytest.mark.slow
def test_a_node_of_release_4_confirms_the_end_of_the_log(redis_server, tmp_path, releases):
    """Starts a node of release 4, which takes seconds."""
    with Cluster(redis_server, tmp_path, name="old-end") as cluster, cluster.client() as writer:
        cluster.start("n1", release=releases[4])
        for node in ("n2", "n3"):
            cluster.start(node, roles="acceptor,learner")
        placed = writer.propose("first", timeout=60)
        with cluster.client() as reader:
            for node in ("", "n2"):
                assert [entry.value for entry in reader.log(node=node, needs_quorum=True, timeout=30)] == ["first"]
                assert reader.end_slot(node=node, needs_quorum=True, timeout=30) > placed.slot


@pytest.mark.slow
def test_release_4_neither_reads_nor_keeps_a_time_and_still_extends_a_lock(redis_server, tmp_path, releases):
    """Starts a node of release 4, and waits twice to confirm that no upgrade is finalized."""
    with Cluster(redis_server, tmp_path, name="old-times") as cluster, cluster.client() as client:
        cluster.start("n1", release=releases[4])
        for node in ("n2", "n3"):
            cluster.start(node, roles="acceptor,learner")
        client.kv.put("offer", "1", ttl=600, timeout=60)
        for use in (lambda: client.kv.ttl("offer"), lambda: client.kv.put("offer", "2", keep_ttl=True)):
            with pytest.raises(
                RejectedError, match=r"time to live requires redpaxos 0\.5, but the cluster version is 0\.4"
            ):
                use()
        with redis.Redis.from_url(redis_server.url) as server, Lock(server, "job", 600, cluster=client) as lock:
            assert lock.extend(600)
            assert client.kv.get(lock.guard.key).version == 3
