"""The files of real nodes give up the space of trimmed and refused values."""

import io
import string
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

import pytest

from redpaxos import ConflictError
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.admin.health import Health
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

# A file shrinks only if that frees 16 MiB.
COUNT = 1600
VALUE = "x" * 12_000
VALUES_BYTES = COUNT * len(VALUE)
# The values of a batch are packed. This text then still takes more space than VALUE.
NOISE = "".join(Random(0).choices(string.ascii_letters + string.digits, k=18_000))
# With these, the recent writes are a small part of the files, as they are in a large log.
SHORT_LOG = {"snapshot_bytes": 100_000, "kept_log_bytes": 100_000}


@pytest.fixture
def single(server, tmp_path):
    with Cluster(server, tmp_path / "cluster", ["n1"]) as cluster:
        cluster.configure(**SHORT_LOG)
        yield cluster


def fill(client, batch_count=1):
    for number in range(COUNT):
        append(client, number, batch_count)


def append(client, number, batch_count=1):
    values = [VALUE] if batch_count == 1 else ["xxx" + NOISE[first::batch_count] for first in range(batch_count)]
    return client.stream("documents").append(*values, id=f"document-{number}", timeout=60)


def log_bytes(cluster, node="n1"):
    return (cluster.data_directory(node) / "log.sqlite3").stat().st_size


def bytes_after_restart(cluster, client):
    assert cluster.terminate("n1") == 0
    cluster.start("n1")
    cluster.settle(client)
    return log_bytes(cluster)


def commands(client, node=""):
    return [action for slot in client.slots(node=node) for action in slot.actions if isinstance(action, LoggedCommand)]


def trim(client):
    """Trim the whole log, and wait until the node has dropped the values."""
    client.trim(client.end_revision())
    eventually(lambda: not any(b"xxx" in command.json for command in commands(client)))


@pytest.mark.parametrize("batch_count", [1, 6])
def test_the_recovery_from_a_full_disk_shrinks_the_file(single, batch_count):
    single.start()
    with single.client() as client:
        fill(client, batch_count)
        assert bytes_after_restart(single, client) > VALUES_BYTES
        trim(client)
        assert bytes_after_restart(single, client) < VALUES_BYTES / 10
        assert append(client, 7, batch_count)[0].revision == 7 * batch_count + 1


def test_a_partial_trim_shows_its_progress_and_shrinks_the_file(single):
    def notes():
        health = Health(client.status(timeout=30))
        return list(health.load_notes()) if health.leader else None

    # With this pause, the deletion does not begin.
    single.configure(snapshot_pause_seconds=3600)
    single.start()
    with single.client() as client:
        for _ in range(80):
            client.stream("documents").append(*[NOISE] * 50, timeout=60)
        client.trim(1811, timeout=60)
        eventually(lambda: notes() == ["n1 deletes trimmed entries: 1,810 left"])
        assert single.terminate("n1") == 0
        full_bytes = log_bytes(single)
        single.configure(**SHORT_LOG, snapshot_pause_seconds=0.01)
        single.start()
        eventually(lambda: log_bytes(single) < full_bytes - VALUES_BYTES and notes() == [], deadline_seconds=120)
        bytes_after_restart(single, client)
        append(client, 0)
        assert [entry.value for entry in client.log(1811) if entry.stream] == [NOISE] * 2190 + [VALUE]


def test_a_file_that_release_8_has_trimmed_shrinks_after_the_upgrade(server, tmp_path):
    """The sample is a node that was stopped after `fill()`, `trim()` and a restart."""
    unpack(SAMPLES / "release_8/trimmed.tar.xz", tmp_path)
    with Cluster(server, tmp_path, ["n1"], "trimmed") as single, single.client() as client:
        assert log_bytes(single) > VALUES_BYTES
        single.configure(**SHORT_LOG)
        single.start()

        def has_shrunk():
            # The upgrade and the repacking proceed in the background, while the node serves these retries.
            assert [append(client, number)[0].revision for number in range(COUNT)] == list(range(1, COUNT + 1))
            return bytes_after_restart(single, client) < VALUES_BYTES / 2

        eventually(has_shrunk, deadline_seconds=120)


def test_a_running_node_reuses_the_space_that_retention_frees(single):
    single.configure(**SHORT_LOG, retention_entries=10)
    single.start()
    with single.client() as client:
        for first in range(0, COUNT, 200):
            for number in range(first, first + 200):
                append(client, number)
            eventually(lambda: sum(b"xxx" in command.json for command in commands(client)) < 100)
        assert log_bytes(single) < VALUES_BYTES / 3


def test_refused_values_leave_the_files_and_every_copy_has_the_same_entries_and_keys(server, tmp_path):
    with Cluster(server, tmp_path / "cluster") as cluster, cluster.client() as client:
        cluster.configure(**SHORT_LOG, audit_seconds=0.2)
        cluster.start_and_settle(client)
        cluster.kill("n3")

        def compete(number):
            with suppress(ConflictError):
                client.stream(f"seat/{number // 8}").append(VALUE, if_version=0, timeout=60)
            client.kv.put(f"key-{number}", "written", timeout=60)

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(compete, range(COUNT)))
        eventually(lambda: sum(not command.revision for command in commands(client, "n1")) < COUNT / 10)
        assert log_bytes(cluster) < VALUES_BYTES / 2
        cluster.kill("n1", "n2")
        cluster.start_and_settle(client)
        first, *others = cluster.logs(client)
        assert others == [first, first]
        assert [entry.value for entry in first if entry.stream] == [VALUE] * (COUNT // 8)
        eventually(lambda: len(list(client.kv.items(consistency="stale", node="n3"))) == COUNT)
        file = io.BytesIO()
        take_backup(client, cluster.name, file)
        assert cluster.ended() == {}
    with LocalCluster("memory") as new:
        restored = new.connect()
        restore_backup(restored, BackupFile(file))
        assert [(entry.id, entry.stream, entry.value) for entry in restored.log()] == [
            (entry.id, entry.stream, entry.value) for entry in first
        ]
        assert len(list(restored.kv.items())) == COUNT
