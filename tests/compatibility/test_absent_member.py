"""A new cluster needs only a majority once its acceptors are admitted, whichever release the absent member runs."""

import pytest

from redpaxos.admin.health import Health
from redpaxos.paxos.machines.kv.quota import DEFAULT_QUOTA_BYTES
from redpaxos.paxos.storage.formats import RELEASE
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.mark.parametrize("number", [None, 12, 11, 3], ids=["this release", "same cluster version", "older", "no id"])
def test_a_member_that_misses_the_first_election_joins_or_is_named_for_an_upgrade(
    redis_server, tmp_path, releases, number
):
    release = number and releases[number]
    with Cluster(redis_server, tmp_path, name=f"absent-{number}") as cluster, cluster.client() as client:
        cluster.start("n1", "n2", roles="acceptor")
        cluster.start("n3", roles="acceptor", release=release)
        eventually(lambda: all("is admitted by" in cluster.log(node).read_text() for node in cluster.members), 60)
        assert cluster.terminate("n3") == 0
        cluster.start("p1", roles="proposer")
        assert client.propose("tea", stream="order/1", timeout=60).slot == 0
        eventually(lambda: DEFAULT_QUOTA_BYTES in {each.quota_bytes for each in Health(client.status()).reports})

        cluster.start("n3", roles="acceptor", release=release)
        if release and number < RELEASE:
            advice = f"the cluster version is 0.{RELEASE}, and older nodes cannot participate: upgrade n3"
            eventually(lambda: Health(client.status()).release_line() == advice, 60)
            eventually(lambda: "upgrade the older side" in cluster.log("n3").read_text())
            assert cluster.terminate("n3") == 0
            cluster.start("n3", roles="acceptor")
        eventually(lambda: [each["cluster_release"] for each in client.status()] == [RELEASE] * 4, 60)
        cluster.kill("n1")
        assert client.propose("cake", stream="order/2", timeout=60).revision == 2
