"""Backups and restores keep the entries of batches, with their revisions, ids and counts."""

import json
from unittest.mock import patch

import pytest

from redpaxos import OutcomeUnknownError
from redpaxos.admin.backup import restore
from redpaxos.admin.backup.file import BackupFile, EntryRecord
from redpaxos.admin.backup.source import ask
from redpaxos.protocol.values import MAX_VALUE_COUNT
from tests.helpers.cluster import Cluster
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

VALUE_BYTES = 64 * 1024
# The longest batch has the largest size too. With digests for its small values it is larger than a batch may be.
LARGEST = [0] * (MAX_VALUE_COUNT - 1) + ["x" * (VALUE_BYTES - MAX_VALUE_COUNT - 1)]
REQUESTS = [
    {"id": "trimmed", "values": [1, 2]},
    {"id": "cut", "values": LARGEST},
    {"id": "single", "value": 3, "after": "cut"},
    {"id": "one", "values": [4]},
    {"values": [5, 6]},
    *({"id": f"page-{number}", "values": ["y" * 100] * 250} for number in range(5)),
]
FIRST_REVISION = 2 + MAX_VALUE_COUNT


def start(cluster, client, **settings):
    cluster.configure(value_bytes=VALUE_BYTES, **settings)
    cluster.start()
    cluster.leader(client)


def entries_in(path):
    with path.open("rb") as file:
        return list(BackupFile(file).records(EntryRecord))


@pytest.fixture(scope="module")
def saved(redis_server, tmp_path_factory):
    """Return a directory with an online and an offline backup of one log, and the revision of each request."""
    directory = tmp_path_factory.mktemp("batches")
    with Cluster(redis_server, directory, name="batches") as cluster, cluster.client() as client:
        start(cluster, client, page_bytes=4096)
        revisions = []
        for request in REQUESTS:
            revisions.append(answer_to(cluster, **request)["revision"])
            assert "conflict:" in answer_to(cluster, id="refused", values=[7, 8], if_last_revision=0)["reason"]
        client.trim(FIRST_REVISION)
        assert run(cluster, f"backup {directory / 'online'} --timeout 20")[0] == 0
        cluster.kill(*cluster.members)
        stores = " ".join(f"--data-dir {cluster.data_directory(node)}" for node in cluster.members)
        assert run(cluster, f"backup {directory / 'offline'} {stores}")[0] == 0
    return directory, revisions


@pytest.mark.parametrize("kind", ["online", "offline"])
def test_a_backup_has_every_entry_with_its_id_and_count(saved, kind):
    expected = []
    for request in REQUESTS:
        first, *others = request.get("values") or [request["value"]]
        expected.append((request.get("id", ""), len(request.get("values", ())), first))
        expected += [("", 0, value) for value in others]
    entries = entries_in(saved[0] / kind)
    assert [(entry.revision, entry.id, entry.count) for entry in entries] == [
        (revision, entry_id, count) for revision, (entry_id, count, _) in enumerate(expected, 1)
    ]
    values = [json.loads(entry.json) for entry in entries]
    assert all(value.keys() == {"trimmed"} for value in values[: FIRST_REVISION - 1])
    assert values[FIRST_REVISION - 1 :] == [value for _, _, value in expected[FIRST_REVISION - 1 :]]


@pytest.mark.parametrize(("kind", "batch_bytes"), [("online", 64 * 1024), ("offline", 1024)])
def test_a_retry_after_an_interrupted_restore_is_a_duplicate(saved, redis_server, tmp_path, kind, batch_bytes):
    directory, revisions = saved

    def fail_midway(client, node, request, timeout):
        if request.first_revision > revisions[-5]:
            raise OutcomeUnknownError("no answer", request_id="")
        return ask(client, node, request, timeout)

    with Cluster(redis_server, tmp_path, ["n1"], name=f"restored-{kind}") as cluster, cluster.client() as client:
        start(cluster, client, batch_bytes=batch_bytes)
        with patch.object(restore, "ask", fail_midway):
            assert "interrupted" in run(cluster, f"restore {directory / kind} --timeout 20")[1]
        code, said = run(cluster, f"restore {directory / kind} --timeout 20")
        assert code == 0, said
        for request, revision in zip(REQUESTS, revisions, strict=True):
            if "id" in request:
                answer = answer_to(cluster, **request)
                count = len(request.get("values", ())) or None
                assert (answer.get("revision"), answer.get("count"), answer.get("repeated")) == (revision, count, True)
        assert run(cluster, f"backup {tmp_path / 'again'} --timeout 20")[0] == 0
        entries = entries_in(directory / kind)
        assert entries_in(tmp_path / "again") == entries
        assert answer_to(cluster, id="refused", values=[7, 8], if_last_revision=len(entries))["count"] == 2
