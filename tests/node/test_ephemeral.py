"""An ephemeral proposer or learner has its own name and directory, and the cluster never relies on it."""

import errno
import shutil
import subprocess
import sys

import pytest

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.actors.advice import explanation
from redpaxos.admin.health import Health
from redpaxos.admin.replicas import complete_replicas, replica_warnings
from redpaxos.admin.retiring import retire
from redpaxos.node import ephemeral as directories
from redpaxos.node import mounts
from redpaxos.storage.error_messages import as_storage_error
from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.packs import files_with
from tests.helpers.reports import answer


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def start(redpaxos_network, tmp_path):
    redpaxos_network.make_default()

    def start(kind, name, **options):
        return kind.start(redpaxos_network, name, ["a1"], data_dir=tmp_path / name, **options)

    return start


def test_it_removes_its_own_directory_and_those_of_killed_processes_and_nothing_else(start, tmp_path):
    base = tmp_path / "l1"
    start(Learner, "l1").stop()
    (base / "notes.eph-0123456789ab").mkdir()
    lasting = {path: path.stat().st_mtime_ns for path in base.iterdir()}
    first = start(Learner, "l1", ephemeral=True)
    (base / "killed.eph-0123456789ab").mkdir()
    (base / "killed.eph-0123456789ab/log.sqlite3").touch()
    (owner_file,) = base.glob("*-owner*")
    for name in ("killed.eph-0123456789ab", "without-directory.eph-0123456789ab"):
        (base / owner_file.name.replace(first.name, name)).touch()
    second = start(Learner, "l1", ephemeral=True)
    assert sorted(path.parent.name for path in base.glob("*/log.sqlite3")) == sorted([first.name, second.name])
    first.stop(), second.stop()
    assert {path: path.stat().st_mtime_ns for path in base.iterdir()} == lasting


def leftovers(start, base):
    """Return a directory such as a killed learner leaves, with an owner file that is not locked."""
    with start(Learner, "l1", ephemeral=True) as learner:
        (owner_file,) = base.glob(f"{learner.name}-owner*")
    owner_file.touch()
    (base / learner.name).mkdir()
    return base / learner.name


def test_leftovers_stay_while_a_plain_learner_runs_on_them(start, redpaxos_network, tmp_path):
    left = leftovers(start, tmp_path / "l1")
    with Learner.start(redpaxos_network, left.name, ["a1"], data_dir=left):
        start(Learner, "l1", ephemeral=True).stop()
        assert (left / "log.sqlite3").exists()
    start(Learner, "l1", ephemeral=True).stop()
    assert list(left.parent.iterdir()) == []


def test_a_symbolic_link_is_not_followed(start, tmp_path):
    left = leftovers(start, tmp_path / "l1")
    (left / "notes").touch()
    left.symlink_to(left.rename(tmp_path / "elsewhere"))
    start(Learner, "l1", ephemeral=True).stop()
    assert [file.name for file in left.iterdir()] == ["notes"]


@pytest.mark.parametrize(
    ("owner", "other", "is_kept"),
    [("nfs", "nfs", True), ("nfs", "ext4", True), ("ext4", "nfs", True), ("ext4", "ext4", False)],
)
def test_another_kernel_removes_leftovers_only_from_a_local_disk(
    start, tmp_path, monkeypatch, caplog, *, owner, other, is_kept
):
    def boot(boot_id, kind):
        (tmp_path / "boot").write_text(boot_id)
        (tmp_path / "mounts").write_text(f"2 1 0:2 / / rw - {kind} x rw\n")

    caplog.set_level("INFO", "redpaxos")
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")
    monkeypatch.setattr(directories, "_BOOT_ID", tmp_path / "boot")
    boot("first", owner)
    left = leftovers(start, tmp_path / "l1")
    boot("second", other)
    start(Learner, "l1", ephemeral=True).stop()
    assert (left.exists(), f"{left} may be in use" in caplog.text) == (is_kept, is_kept)
    boot("first", owner)
    start(Learner, "l1", ephemeral=True).stop()
    assert list(left.parent.iterdir()) == []


def test_an_owner_file_that_another_start_has_removed_is_created_again(start, tmp_path, monkeypatch):
    lock = directories.lock

    def lock_too_late(file, store):
        monkeypatch.setattr(directories, "lock", lock)
        descriptor = lock(file, store)
        file.unlink()
        return descriptor

    monkeypatch.setattr(directories, "lock", lock_too_late)
    start(Learner, "l1", ephemeral=True)
    assert (directories.lock, len(list(tmp_path.glob("l1/*-owner*")))) == (lock, 1)


