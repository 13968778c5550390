"""Incremental backups restore the state at each file, and a directory keeps whole chains."""

import io
import json
import os
import random
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from redpaxos import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.admin.backup.chain import open_backup
from redpaxos.admin.backup.file import (
    DecreeRecord,
    EntryRecord,
    KeyRecord,
    StreamRecord,
    Summary,
    write_records,
)
from redpaxos.admin.backup.folder import unused_path
from redpaxos.admin.backup.predecessor import Predecessor
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.scheduled import add_backup
from redpaxos.testing import LocalCluster
from tests.helpers.backup_checker import Payments, at_stage
from tests.helpers.cluster import Cluster
from tests.helpers.command_line import said
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to
from tests.helpers.retention import NO_WINDOW, PURGING, await_expiry, backup_of, opened, running, truncate
from tests.helpers.stores import SAMPLES, unpack

pytestmark = pytest.mark.slow


class Folder:
    """A cluster's directory of backups."""

    def __init__(self, client, path, name="test"):
        self.client, self.path, self.name = client, path, name
        path.mkdir(exist_ok=True)

    def add(self, keep=9, *, incremental=True, appends=True, meanwhile=lambda: None):
        if appends:
            self.client.stream("orders").append("paid")
        self.client.kv.put("end", str(self.client.end_revision()))
        progress = at_stage("saving keys", meanwhile)
        return add_backup(
            self.client, self.name, self.path, keep, incremental=incremental, timeout=60, progress=progress
        )

    def chain(self, count, keep=9):
        return [self.add(keep, incremental=number > 0).path for number in range(count)]

    def restorable(self):
        """Return the files, all of which must pass verification."""
        return {path for path in self.path.iterdir() if whole(path)}


def whole(path):
    file = io.BytesIO(path.read_bytes())
    file.name = str(path)
    return open_backup(file)


def content_of(backup):
    records = [list(backup.records(kind)) for kind in (KeyRecord, StreamRecord, EntryRecord, DecreeRecord)]
    return records, backup.summary, backup.header.log_revision, backup.header.last_time


def rewrite(path, **changes):
    backup = opened(path)
    with path.open("wb") as file:
        write_records(file, [replace(backup.header, **changes), *backup.records(EntryRecord), backup.summary])


@pytest.fixture
def folder(tmp_path):
    with LocalCluster("memory", members=["n1"], settings=PURGING) as nodes:
        yield Folder(nodes.connect(timeout=60), tmp_path / "backups")


@pytest.fixture
def empty():
    with LocalCluster("memory", members=["n1"]) as nodes:
        yield nodes.connect(timeout=60)


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.prove) for seed in range(1, 8))])
def test_each_chain_equals_a_full_backup_whatever_was_trimmed_in_between(redis_server, tmp_path, empty, seed):
    choose = random.Random(seed)
    with running(redis_server, tmp_path / f"chained-{seed}", **PURGING) as (cluster, client):
        folder = Folder(client, tmp_path / "backups")
        versions = {"quiet": answer_to(cluster, stream="quiet", value=0)["version"]}
        for turn in range(12):
            for number in range(choose.randrange(5)):
                stream = choose.choice([None, "a", "b", f"new-{turn}"])
                values = [turn] * choose.randint(1, 5)
                answer_to(cluster, id=choose.choice([None, f"{turn}-{number}"]), stream=stream, values=values)
                if stream:
                    versions[stream] = versions.get(stream, 0) + len(values)
            client.kv.put(f"key-{turn}", "")
            client.kv.delete(f"key-{turn - 2}")
            client.decide(f"decree-{turn}", turn)
            if turn % 2:
                client.trim(choose.randint(client.first_revision(), client.end_revision()))
                truncate(client)
            chain = whole(folder.add(appends=False).path)
            assert chain.header.earlier_file_count == turn
            assert content_of(chain) == content_of(backup_of(client)), "the chain differs from a full backup"
            assert {each.name: each.last_version for each in chain.records(StreamRecord)} == versions
    assert restore_backup(empty, chain, timeout=60)
    assert content_of(backup_of(empty)) == content_of(chain)


def test_a_chain_continues_if_entries_and_ids_come_and_go_between_its_files(tmp_path, empty):
    with LocalCluster("memory", members=["n1"], settings=PURGING | NO_WINDOW) as nodes:
        folder = Folder(nodes.connect(timeout=60), tmp_path)
        payments = Payments(folder.client)
        for batch_count in (7, 2, 3):
            payments.append(batch_count)
            payments.trim(kept_count=3)
            await_expiry(folder.client, len(payments.entries) - 2)
            truncate(folder.client)
            chain = whole(folder.add(appends=False, meanwhile=payments.trim).path)
            payments.check(chain)
    assert chain.header.earlier_file_count == 2
    assert restore_backup(empty, chain, timeout=60)


def test_an_increment_has_only_the_new_entries_and_versions(folder):
    folder.client.stream("quiet").append(1)
    assert folder.add().warnings == ["took a full backup, because the directory has no full backup of this cluster"]
    added = folder.add()
    assert (added.warnings, added.summary.entries, added.summary.streams) == ([], 1, 1)
    assert [entry.revision for entry in opened(added.path).records(EntryRecord)] == [3]


