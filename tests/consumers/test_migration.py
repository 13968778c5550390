"""A consumer that a real node and worker of 0.14 have stored resumes with today's worker."""

from contextlib import closing

import pytest

import redpaxos
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.testing import LocalCluster
from tests.consumers.workers import Workers
from tests.helpers.cluster import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("previous release")]

# The call for revision 7 ends its worker's claim, as a death would, until the entry is a suspect.
OLD_DEATHS = """
def handle(entry):
    if entry.revision in (1, 5):
        raise ValueError("declined")
    if entry.revision == 7:
        client.kv.delete_prefix("ids/consumer/#/billing/shared/workers/#")
        raise SystemExit

for _ in range(3):
    try:
        client.consumer("billing", ttl=60).run(handle, attempts=2, follow=False)
    except SystemExit:
        pass
"""


@pytest.fixture
def cluster(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], tmp_path.name.replace("_", "-")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster, redis_server):
    with redpaxos.connect(redis_server.url, cluster=cluster.name, timeout=60) as client:
        yield client


def test_an_old_store_and_its_backup_resume_whole(cluster, workers, release_14, tmp_path):
    def check(workers):
        workers.until(lambda status: not status.lag and [each.revision for each in status.parked] == [7])
        assert workers.status().parked[0].error.startswith("workers lost")
        assert {(call.stream, call.version) for call in workers.calls} >= {
            (f"order/{number}", version) for number in (0, 2, 4) for version in (1, 2)
        }

    cluster.start(release=release_14)
    with release_14.client(cluster) as old:
        old("[client.propose(0, stream=f'order/{number // 2}', timeout=60).revision for number in range(10)]")
        old(OLD_DEATHS)
    assert cluster.terminate("n1") == 0
    cluster.start("n1")
    assert [each.revision for each in workers.status().parked] == [1, 5]
    take_backup(workers.client, cluster.name, tmp_path / "backup")
    workers.start()
    check(workers)
    with LocalCluster("memory", members=["n1"]) as restored, (tmp_path / "backup").open("rb") as file:
        restore_backup(other := restored.connect(timeout=60), BackupFile(file))
        with closing(Workers(other)) as restored_workers:
            restored_workers.drain()
            check(restored_workers)
