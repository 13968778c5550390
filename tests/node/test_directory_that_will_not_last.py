"""A proposer or learner whose directory will not last is no copy of the log."""

import shutil

import pytest

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.admin.health import Health
from redpaxos.admin.replicas import complete_replicas, replica_warnings
from redpaxos.node import mounts
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually
from tests.helpers.packs import files_with

MOUNTS = {
    "tmpfs": ("/", "tmpfs"),
    "layer": ("/", "overlay"),
    "empty-dir": ("/pods/0b7c/volumes/kubernetes.io~empty-dir/data", "ext4"),
}
VALUES = [f"{number} " * 1000 for number in range(20)]


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def redpaxos_settings():
    return {"kept_log_bytes": 4096, "snapshot_bytes": 4096}


@pytest.fixture
def start(redpaxos_network, tmp_path, monkeypatch):
    """Start an actor in a place: one of MOUNTS, or the lasting `disk`."""
    lines = [f"3 2 0:3 {root} {tmp_path}/{place} rw - {kind} x rw" for place, (root, kind) in MOUNTS.items()]
    (tmp_path / "mounts").write_text("\n".join(["2 1 0:2 / / rw - ext4 x rw", *lines]))
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")
    redpaxos_network.make_default()

    def start(kind, name, place):
        return kind.start(redpaxos_network, name, ["a1"], data_dir=tmp_path / place / name)

    return start


def health_of(*actors):
    return Health(actor.report() for actor in actors)


def append_values(proposer):
    for value in VALUES:
        proposer.append(value, timeout=SECONDS)


@pytest.mark.parametrize("place", MOUNTS)
def test_status_names_it_as_no_copy_and_it_restarts_on_its_directory(start, place):
    acceptor, proposer = start(Acceptor, "a1", "disk"), start(Proposer, "p1", place)
    proposer.append("tea", timeout=SECONDS)
    health = health_of(acceptor, proposer, start(Learner, "l1", place))
    (warning,) = replica_warnings(health)
    assert (complete_replicas(health), warning.kind) == ([], "votes_kept")
    assert "p1 has a data directory that will not last" in warning.text
    proposer.stop()
    assert start(Proposer, "p1", place).append("cake", timeout=SECONDS).revision == 2


@pytest.mark.parametrize("acceptor_place", ["disk", "layer"])
def test_the_acceptor_keeps_its_votes_until_a_lasting_copy_exists(start, tmp_path, acceptor_place):
    acceptor, proposer = start(Acceptor, "a1", acceptor_place), start(Proposer, "p1", "tmpfs")
    append_values(proposer)
    eventually(lambda: proposer.report().get("snapshot"))
    append_values(proposer)
    proposer.stop()
    assert not acceptor.report().get("deleted_slots")
    shutil.rmtree(tmp_path / "tmpfs")

    successor = start(Proposer, "p2", "disk")
    successor.append("last", timeout=SECONDS)
    assert [entry.value for entry in redpaxos.connect(timeout=SECONDS).log()] == [*VALUES, *VALUES, "last"]
    append_values(successor)
    eventually(lambda: acceptor.report().get("deleted_slots"))


def test_the_directory_of_a_member_counts(start, redpaxos_network, tmp_path):
    options = {"cluster": redpaxos_network.cluster, "transport": redpaxos_network, "members": ["a1"]}
    with redpaxos.serve("a1", data_dir=tmp_path / "tmpfs/a1", **options) as node, node.connect() as client:
        client.propose("tea", timeout=SECONDS)
        assert complete_replicas(Health(client.status())) == ["a1"]


@pytest.mark.slow
def test_a_wipe_needs_a_lasting_copy_and_reaches_the_other_files_too(start, tmp_path):
    start(Acceptor, "a1", "disk")
    start(Proposer, "p1", "layer")
    client = redpaxos.connect(timeout=SECONDS)
    client.propose("PRIVATE")
    client.erase([1])
    with pytest.raises(redpaxos.NotDoneError, match="start a learner with a lasting data directory"):
        client.wipe(timeout=SECONDS)
    learner = start(Learner, "l1", "disk")
    eventually(lambda: learner.report()["slots"])
    assert files_with(b"PRIVATE", tmp_path.rglob("*.sqlite3*"))
    assert client.wipe(timeout=SECONDS) == ["a1", "l1", "p1"]
    assert files_with(b"PRIVATE", tmp_path.rglob("*.sqlite3*")) == []