def test_a_value_that_was_trimmed_after_the_full_backup_is_not_restored(folder):
    folder.add()
    folder.client.trim(2)
    assert ["paid" in entry.json for entry in whole(folder.add().path).records(EntryRecord)] == [False, True]


FAULTS = {
    "missing": Path.unlink,
    "damaged": lambda path: path.write_bytes(path.read_bytes().replace(b"paid", b"laid")),
    "another backup": lambda path: rewrite(path, node="other"),
    "empty": lambda path: path.write_bytes(b""),
}


@pytest.mark.parametrize("index", [0, 1], ids=["base", "middle"])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_bad_earlier_file_is_refused_by_name_and_is_not_continued(folder, redpaxos, fault, index):
    files = folder.chain(4)
    FAULTS[fault](files[index])
    for options in (["--verify-only"], ["--cluster", "absent", "--redis", "memory://"]):
        result = redpaxos("restore", str(files[-1]), *options)
        assert result.exit_code == 3
        assert fault in said(result).partition(files[index].name)[2]
    full = folder.add()
    assert full.warnings[0].startswith("took a full backup, because")
    assert folder.add().header.previous == full.path.name
    assert files[-1].exists()


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"has_quorum": False}, "without a quorum"),
        ({"release": 7}, "saves no times"),
        ({"slot": 10**6}, "writes that the cluster lacks"),
        ({"last_time": 1}, "writes that the cluster lacks"),
    ],
)
def test_a_backup_that_may_differ_from_the_log_is_not_continued(folder, change, reason):
    rewrite(folder.add().path, **change)
    full = folder.add()
    assert reason in full.warnings[0]
    assert folder.add().header.previous == full.path.name


def test_an_unreadable_file_from_the_future_does_not_make_every_backup_full(folder):
    folder.add()
    (folder.path / "test-99990101T000000Z.backup").touch()
    added = folder.add()
    assert (added.header.earlier_file_count, "it is empty" in added.warnings[0]) == (1, True)


def test_a_directory_needs_no_hard_links(folder, monkeypatch):
    monkeypatch.setattr(os, "link", Mock(side_effect=PermissionError))
    assert set(folder.chain(2)) == folder.restorable()
    assert os.link.call_count == 2


def test_a_restored_cluster_begins_its_own_chain_and_keeps_the_former_one(folder, empty):
    files = folder.chain(3)
    restore_backup(empty, whole(files[1]), timeout=60)
    full, increment = (Folder(empty, folder.path).add(keep=1) for _ in range(2))
    assert "another cluster ID" in full.warnings[0]
    assert increment.header.base == full.path.name
    assert folder.restorable() == {*files, full.path, increment.path}


def test_a_chain_may_be_moved_linked_and_saved_with_other_line_ends(folder, tmp_path):
    folder.chain(3)
    folder.path = shutil.move(folder.path, tmp_path / "moved")
    for path in folder.path.iterdir():
        path.write_text(path.read_text(), "utf-8-sig", newline="\r\n")
    (tmp_path / "latest").symlink_to(folder.add().path)
    chain = whole(tmp_path / "latest")
    assert (chain.header.earlier_file_count, content_of(chain)) == (3, content_of(backup_of(folder.client)))


def test_an_increment_is_never_restored_alone_or_with_files_from_elsewhere(folder, redpaxos):
    base, last = folder.chain(2)
    piped = redpaxos("restore", "--verify-only", "-", input=last.read_bytes())
    assert (piped.exit_code, base.name in said(piped)) == (3, True)
    with pytest.raises(RejectedError, match="is incremental"):
        restore_backup(folder.client, opened(last))
    rewrite(last, previous=f"../backups/{base.name}")
    with pytest.raises(RejectedError, match="first line is damaged"):
        whole(last)


@pytest.mark.parametrize("fault", ["missing", "another backup"])
def test_a_restore_that_loses_a_file_resumes_with_the_same_chain_only(folder, empty, fault):
    _, middle, last = folder.chain(3)
    content = middle.read_bytes()
    with pytest.raises(OutcomeUnknownError, match=middle.name):
        restore_backup(
            empty, whole(last), timeout=60, progress=at_stage("restoring keys", lambda: FAULTS[fault](middle))
        )
    middle.write_bytes(content)
    with pytest.raises(RejectedError, match="another backup"):
        restore_backup(empty, whole(middle), timeout=60)
    assert restore_backup(empty, whole(last), timeout=60)
    assert content_of(backup_of(empty)) == content_of(backup_of(folder.client))


@pytest.mark.parametrize("step_hours", [1, 0, -1])
def test_keep_counts_full_backups_however_the_clock_moves(folder, monkeypatch, step_hours):
    times = (datetime(2030, 1, 1, tzinfo=UTC) + timedelta(hours=step_hours * number) for number in range(99))
    monkeypatch.setattr("redpaxos.admin.backup.saving.datetime", SimpleNamespace(now=lambda _: next(times)))
    _, second, third = (folder.chain(3, keep=2) for _ in range(3))
    assert folder.restorable() == {*second, *third}
    last = folder.add(keep=1)
    assert (last.header.previous, folder.restorable()) == (third[-1].name, {*third, last.path})


