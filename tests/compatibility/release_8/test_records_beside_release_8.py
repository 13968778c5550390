"""The records that 0.8.0 wrote leave the quota when the upgrade is finalized, on all nodes at the same slot."""

import pytest

from redpaxos import RejectedError
from redpaxos.admin.report import read_reports
from redpaxos.paxos.machines.kv.messages import SetQuota
from redpaxos.paxos.storage.formats import RELEASE
from tests.helpers.cluster import MEMBERS, Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def test_a_cluster_that_records_have_filled_takes_keys_after_the_upgrade(redis_server, tmp_path, releases):
    with (
        Cluster(redis_server, tmp_path, name="mixed-records") as cluster,
        cluster.client() as client,
        releases[8].client(cluster) as old,
    ):

        def await_reports(field, value):
            eventually(lambda: [getattr(each, field) for each in read_reports(client.status())] == [value] * 3, 60)

        def upload(name):
            old("with client.producer(id=name, timeout=60) as producer: producer.send(name)", name=name)

        cluster.start(release=releases[8])
        client.kv.call(SetQuota(1000), 60)
        for name in "abc":
            upload(name)
        for node in MEMBERS:
            with pytest.raises(RejectedError, match="quota of 1,000 bytes"):
                client.kv.put("early", "value", timeout=60)
            cluster.kill(node)
            cluster.start(node)
        await_reports("cluster_release", RELEASE)
        await_reports("state_bytes", 0)
        for name in "ad":
            upload(name)
        client.kv.put("colour", "blue", timeout=60)
        cluster.kill("n1")
        cluster.start("n1")
        await_reports("state_bytes", 266)
        records = list(client.kv.items("ids/producer/#/", timeout=60))
        assert len(records) == 4
        await_reports("record_bytes", sum(len(item.key) + len(item.value) + 256 for item in records))
        assert [entry.value for entry in client.log(None, timeout=60)] == list("abcd")
