"""Following the advice after a damaged entry saves every entry."""

import io
import shutil

import pytest

from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import BackupFile, EntryRecord
from redpaxos.admin.backup.source import take_backup
from redpaxos.errors import NotDoneError, RejectedError
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

VALUES = ["first", "second", "the third entry", "fourth", "fifth"]


@pytest.fixture
def server():
    with RedisServer() as server:
        yield server


def fill_and_damage(nodes, members, stream):
    """Append the values, stop all nodes, and damage the third entry in the log of n1."""
    nodes.start()
    with nodes.client() as client:
        for value in VALUES:
            if stream:
                client.stream(stream).append(value, timeout=60)
            else:
                client.propose(value, timeout=60)
        eventually(lambda: sum(one.get("revision") == len(VALUES) for one in client.status()) == len(members))
    for member in members:
        assert nodes.terminate(member) == 0
    path = nodes.data_directory("n1") / "log.sqlite3"
    assert b"the third entry" in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(b"the third entry", b"the thXrd entry"))


def saved_by(back_up, source, **options):
    back_up(source, "shop", file := io.BytesIO(), **options)
    return [entry.json.strip('"') for entry in BackupFile(file).records(EntryRecord)]


@pytest.mark.parametrize(("members", "stream"), [(("n1",), ""), (("n1",), "orders"), (("n1", "n2", "n3"), "")])
def test_a_backup_names_the_damaged_revision_and_a_remedy_that_works(server, tmp_path, members, stream):
    advice = r"n1 has a damaged copy of revision 3 of the log.*without its log\.sqlite3\* files"
    with Cluster(server, tmp_path, members, "shop") as nodes:
        fill_and_damage(nodes, members, stream)
        damaged, *others = map(nodes.data_directory, members)
        with pytest.raises(RejectedError, match=advice):
            saved_by(back_up_directories, [damaged])
        copy = shutil.copytree(damaged, tmp_path / "copy", ignore=shutil.ignore_patterns("log.sqlite3*"))
        assert saved_by(back_up_directories, [copy, *others]) == VALUES

        nodes.start("n1")
        with nodes.client() as client:
            eventually(lambda: any(one.get("revision") for one in client.status()))
            assert [entry.value for entry in client.log(4, node="n1")] == VALUES[3:]
            assert [entry.value for entry in client.log(limit=2, node="n1")] == VALUES[:2]
            with pytest.raises(NotDoneError, match=advice):
                saved_by(take_backup, client, needs_quorum=not others, timeout=3)
            if others:
                nodes.start("n2")
                assert saved_by(take_backup, client, timeout=60) == VALUES


def test_a_node_that_cannot_replay_its_log_refers_to_the_offline_backup(server, tmp_path):
    members = ("n1", "n2", "n3")
    with Cluster(server, tmp_path, members, "shop") as nodes:
        fill_and_damage(nodes, members, "")
        (nodes.data_directory("n1") / "log.sqlite3-snapshot").unlink()
        with pytest.raises(RejectedError, match="damaged copy of revision 3 of"):
            saved_by(back_up_directories, [nodes.data_directory("n1")])
        nodes.start("n1")
        with nodes.client() as client:
            eventually(lambda: any(one.get("damaged_rows") for one in client.status()))
            with pytest.raises(NotDoneError, match=r"n1 has damaged rows.*--data-dir"):
                saved_by(take_backup, client, timeout=3)
