"""Real nodes on stale copies of their directories, and clones beside their originals."""

import shutil

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.report import read_reports
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes]


def start(cluster, client):
    """Start the members, and wait until both event loops of each report."""
    cluster.start_and_settle(client)
    eventually(lambda: [report["cluster_release"] for report in client.status()] == [RELEASE] * 6)


def revert_n2(cluster, client, pattern):
    """Restore the matching files of n2, after a later incarnation has been part of every quorum."""
    start(cluster, client)
    assert cluster.terminate("n2") == 0
    shutil.copytree(cluster.directory / "n2", cluster.directory / "copy")
    cluster.start("n2")
    eventually(lambda: client.transfer_lead("n2"))
    cluster.kill("n3")
    client.kv.put("key", b"new", timeout=30)
    cluster.kill("n2")
    for path in (cluster.directory / "n2").glob(pattern):
        path.unlink()
    for path in (cluster.directory / "copy").glob(pattern):
        shutil.copy(path, cluster.directory / "n2")
    cluster.start("n3")


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["*", pytest.param("log.*", marks=pytest.mark.prove)])
def test_a_stale_store_stops_and_comes_back_with_rejoins(cluster, pattern):
    """Starts nodes seven times, and replaces a member."""
    with cluster.client() as client:
        revert_n2(cluster, client, pattern)
        cluster.start("n2")
        assert cluster.exit_code("n2") == 1
        assert "store of node n2 is stale" in cluster.log("n2").read_text().splitlines()[-1]
        eventually(lambda: "store is stale" in Health(client.status()).missing().get("n2", ""))
        old = {path.name for path in (cluster.directory / "n2").iterdir() if not path.name.endswith("-lock")}
        cluster.start("n2", options=["--rejoins"])
        eventually(lambda: any(report["node"] == "n2" and report.get("admitted") for report in client.status()))
        cluster.kill("n1")
        assert client.kv.get("key", timeout=30).value == b"new"
        kept = {path.name for path in (cluster.directory / "n2" / "set-aside-1").iterdir()}
        assert kept >= {name for name in old if not name.endswith("-wal")}


@pytest.mark.prove
def test_a_copy_that_is_older_than_the_last_replacement_comes_back_with_rejoins(cluster):
    """Starts nodes seven times, and replaces a member twice."""
    with cluster.client() as client:
        revert_n2(cluster, client, "*")
        for number in (1, 2):
            cluster.start("n2", options=["--rejoins"])
            seated = ("n2", True, number)
            eventually(
                lambda seated=seated: (
                    seated in [(one.node, one.admitted, one.membership.number) for one in read_reports(client.status())]
                )
            )
            cluster.kill("n2")
            assert (cluster.directory / "n2" / "set-aside-1" / "acceptor.sqlite3").exists()
            shutil.rmtree(cluster.directory / "n2")
            shutil.copytree(cluster.directory / "copy", cluster.directory / "n2")


@pytest.mark.slow
def test_a_clone_stops_alone_even_with_rejoins(cluster):
    """Starts four nodes."""
    with cluster.client() as client, Cluster(cluster.server, cluster.directory / "clones", name=cluster.name) as clones:
        start(cluster, client)
        assert cluster.terminate("n2") == 0
        shutil.copytree(cluster.directory / "n2", clones.directory / "n2")
        cluster.start("n2")
        eventually(lambda: client.transfer_lead("n2"))
        # A long search finds the original however busy the machine is.
        clones.configure(election_timeout_seconds=20)
        clones.start("n2", options=["--rejoins"])
        assert clones.exit_code("n2") == 1
        assert "another process is running as node n2" in clones.log("n2").read_text().splitlines()[-1]
        cluster.kill("n3")
        client.kv.put("key", b"value", timeout=30)
        assert cluster.is_running("n2")


@pytest.mark.slow
def test_a_start_finishes_setting_aside_a_store_after_a_crash_and_does_not_bootstrap(cluster):
    with Cluster(cluster.server, cluster.directory, ("n1",), cluster.name) as alone, alone.client() as client:
        alone.start_and_settle(client)
        alone.kill("n1")
        directory = alone.directory / "n1"
        (directory / "set-aside-moving").mkdir()
        (directory / "log.sqlite3").rename(directory / "set-aside-moving" / "log.sqlite3")
        alone.start(options=["--rejoins"])
        eventually(lambda: "node n1 waits" in alone.log("n1").read_text())
        assert {"log.sqlite3", "log.sqlite3-guard", "acceptor.sqlite3"} <= {
            path.name for path in (directory / "set-aside-1").iterdir()
        }
        assert not (directory / "log.sqlite3").exists()


@pytest.mark.slow
def test_a_log_store_that_has_forgotten_a_ballot_is_set_aside(cluster):
    """Starts a node four times."""
    with Cluster(cluster.server, cluster.directory, ("n1",), cluster.name) as alone, alone.client() as client:
        directory, copy = alone.directory / "n1", alone.directory / "copy"
        for _ in range(3):
            alone.start_and_settle(client)
            assert alone.terminate("n1") == 0
            if not copy.exists():
                shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("acceptor.*"))
        for path in directory.glob("log.*"):
            path.unlink()
        shutil.copytree(copy, directory, dirs_exist_ok=True)
        alone.start(options=["--rejoins"])
        eventually(lambda: "has moved its stale stores" in alone.log("n1").read_text())
        assert (directory / "set-aside-1" / "log.sqlite3").exists()
