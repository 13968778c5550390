"""`backup --data-dir` reads the directories of old releases without changing them, and their backups restore."""

import io

import pytest

from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import SPARSE_FORMAT, BackupFile
from redpaxos.admin.backup.restore import restore_backup
from tests.helpers.retention import running
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def files_in(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(("release", "first_revision"), [(2, 11), (7, 1)])
def test_an_old_directory_stays_unchanged_and_its_sparse_backup_restores(
    redis_server, tmp_path, release, first_revision
):
    unpack(SAMPLES / f"release_{release}/sqlite.tar.xz", old := tmp_path / "old")
    before = files_in(old)
    directories = sorted(store.parent for store in old.rglob("log.sqlite3"))
    back_up_directories(directories, "kept", file := io.BytesIO(), allow_missing_machines=True)
    assert files_in(old) == before
    backup = BackupFile(file)
    assert backup.header.format == SPARSE_FORMAT
    with running(redis_server, tmp_path / f"from-{release}") as (_, client):
        assert restore_backup(client, backup, timeout=20)
        assert [entry.revision for entry in client.log(client.first_revision())] == list(range(first_revision, 21))
