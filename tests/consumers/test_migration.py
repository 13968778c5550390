"""A consumer of the previous release moves to the new worker, with that release's real nodes and workers."""

from contextlib import closing

import pykka
import pytest

import redpaxos
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.testing import LocalCluster
from tests.consumers.workers import Workers
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("previous release")]

OLD_WORKER = """
import threading
from concurrent.futures import ThreadPoolExecutor
seen, released = [], threading.Event()

def handle(entry):
    if entry.revision == 1:
        raise ValueError("declined")
    seen.append(entry.revision)
    if entry.revision == 4:
        released.wait()

run = ThreadPoolExecutor().submit(client.consumer("billing", ttl=60).run, handle, attempts=1, concurrency=2)
None
"""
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


class FailsToStart(pykka.ThreadingActor):
    def on_start(self):
        raise ConnectionError


def test_a_new_worker_ends_the_old_ones_only_after_its_start_and_awaits_their_calls(cluster, workers, release_14):
    cluster.start()
    workers.append(3, 2)
    keys = ConsumerKeys(workers.client.kv, "billing")
    with release_14.client(cluster) as old:
        old(OLD_WORKER)
        eventually(lambda: old("sorted(seen)") == [3, 4, 5, 6] and workers.status().parked != [], 60)
        broken = FailsToStart.start()
        for _ in ("while it starts", "after it has failed"):
            with pytest.raises(pykka.ActorDeadError):
                workers.billing.run(broken.ask)
        workers.billing.skip(1)
        eventually(lambda: 2 in old("seen"), 60)
        assert keys.read(60)[0].old is not None
        workers.start()
        workers.until(lambda status: len(status.workers) == 2)
        workers.append(3)
        assert workers.calls == []
        assert "NEEDS REDPAXOS 0.15" in old("released.set(); str(run.exception(60))")
        workers.until(lambda status: not status.lag)
    assert [call.version for call in workers.calls if call.stream == "order/1"][-2:] == [2, 3]
    assert sum(call.version == 3 for call in workers.calls) == 3


def test_a_worker_awaits_the_upgrade_and_an_old_store_and_its_backup_resume_whole(
    cluster, workers, release_14, tmp_path, caplog
):
    def check(workers):
        workers.until(lambda status: not status.lag and [each.revision for each in status.parked] == [7])
        assert workers.status().parked[0].error.startswith("workers lost")
        assert {(call.stream, call.version) for call in workers.calls} >= {
            (f"order/{number}", version) for number in (0, 2, 4) for version in (1, 2)
        }

    cluster.start(release=release_14)
    workers.append(5, 2)
    with release_14.client(cluster) as old:
        old(OLD_DEATHS)
    assert [each.revision for each in workers.status().parked] == [1, 5]
    take_backup(workers.client, cluster.name, tmp_path / "backup")
    workers.start()
    eventually(lambda: "waiting for the cluster's upgrade" in caplog.text, 60)
    assert workers.status().workers == []
    cluster.kill("n1")
    cluster.start("n1")
    check(workers)
    with LocalCluster("memory", members=["n1"]) as restored, (tmp_path / "backup").open("rb") as file:
        restore_backup(other := restored.connect(timeout=60), BackupFile(file))
        with closing(Workers(other)) as restored_workers:
            restored_workers.drain()
            check(restored_workers)
