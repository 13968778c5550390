"""Clients and nodes of 0.8.0 read, follow and restore together with those of this release."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from redpaxos import RejectedError
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.admin.report import read_reports
from redpaxos.paxos.storage.formats import RELEASE
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import MEMBERS, Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

_OLD_RESTORE = """
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
with open(path, "rb") as file:
    assert restore_backup(client, BackupFile(file), timeout=60)
"""
_OLD_FOLLOW = """
import threading
for version, entries in enumerate([client.log(6, prefix="a", follow=True), client.stream("a").read(7, follow=True)], 6):
    threading.Timer(0.2, client.stream("a").append, ["new"]).start()
    assert next(entries).version == version
"""


@pytest.fixture
def backup(tmp_path):
    """Return a backup whose stream "a" fills five pages."""
    with LocalCluster("memory") as nodes, nodes.connect(timeout=60) as client:
        for _ in range(5):
            client.stream("a").append("x" * 150_000)
        take_backup(client, nodes.name, tmp_path / "backup", timeout=60)
    return tmp_path / "backup"


def test_a_new_client_restores_into_old_nodes_and_follows_through_the_upgrade(redis_server, tmp_path, releases, backup):
    with (
        ThreadPoolExecutor(3) as pool,
        Cluster(redis_server, tmp_path, name="old-nodes") as cluster,
        cluster.client() as client,
        backup.open("rb") as file,
    ):
        cluster.start(release=releases[8])
        assert restore_backup(client, BackupFile(file), timeout=60)
        with pytest.raises(RejectedError, match="listing streams"):
            list(client.streams())
        options = {"follow": True, "limit": 9, "timeout": 60}
        reads = client.log(**options), client.log(prefix="a", **options), client.stream("a").read(**options)
        followed = [pool.submit(list, read) for read in reads]
        for node in MEMBERS:
            client.stream("a").append(node, timeout=60)
            cluster.kill(node)
            cluster.start(node)
        eventually(lambda: [each.cluster_release for each in read_reports(client.status())] == [RELEASE] * 3, 60)
        client.stream("a").append("last", timeout=60)
        assert [[entry.version for entry in each.result(60)] for each in followed] == [list(range(1, 10))] * 3
        assert [(each.name, each.last_version) for each in client.streams(timeout=60)] == [("a", 9)]


def test_an_old_client_restores_into_new_nodes_and_follows(redis_server, tmp_path, releases, backup):
    with Cluster(redis_server, tmp_path, name="old-client") as cluster, releases[8].client(cluster) as old:
        cluster.start()
        old(_OLD_RESTORE, path=str(backup))
        old(_OLD_FOLLOW)
        with cluster.client() as client:
            assert client.stream("a").last_version(timeout=60) == 7
