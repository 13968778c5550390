"""No backup that follows an erasure has the value."""

import subprocess

import pytest

import redpaxos
from redpaxos.admin.backup.chain import open_backup
from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import ERASED_FORMAT, INCREMENTAL_FORMAT, SPARSE_FORMAT
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.scheduled import add_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.testing import LocalCluster
from tests.helpers.backup_checker import at_stage
from tests.helpers.cluster import Cluster
from tests.helpers.retention import backup_of, opened
from tests.project.manual.pages import blocks

pytestmark = pytest.mark.slow


@pytest.fixture
def client():
    with LocalCluster("memory", members=["n1"]) as nodes:
        connected = nodes.connect(timeout=60)
        connected.append_to_streams({"customer/17": ["PRIVATE"] * 2, "customer/170": ["kept"]}, id="batch")
        yield connected


def content(client):
    entries = client.log(client.first_revision())
    return [(each.revision, each.id, each.json, each.stream, each.version, each.time) for each in entries]


def check_restore(backup, wanted):
    with LocalCluster("memory", members=["n1"]) as nodes:
        restored = nodes.connect(timeout=60)
        restore_backup(restored, backup, timeout=60)
        assert content(restored) == wanted
        return backup_of(restored).header.format


def test_an_erasure_begins_a_new_chain_and_the_manual_finds_the_earlier_files(client, tmp_path):
    def add():
        client.propose("more")
        return add_backup(client, "test", tmp_path / "backups", 9, incremental=True, timeout=60)

    (tmp_path / "backups").mkdir()
    files = [add(), add()]
    client.stream("customer/17").erase()
    files += [add(), add()]
    assert [each.header.format for each in files] == [
        SPARSE_FORMAT,
        INCREMENTAL_FORMAT,
        ERASED_FORMAT,
        INCREMENTAL_FORMAT,
    ]
    assert "erased" in files[2].warnings[0]
    assert ["PRIVATE" in each.path.read_text() for each in files] == [True, False, False, False]
    with files[3].path.open("rb") as file:
        assert check_restore(open_backup(file), content(client)) == ERASED_FORMAT
    (search,) = (block.text for block in blocks("docs/erasing.md") if "grep" in block.text)
    assert subprocess.check_output(["sh", "-c", search], cwd=tmp_path, text=True) == f"backups/{files[0].path.name}\n"


@pytest.mark.parametrize(("first_revision", "wanted"), [(2, ERASED_FORMAT), (3, SPARSE_FORMAT), (4, SPARSE_FORMAT)])
def test_the_format_is_raised_only_while_an_erased_entry_is_not_trimmed(client, first_revision, wanted):
    client.erase([1, 2])
    client.trim(first_revision)
    backup = backup_of(client)
    assert backup.header.format == check_restore(backup, content(client)) == wanted


def test_only_the_first_erasure_makes_a_running_backup_fail(client, tmp_path):
    def back_up(revision):
        progress = at_stage("saving keys", lambda: client.erase([revision]))
        take_backup(client, "test", tmp_path / "saved", timeout=60, progress=progress)

    client.kv.put("key", "1")
    with pytest.raises(redpaxos.NotDoneError, match="erased during the backup"):
        back_up(1)
    back_up(2)
    assert check_restore(opened(tmp_path / "saved"), content(client)) == ERASED_FORMAT


@pytest.mark.server
@pytest.mark.processes
def test_the_backups_of_survivors_hide_the_value(redis_server, tmp_path):
    with (
        Cluster(redis_server, tmp_path, ["n1", "n2"], "erased-backups") as cluster,
        redpaxos.connect(redis_server.url, cluster=cluster.name, timeout=60) as client,
    ):
        cluster.start()
        client.propose("PRIVATE", id="a")
        with client.producer(id="p") as producer:
            producer.send("PRIVATE")
        client.stream("bob").append("kept")
        client.erase([1, 2])
        wanted = content(client)
        client.end_revision(node="n1", needs_quorum=True)
        cluster.kill("n2")
        assert cluster.terminate("n1") == 0
        back_up_directories([cluster.data_directory("n2")], cluster.name, tmp_path / "offline")
        cluster.start("n1")
        assert [entry.is_erased for entry in client.log(node="n1")] == [True, True, False]
        take_backup(client, cluster.name, tmp_path / "alone", needs_quorum=False, timeout=5)
    for name in ("offline", "alone"):
        assert check_restore(opened(tmp_path / name), wanted) == ERASED_FORMAT