@pytest.mark.parametrize("file_count", [1, 3])
def test_a_damaged_full_backup_does_not_displace_an_intact_one(folder, file_count):
    intact, damaged = folder.chain(2), folder.chain(file_count)
    FAULTS["damaged"](damaged[0])
    for _ in range(2):
        warnings = folder.add(keep=2).warnings
        assert whole(intact[-1]).header.base == intact[0].name
        assert f"{damaged[0]} does not count" in warnings[-1]
    folder.chain(1, keep=2)
    assert not folder.restorable() & {*intact, *damaged}


def test_a_changed_full_backup_is_verified_however_old_it_is(folder):
    intact, damaged, _ = (folder.chain(2) for _ in range(3))
    FAULTS["damaged"](damaged[0])
    folder.chain(1, keep=3)
    assert whole(intact[-1]).header.base == intact[0].name


@pytest.mark.parametrize("index", [0, 1], ids=["base", "middle"])
def test_an_increment_of_a_silently_corrupted_chain_deletes_nothing(folder, monkeypatch, index):
    monkeypatch.setattr("redpaxos.admin.backup.predecessor.stamp_of", lambda _: "unchanged")
    intact, corrupted = folder.chain(2), folder.chain(3)
    FAULTS["damaged"](corrupted[index])
    with pytest.raises(NotDoneError, match=corrupted[index].name):
        folder.add(keep=1)
    assert set(folder.path.iterdir()) == {*intact, *corrupted}


def test_a_chain_ends_if_the_cluster_has_used_its_last_slots_again(folder):
    """The nodes have returned to snapshots of their volumes, and have lost only writes to keys."""
    base = folder.add().path
    folder.client.stream("after-rollback").append(1)
    rewrite(base, slot=backup_of(folder.client).header.slot)
    assert content_of(whole(folder.add().path)) == content_of(backup_of(folder.client))


def test_an_interrupted_deletion_leaves_only_restorable_files(folder, monkeypatch):
    files = folder.chain(4)

    def unlink(path, **_):
        if path == files[1]:
            raise PermissionError
        os.unlink(path)

    monkeypatch.setattr(Path, "unlink", unlink)
    with pytest.raises(NotDoneError, match=f"could not be deleted.*so far: {files[3].name}, {files[2].name}$"):
        folder.add(keep=1, incremental=False)
    assert folder.restorable() & set(files) == set(files[:2])


@pytest.mark.parametrize("is_outer_incremental", [False, True])
@pytest.mark.parametrize("is_inner_incremental", [False, True])
def test_overlapping_commands_both_leave_a_restorable_file(folder, is_outer_incremental, is_inner_incremental):
    def overlap():
        if not inner:
            inner.append(folder.add(1, incremental=is_inner_incremental))

    inner = []
    folder.chain(2)
    outer = folder.add(1, incremental=is_outer_incremental, meanwhile=overlap)
    assert len({outer.path, inner[0].path} & folder.restorable()) == 2
    assert content_of(whole(folder.add(1).path)) == content_of(backup_of(folder.client))
    assert set(folder.chain(1, keep=1)) == folder.restorable()


def test_a_chain_of_a_thousand_files_is_continued_restored_and_deleted(folder, empty):
    paths = folder.chain(1)
    for _ in range(2):
        folder.client.stream("orders").append(*range(500))
    for entry in list(backup_of(folder.client).records(EntryRecord))[1:]:
        former = opened(paths[0])
        header = replace(former.header, log_revision=entry.revision, last_time=entry.time)
        header = Predecessor(paths, former.header, former.checksum, "").continued_by(header)
        paths.insert(0, unused_path(folder.path, header))
        with paths[0].open("wb") as file:
            write_records(file, [header, replace(entry, count=0), Summary()])
    chain = whole(folder.add().path)
    assert chain.header.earlier_file_count == 1001
    assert restore_backup(empty, chain, timeout=60)
    assert [entry.value for entry in empty.log()] == [entry.value for entry in folder.client.log()]
    assert set(folder.chain(1, keep=1)) == folder.restorable()


@pytest.mark.server
@pytest.mark.processes
def test_increments_continue_from_a_backup_of_release_9(redis_server, tmp_path):
    """The sample has a node whose stream "quiet" has two entries, and a directory with its backup."""
    unpack(SAMPLES / "release_9/chain.tar.xz", tmp_path)
    with Cluster(redis_server, tmp_path, ["n1"], "chain") as cluster, cluster.client() as client:
        cluster.start()
        cluster.leader(client)
        folder = Folder(client, tmp_path / "backups", cluster.name)
        client.trim(2)
        folder.add()
        report = json.loads(run(cluster, f"backup {folder.path} --keep 2 --incremental --timeout 60 -o json")[1])
        last = Path(report["file"])
        assert (report["earlier_file_count"], content_of(whole(last))) == (2, content_of(backup_of(client)))
        assert set(folder.chain(1, keep=1)) == folder.restorable()
