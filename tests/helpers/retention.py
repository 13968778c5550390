"""Run and back up clusters that trim their logs, and wait until entries and ids are gone."""

import io
from contextlib import contextmanager

from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.source import ask, take_backup
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.reply_channel import answer_to

# With these settings a node soon removes the slots of trimmed entries.
PURGING = {"kept_log_bytes": 1000, "snapshot_bytes": 1000, "page_bytes": 512}
NO_WINDOW = {"duplicate_window_days": 1e-9}


@contextmanager
def running(redis_server, directory, members=("n1",), **settings):
    with Cluster(redis_server, directory, members, directory.name) as cluster, cluster.client() as client:
        # After a failover, answer_to() would repeat a request without an id, which could then be appended twice.
        cluster.configure(election_timeout_seconds=10, **settings)
        cluster.start()
        cluster.leader(client)
        yield cluster, client


def opened(path):
    return BackupFile(io.BytesIO(path.read_bytes()))


def backup_of(client):
    take_backup(client, "any", stream := io.BytesIO(), needs_quorum=True, timeout=20)
    return BackupFile(stream)


def kept_entries(cluster):
    entries = []
    while page := answer_to(cluster, read=entries[-1]["revision"] + 1 if entries else 0)["entries"]:
        entries += page
    return [{name: entry.get(name) for name in ("revision", "value", "time", "stream", "version")} for entry in entries]


def page_of_log(client, revision):
    return ask(client, "n1", ReadBackup(0, 0, Section.LOG_SAMPLE, revision, release=RELEASE), 20)


def truncate(client):
    """Write enough keys to make the nodes save a snapshot and truncate their logs."""
    for _ in range(30):
        client.kv.put("filler", bytes(1000), timeout=20)


def await_removal(client, revision):
    """Wait until a page of the log skips this trimmed entry, which has no id."""

    def is_removed():
        truncate(client)
        return page_of_log(client, revision).position > revision

    eventually(is_removed, 60)


def await_expiry(client, revision):
    eventually(lambda: backup_of(client).summary.first_id_revision >= revision, 60)
