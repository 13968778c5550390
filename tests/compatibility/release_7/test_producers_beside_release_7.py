"""Producers of 0.7.0 and of this release resume each other's work, before and after an upgrade is finalized."""

import pytest

from redpaxos.paxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.paxos.releases import STREAM_RELEASE
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_6.upgrade_steps import await_release, restart
from tests.helpers.cluster import MEMBERS, Cluster
from tests.helpers.producers import KEY, position, send_all

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

FORMER = STREAM_RELEASE - 1


def test_old_and_new_producers_take_turns_across_an_upgrade(redis_server, tmp_path, releases):
    with (
        Cluster(redis_server, tmp_path, name="mixed-producers") as cluster,
        cluster.client() as client,
        releases[FORMER].client(cluster) as old,
    ):

        def send_old(count):
            old("producer = client.producer(id='p', timeout=60)")
            old(f"futures = [producer.send(number) for number in range({count})]")
            old("producer.close()")

        cluster.start(release=releases[FORMER])
        await_release(cluster, client, FORMER)
        send_old(1500)
        client.trim(1200, timeout=20)
        send_all(client, range(1600), id="p", timeout=60)
        assert client.kv.get(KEY, timeout=20) is None
        send_old(1700)
        with cluster.client() as idle, idle.producer(id="idle", timeout=60) as producer:
            producer.send(-1).result()
            for node in MEMBERS:
                restart(cluster, client, node)
            await_release(cluster, client, RELEASE)
        assert client.kv.get(RECORD_PREFIX + "idle", timeout=20) is not None
        assert position(client, timeout=60) == 1700
        send_all(client, range(1800), id="p", timeout=60)
        assert [entry.value for entry in client.log(None, timeout=20)] == [*range(1199, 1700), -1, *range(1700, 1800)]
        assert client.kv.get(KEY, timeout=20) is not None
        old("assert not client.kv.ls(timeout=60).items")
        old("assert not client.kv.delete_prefix('', timeout=60)")
