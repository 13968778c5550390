"""The size of a backup follows the retained entries and the ids in use, and not the number of trimmed entries."""

import io

import pytest
from msgspec.structs import replace

from redpaxos.admin.backup.file import SPARSE_FORMAT, BackupFile, EntryRecord, write_records
from redpaxos.admin.backup.restore import restore_backup
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to
from tests.helpers.retention import (
    NO_WINDOW,
    PURGING,
    await_expiry,
    await_removal,
    backup_of,
    kept_entries,
    opened,
    running,
)

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

REQUESTS = [
    {"id": "first", "value": 1},
    *[{"values": [0] * 999}] * 3,
    {"id": "batch", "values": list(range(1000))},
    {"id": "single", "value": 2},
    {"values": [3] * 500},
]


@pytest.mark.parametrize("settings", [{}, PURGING], ids=["stored", "removed"])
def test_only_the_ids_of_trimmed_entries_take_space_and_they_still_stop_retries(redis_server, tmp_path, settings):
    with running(redis_server, tmp_path / f"long-{len(settings)}", **settings) as (cluster, client):
        revisions = [answer_to(cluster, **request)["revision"] for request in REQUESTS]
        client.trim(revisions[-1] + 497, timeout=20)
        if settings:
            await_removal(client, 2)
        entries = kept_entries(cluster)
        assert run(cluster, f"backup {tmp_path / 'online'} --timeout 20")[0] == 0
        cluster.kill("n1")
        assert run(cluster, f"backup {tmp_path / 'offline'} --data-dir {cluster.data_directory('n1')}")[0] == 0
    online, offline = opened(tmp_path / "online"), opened(tmp_path / "offline")
    listed = list(online.records(EntryRecord))
    assert (online.header.format, list(offline.records(EntryRecord))) == (SPARSE_FORMAT, listed)
    assert [entry.id for entry in listed] == ["first", "batch", "", "single", "", "", ""]
    with running(redis_server, tmp_path / f"short-{len(settings)}") as (cluster, client):
        assert restore_backup(client, online, timeout=20)
        assert (kept_entries(cluster), list(backup_of(client).records(EntryRecord))) == (entries, listed)
        for request, revision in zip(REQUESTS, revisions, strict=True):
            if "id" in request:
                answer = answer_to(cluster, **request)
                assert (answer["revision"], answer["repeated"]) == (revision, True)
        assert client.propose("next", timeout=20).revision == revisions[-1] + 500


def test_time_does_not_decrease_after_a_restore_of_a_log_without_entries(redis_server, tmp_path):
    with running(redis_server, tmp_path / "emptied", **NO_WINDOW) as (cluster, client):
        time = answer_to(cluster, value=1)["time"]
        client.trim(2, timeout=20)
        await_expiry(client, 2)
        backup = backup_of(client)
    assert (backup.header.last_time, backup.count(EntryRecord)) == (time, 0)
    # The original cluster's clock was a day ahead.
    time += 86_400_000
    write_records(file := io.BytesIO(), [replace(backup.header, last_time=time), backup.summary])
    with running(redis_server, tmp_path / "behind") as (cluster, client):
        assert restore_backup(client, BackupFile(file), timeout=20)
        answer = answer_to(cluster, value=2)
        assert (answer["revision"], answer["time"]) == (2, time)
