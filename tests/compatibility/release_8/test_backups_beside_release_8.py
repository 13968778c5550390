"""Backups of this release restore whole into 0.8.0, and each release's command works with the other's nodes."""

import subprocess
import sys
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from redpaxos.admin.backup.file import DecreeRecord, EntryRecord, KeyRecord, StreamRecord
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.paxos.machines.kv.messages import Restore, SetQuota
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.retention import PURGING, backup_of, opened

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.fixture
def start(redis_server, tmp_path):
    @contextmanager
    def start(name, release=None, **settings):
        with Cluster(redis_server, tmp_path / name, ["n1"], name) as cluster, cluster.client() as client:
            cluster.configure(**settings)
            cluster.start(release=release, options=OPTIONS)
            cluster.leader(client)
            yield cluster, client

    return start


def run(release, cluster, *words, timeout=30):
    """Run a command of an earlier release, or of this one if `release` is None."""
    program = [*(release.prefix if release else ()), sys.executable, "-m", "redpaxos"]
    options = ["--cluster", cluster.name, "--redis", cluster.url, "--timeout", str(timeout)]
    return subprocess.run([*program, *words, *options], capture_output=True, text=True, check=False)


def upload(client):
    with client.producer(id="upload", timeout=30) as producer:
        for number in range(1500):
            producer.send(number)


def fill(client):
    client.kv.put("colour", "blue")
    client.decide("size", "large")
    client.machine("hotel").proxy(Hotel).check_in(1, "Ann")
    client.stream("trimmed").append("first", "second", id="early")
    upload(client)
    for number in range(12):
        client.append_to_streams({"orders": [str(number) * 200] * 100, "totals": [number]})
    client.propose("plain", id="late")
    client.trim(1550)  # This splits a batch.
    client.kv.call(SetQuota(300), 30)  # A full cluster must be restorable too.


def content_of(backup):
    keys = [replace(key, ttl_milliseconds=bool(key.ttl_milliseconds)) for key in backup.records(KeyRecord)]
    others = [list(backup.records(kind)) for kind in (StreamRecord, EntryRecord, DecreeRecord)]
    return keys, others, backup.header.quota_bytes, backup.header.log_revision, backup.summary.first_revision


def require_whole(client, file):
    assert content_of(backup_of(client)) == content_of(opened(file))
    assert client.machine("hotel").proxy(Hotel).guest_list() == {1: "Ann"}


@pytest.mark.parametrize("version", [8, RELEASE])
def test_a_backup_restores_whole_into_old_nodes_with_either_command(start, releases, tmp_path, version):
    old = releases[8]
    file = tmp_path / "backup"
    has_consumer = version > 8
    with start("source", max_cluster_version=version) as (cluster, client):
        fill(client)
        if has_consumer:
            client.consumer("billing").run(lambda entry: None, follow=False)
        end = client.propose("unhandled").revision
        saved = run(None, cluster, "backup", file)
        assert saved.returncode == 0, saved.stderr
        assert run(old, cluster, "backup", tmp_path / "by-old").returncode == 0
        assert content_of(opened(tmp_path / "by-old")) == content_of(opened(file))
    for name, command in (("old-command", old), ("new-command", None)):
        with start(name, old, value_bytes=65536) as (cluster, client):
            refused = run(None, cluster, "restore", file, "--ids-above", "5")
            assert (refused.returncode, "requires redpaxos 0.9" in refused.stderr) == (3, True)
            restored = run(command, cluster, "restore", file)
            assert restored.returncode == 0, restored.stderr
            assert ("consumers cannot run" in restored.stderr) == (has_consumer and command is None)
            require_whole(client, file)
            assert bool(list(client.kv.items("ids/"))) == has_consumer
            with old.client(cluster) as program:
                program("with client.producer(id='upload') as producer: [producer.send(n) for n in range(1500)]")
                assert program("client.stream('trimmed').append('third', if_version=2)[0].revision") == end + 1
            if has_consumer:
                assert handled_after_upgrade(cluster, client) == ["unhandled", "third"]


def upgrade(cluster, client):
    cluster.terminate("n1")
    cluster.configure()
    cluster.start(options=OPTIONS)
    eventually(lambda: {report["cluster_release"] for report in client.status()} == {RELEASE}, 60)


def handled_after_upgrade(cluster, client):
    upgrade(cluster, client)
    entries = []
    client.consumer("billing").run(entries.append, follow=False)
    return [entry.value for entry in entries]


def test_the_old_command_performs_and_resumes_a_restore_into_new_nodes(start, releases, tmp_path):
    def interrupt(stage, count, total):
        if stage == "verifying keys":
            raise KeyboardInterrupt

    file = tmp_path / "backup"
    with start("source", releases[8]) as (cluster, client):
        fill(client)
        assert run(releases[8], cluster, "backup", file).returncode == 0
    for name in ("empty", "interrupted"):
        with start(name, value_bytes=65536, batch_bytes=65536) as (cluster, client):
            if name == "interrupted":
                with pytest.raises(KeyboardInterrupt):
                    restore_backup(client, opened(file), timeout=30, progress=interrupt)
            restored = run(releases[8], cluster, "restore", file)
            assert restored.returncode == 0, restored.stderr
            require_whole(client, file)


def test_old_nodes_open_a_directory_until_the_upgrade_is_finalized(start, releases, tmp_path):
    with start("held", max_cluster_version=8, **PURGING) as (cluster, client):
        fill(client)
        assert run(None, cluster, "backup", tmp_path / "backup").returncode == 0
        cluster.terminate("n1")
        cluster.start(release=releases[8], options=OPTIONS)
        cluster.leader(client)
        require_whole(client, tmp_path / "backup")
        upgrade(cluster, client)
        client.close()
        cluster.terminate("n1")
        cluster.start(release=releases[8], options=OPTIONS)
        assert cluster.exit_code("n1") == 1
        assert f"redpaxos 0.{RELEASE} wrote it" in cluster.last_line("n1")


def test_a_write_during_a_restore_exits_with_3_and_a_read_does_not_report_a_missing_key(start):
    with start("restoring") as (cluster, client):
        client.kv.call(Restore("backup", 0), 30)
        assert run(None, cluster, "kv", "put", "colour", "red", timeout=3).returncode == 3
        assert run(None, cluster, "kv", "get", "colour", timeout=1).returncode == 4
        client.kv.call(Restore("backup", 1, is_last=True), 30)
        assert client.kv.get("colour") is None


def test_a_backup_counts_only_the_keys_of_the_program(start, tmp_path):
    with start("counted") as (cluster, client):
        client.kv.put("colour", "blue")
        upload(client)
        client.consumer("billing").run(lambda entry: None, follow=False)
        saved = run(None, cluster, "backup", tmp_path / "backup")
        assert (saved.stdout.split(",")[0], saved.stderr) == ("saved: keys 1", "")
        assert opened(tmp_path / "backup").count(KeyRecord) == 3
        with client.lock("door"):
            assert backup_of(client).summary.ephemeral_keys_left_out == 1