def test_the_remedy_for_a_full_disk_is_a_worker_without_a_copy(tmp_path):
    name = "shop.eph-0123456789ab"
    error = as_storage_error(tmp_path / name / "log.sqlite3", OSError(errno.ENOSPC, "No space left on device"))
    (warning,) = Health([answer(name, "learner", disk_bytes=10**9, disk_free_bytes=0)]).early_warnings()
    for text in (warning.text, explanation(name, "learner", error, has_directory=True)):
        assert text.endswith("`redpaxos consumer run CONSUMER --handler MODULE:NAME` instead, which keeps no copy")
        assert "trim" not in text
    assert explanation(name, "learner", KeyError("tea"), has_directory=True).endswith("start the actor again")


def test_it_is_no_copy_and_is_not_missed(start):
    acceptor = start(Acceptor, "a1")
    proposer = start(Proposer, "p1", ephemeral=True)
    proposer.append("tea", timeout=DEADLINE_SECONDS)
    assert complete_replicas(Health([acceptor.report(), proposer.report()])) == []
    proposer.stop()
    assert start(Proposer, "p1", ephemeral=True).append("cake", timeout=DEADLINE_SECONDS).revision == 2
    assert Health([acceptor.report()]).absent_replicas == []


def test_an_acceptor_a_long_name_and_a_wrong_value_are_refused(start, redpaxos_network, tmp_path, monkeypatch):
    for kind, name, value, text in [
        (Acceptor, "a1", True, "only for proposers and learners"),
        (Learner, "l" * 48, True, "at most 47 characters"),
        (Learner, "l1", "perhaps", "true or false"),
    ]:
        with pytest.raises(redpaxos.AddressError, match=text):
            start(kind, name, ephemeral=value)
    monkeypatch.setenv("REDPAXOS_EPHEMERAL", "yes")
    options = {"cluster": "test", "members": ["n1"], "transport": redpaxos_network, "data_dir": tmp_path}
    with pytest.raises(redpaxos.AddressError, match="n1 is an acceptor"):
        redpaxos.serve("n1", **options)
    with redpaxos.serve("l1", roles=["learner"], **options) as node:
        assert (tmp_path / node.config.name / "log.sqlite3").exists()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("kind", "warns"), [("tmpfs", True), ("overlay", True), ("ext4", False)])
def test_only_a_lasting_store_warns_of_a_place_that_does_not_last(
    redpaxos_network, tmp_path, monkeypatch, caplog, *, kind, warns
):
    (tmp_path / "mounts").write_text(
        f"2 1 0:2 / / rw - overlay overlay rw\n3 2 0:3 / {tmp_path}/my\\040data rw - {kind} x rw\n"
    )
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")
    for ephemeral in (True, False):
        Learner.start(redpaxos_network, 1, [1], data_dir=tmp_path / "my data/l1", ephemeral=ephemeral)
    assert caplog.text.count("use a lasting volume, or the option --ephemeral") == warns


@pytest.mark.slow
def test_a_lasting_learner_is_missed_until_it_is_retired_and_a_wipe_reaches_running_ephemeral_files(start, tmp_path):
    running = [start(Acceptor, "a1"), start(Proposer, "p1"), start(Learner, "shop", ephemeral=True)]
    gone = [start(Learner, "l1"), start(Learner, "shop", ephemeral=True)]
    client = redpaxos.connect(timeout=DEADLINE_SECONDS)
    client.propose("PRIVATE")

    def missed():
        health = Health(actor.report() for actor in running)
        return [each.node for each in replica_warnings(health) if each.kind == "replica_absent"]

    eventually(lambda: missed() == ["l1"] and list(client.log(node=running[-1].name)))
    for name, reason in (("a1", "is a member"), ("l1", "is running"), ("l9", "it expects l1, p1")):
        with pytest.raises(redpaxos.RejectedError, match=reason):
            retire(client, [name], DEADLINE_SECONDS)
    for actor in gone:
        actor.stop()
    shutil.rmtree(tmp_path / "l1")
    retire(client, ["l1"], DEADLINE_SECONDS)
    assert missed() == []
    client.erase([1])
    assert files_with(b"PRIVATE", tmp_path.rglob("*.sqlite3*"))
    assert client.wipe(timeout=DEADLINE_SECONDS) == [actor.name for actor in running]
    assert files_with(b"PRIVATE", tmp_path.rglob("*.sqlite3*")) == []


@pytest.mark.slow
def test_a_program_that_does_not_stop_its_actor_leaves_no_directory(tmp_path):
    program = """
import os
from redpaxos.actors import Learner, memory_network
Learner.start(memory_network(), 1, [1], data_dir=".", ephemeral=True)
assert os.listdir()
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=DEADLINE_SECONDS)
    assert list(tmp_path.iterdir()) == []
