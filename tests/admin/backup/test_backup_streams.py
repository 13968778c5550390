"""Backups and restores keep the last version of every stream, and the streams, versions and times of entries."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from redpaxos import Client, OutcomeUnknownError
from redpaxos.admin.backup import restore
from redpaxos.admin.backup.file import SPARSE_FORMAT, EntryRecord, StreamRecord
from redpaxos.admin.backup.log import RestoredLog
from redpaxos.admin.backup.source import Source, ask
from tests.helpers.cluster import eventually
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to, published
from tests.helpers.retention import (
    NO_WINDOW,
    PURGING,
    await_expiry,
    await_removal,
    kept_entries,
    opened,
    page_of_log,
    running,
    truncate,
)

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

TRANSFER = [{"stream": "ann", "values": [1, 2, 3]}, {"stream": "bob", "values": [4, 5]}]
REQUESTS = [
    {"stream": "closed", "values": [1, 2, 3]},
    {"id": "plain", "value": 1},
    {"id": "transfer", "appends": [*TRANSFER, {"stream": "fee", "values": [6, 7, 8]}]},
    {"values": [0] * 50},
    {"stream": "quiet", "value": 1},
    {"id": "cut", "appends": TRANSFER},
    {"stream": "bob", "value": 6},
    {"id": "last", "value": 2},
]
# This revision lies within the request "cut".
FIRST_REVISION = 66
LAST_VERSIONS = {"closed": 3, "fee": 3, "quiet": 1, "ann": 6, "bob": 5}


def versions_in(backup):
    return {stream.name: stream.last_version for stream in backup.records(StreamRecord)}


def last_version(cluster, stream):
    """Return the version that a condition is compared with."""
    return answer_to(cluster, stream=stream, value=0, if_version=10**6)["last_version"]


@pytest.fixture(scope="module", params=["trimmed", "expired"])
def saved(request, redis_server, tmp_path_factory):
    """Return a directory with three kinds of backup of one log, the answer to each request, and the kept entries."""
    directory = tmp_path_factory.mktemp(request.param)
    settings = PURGING | (NO_WINDOW if request.param == "expired" else {})
    with running(redis_server, directory, ("n1", "n2", "n3"), **settings) as (cluster, client):
        answers = [answer_to(cluster, **each) for each in REQUESTS]
        client.trim(FIRST_REVISION, timeout=20)
        if request.param == "expired":
            await_expiry(client, answers[-3]["revision"])
            answers[:-3] = [None] * (len(answers) - 3)
        await_removal(client, 20)
        entries = kept_entries(cluster)
        assert run(cluster, f"backup {directory / 'online'} --timeout 20")[0] == 0
        client.kv.get("filler", node="n1", timeout=20)
        cluster.kill("n2", "n3")
        eventually(lambda: run(cluster, f"backup {directory / 'survivor'} --rescue --timeout 2")[0] == 0)
        cluster.kill("n1")
        stores = " ".join(f"--data-dir {cluster.data_directory(node)}" for node in cluster.members)
        assert run(cluster, f"backup {directory / 'offline'} {stores}")[0] == 0
    return directory, answers, entries


def test_every_kind_of_backup_has_the_same_streams_and_entries(saved):
    directory, _, _ = saved
    online, *others = (opened(directory / kind) for kind in ("online", "survivor", "offline"))
    assert (online.header.format, versions_in(online)) == (SPARSE_FORMAT, LAST_VERSIONS)
    for other in others:
        assert (other.header.has_quorum, other.header.last_time) == (False, online.header.last_time)
        for kind in (StreamRecord, EntryRecord):
            assert list(other.records(kind)) == list(online.records(kind))


def require_restored(cluster, answers, entries):
    assert {stream: last_version(cluster, stream) for stream in LAST_VERSIONS} == LAST_VERSIONS
    assert kept_entries(cluster) == entries
    assert [entry["version"] for entry in answer_to(cluster, read=0, stream="bob")["entries"]] == [3, 4, 5]
    assert "entries" not in answer_to(cluster, read=1, stream="closed")
    fields = "revision", "count", "time", "stream", "version", "last_versions"
    for request, answer in zip(REQUESTS, answers, strict=True):
        if answer and "id" in request:
            again = answer_to(cluster, **request)
            assert [again.get(name) for name in ("repeated", *fields)] == [True, *map(answer.get, fields)]


def test_streams_survive_an_often_interrupted_restore_and_a_second_backup(saved, redis_server, tmp_path):
    directory, answers, entries = saved
    sent = set()

    def fail_after_each_slot(client, node, request, timeout):
        page = ask(client, node, request, timeout)
        if request.commands and request.first_revision not in sent:
            sent.add(request.first_revision)
            eventually(lambda: ask(client, node, replace(request, commands=()), 20).position > request.first_revision)
            raise OutcomeUnknownError("no answer", request_id="")
        return page

    with running(redis_server, tmp_path / f"first-{directory.name}", batch_bytes=64, **PURGING) as (cluster, _):
        with patch.object(restore, "ask", fail_after_each_slot):
            while (result := run(cluster, f"restore {directory / 'offline'} --timeout 20"))[0] == 5:
                assert "interrupted" in result[1]
        assert (result[0], result[1].endswith("streams 5"), len(sent) > 4) == (0, True, True), result
        require_restored(cluster, answers, entries)
        assert run(cluster, f"backup {tmp_path / 'again'} --timeout 20")[0] == 0
    with running(redis_server, tmp_path / f"second-{directory.name}") as (cluster, _):
        code, said = run(cluster, f"restore {tmp_path / 'again'} --timeout 20")
        assert code == 0, said
        require_restored(cluster, answers, entries)
        assert answer_to(cluster, stream="closed", value=4, if_version=3)["version"] == 4


def test_a_restore_verifies_the_last_versions(saved, redis_server, tmp_path):
    directory, _, _ = saved
    last_versions = RestoredLog._last_versions  # noqa: SLF001 - the fault is injected here.

    def without_one(log):
        return (entry for entry in last_versions(log) if entry.stream != "quiet")

    with running(redis_server, tmp_path / f"lacking-{directory.name}") as (cluster, _):
        with patch.object(RestoredLog, "_last_versions", without_one):
            code, said = run(cluster, f"restore {directory / 'online'} --timeout 20")
        assert (code, "differs from the backup at the last version of stream 'quiet'" in said) == (3, True), said


def test_a_backup_has_the_versions_of_its_moment_although_they_are_superseded_and_trimmed(redis_server, tmp_path):
    names = [f"account-{number}" for number in range(20)]
    with running(redis_server, tmp_path / "busy", **PURGING, **NO_WINDOW) as (cluster, client):
        for name in names:
            answer_to(cluster, stream=name, value=1)
        streams = Source.streams

        def after_more_appends(source, progress):
            revisions = [answer_to(cluster, stream=name, value=2)["revision"] for name in (*names, "new")]
            client.trim(revisions[-1], timeout=20)
            truncate(client)
            eventually(lambda: page_of_log(client, 0).first_id_revision == revisions[-1], 60)
            return streams(source, progress)

        with patch.object(Source, "streams", after_more_appends):
            assert run(cluster, f"backup {tmp_path / 'file'} --timeout 20")[0] == 0
    with running(redis_server, tmp_path / "calm") as (cluster, client):
        code, said = run(cluster, f"restore {tmp_path / 'file'} --timeout 20")
        assert code == 0, said
        assert [last_version(cluster, name) for name in (*names, "new")] == [1] * 20 + [0]
        assert client.propose("next", timeout=20).revision == 21


def test_a_stream_cannot_be_read_before_a_restore_has_trimmed_the_log(saved, redis_server, tmp_path):
    directory, _, _ = saved
    trim = Client.trim

    def read_and_trim(client, *args, **kwargs):
        with published(cluster, {"read": 1, "stream": "closed"}) as answers:
            assert next(answers)["reason"].startswith("unknown: a backup is being restored")
        return trim(client, *args, **kwargs)

    with running(redis_server, tmp_path / f"early-{directory.name}") as (cluster, _):
        with patch.object(Client, "trim", read_and_trim):
            code, said = run(cluster, f"restore {directory / 'online'} --timeout 20")
        assert code == 0, said
        assert answer_to(cluster, read=1, stream="closed")["last_version"] == 3
