"""Snapshots of real nodes: a node starts from its snapshot if that is whole, and from the log if not."""

import shutil

import pytest

import redpaxos
from redpaxos.client import Client
from redpaxos.kv import Change
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes]


def fill(cluster: Cluster, client: Client) -> list[Change]:
    """Write some keys, and return the changes."""
    cluster.start_and_settle(client)
    for number in range(20):
        client.kv.put(f"key-{number % 7}", str(number))
    changes = list(client.kv.watch("", 1, timeout=0.2))
    assert len(changes) == 20
    return changes


def snapshot_of(client: Client, node: str) -> object:
    """Return the slot of the snapshot that a node started from; 0 if it had none."""
    (slot,) = (
        report["snapshot"] for report in client.status() if report["node"] == node and report["kind"] == "proposer"
    )
    return slot


def require_everything(client: Client, changes: list[Change], node: str) -> None:
    """Require that the node has all keys and their history."""
    assert list(client.kv.watch("", 1, node=node, timeout=0.2)) == changes
    values = {change.key: change.value for change in changes}
    assert {item.key: item.value for item in client.kv.items(consistency="stale", node=node)} == values


@pytest.mark.slow
def test_a_stopped_node_continues_from_its_snapshot_unless_that_is_damaged(cluster: Cluster) -> None:
    """A real node is started several times."""
    with cluster.client() as client:
        changes = fill(cluster, client)
        assert [cluster.terminate(node) for node in ("n1", "n2")] == [0, 0]
        snapshot = cluster.directory / "n2" / "log.sqlite3-snapshot"
        content = bytearray(snapshot.read_bytes())
        content[len(content) // 2] ^= 1
        snapshot.write_bytes(content)
        cluster.start("n1", "n2")
        for node in ("n1", "n2"):
            eventually(lambda node=node: require_everything(client, changes, node))
        slot = snapshot_of(client, "n1")
        assert slot
        assert f"executes the log from slot {slot} on: its snapshot has the state" in cluster.log("n1").read_text()
        assert snapshot_of(client, "n2") == 0
        assert "the digest of the snapshot is wrong" in cluster.log("n2").read_text()
        assert client.kv.put("key-0", "after", previous=True).previous is not None


@pytest.mark.slow
def test_nodes_that_were_all_killed_continue_from_the_log(cluster: Cluster) -> None:
    with cluster.client() as client:
        changes = fill(cluster, client)
        cluster.kill(*cluster.members)
        cluster.start()
        for node in cluster.members:
            eventually(lambda node=node: require_everything(client, changes, node))
        assert client.kv.cas(changes[-1].key, b"after", revision=changes[-1].revision).succeeded


@pytest.mark.slow
def test_a_watch_continues_after_a_restart_of_every_node(cluster: Cluster) -> None:
    with cluster.client() as client, cluster.client() as watcher:
        changes = fill(cluster, client)
        watch = watcher.kv.watch("", 1)
        seen = [next(watch) for _ in changes]
        assert [cluster.terminate(node) for node in cluster.members] == [0, 0, 0]
        cluster.start()
        eventually(lambda: client.kv.put("after", "all", timeout=5.0))
        seen.append(next(watch))
        assert seen == [*changes, Change(seen[-1].revision, "after", b"all")]
        assert [change.revision for change in seen] == list(range(1, len(seen) + 1))


@pytest.mark.slow
def test_an_idle_cluster_shrinks_its_snapshots_after_one_removal_and_restarts_from_them(cluster: Cluster) -> None:
    """The leader waits five seconds before it compacts."""

    def snapshot_megabytes() -> list[int]:
        files = [cluster.data_directory(node) / "log.sqlite3-snapshot" for node in cluster.members]
        return [file.stat().st_size // 10**6 if file.exists() else 0 for file in files]

    with redpaxos.connect(cluster.url, cluster=cluster.name) as client:
        cluster.start_and_settle(client)
        for number in range(36):
            client.kv.put(f"large/{number}", bytes(500_000), timeout=60)
        client.kv.put("small", b"stays", timeout=60)
        eventually(lambda: min(snapshot_megabytes()) > 30)
        client.kv.delete_prefix("large/", timeout=60)
        eventually(lambda: max(snapshot_megabytes()) <= 1)
        cluster.kill(*cluster.members)
        cluster.start()
        assert [item.key for item in client.kv.items(timeout=60)] == ["small"]


@pytest.mark.slow
def test_a_leader_whose_directory_is_deleted_stops_and_the_others_continue(cluster: Cluster) -> None:
    with cluster.client() as client:
        leader = cluster.start_and_settle(client)
        shutil.rmtree(cluster.data_directory(leader))
        client.kv.put("key", b"value", timeout=60)
        assert cluster.exit_code(leader) == 1
        assert "was deleted, moved or replaced while the node was running" in cluster.last_line(leader)
        assert client.kv.get("key", timeout=60).value == b"value"
