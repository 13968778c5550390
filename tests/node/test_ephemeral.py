"""An ephemeral proposer or learner has its own name and directory, and the cluster never relies on it."""

import shutil
import subprocess
import sys

import pytest

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.admin.health import Health
from redpaxos.admin.replicas import complete_copies, replica_warnings
from redpaxos.admin.retiring import retire
from redpaxos.node import mounts
from tests.helpers.cluster import DEADLINE_SECONDS, eventually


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
    (base / "killed.eph-0123456789ab-owner").touch()
    second = start(Learner, "l1", ephemeral=True)
    assert sorted(path.parent.name for path in base.glob("*/log.sqlite3")) == sorted([first.name, second.name])
    first.stop(), second.stop()
    assert {path: path.stat().st_mtime_ns for path in base.iterdir()} == lasting


def test_it_is_no_copy_and_is_not_missed(start):
    acceptor = start(Acceptor, "a1")
    proposer = start(Proposer, "p1", ephemeral=True)
    proposer.append("tea", timeout=DEADLINE_SECONDS)
    assert complete_copies(Health([acceptor.report(), proposer.report()])) == []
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
    (tmp_path / "mounts").write_text(f"overlay / overlay rw 0 0\nx {tmp_path}/my\\040data {kind} rw 0 0\n")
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
    assert client.wipe(timeout=DEADLINE_SECONDS) == [actor.name for actor in running]
    assert [file for file in tmp_path.rglob("*.sqlite3*") if b"PRIVATE" in file.read_bytes()] == []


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
