"""Snapshots of real nodes: a node starts from its snapshot if that is whole, and from the log if not."""

import pytest

from redpaxos.client import Client
from redpaxos.kv import Change
from tests.integration.cluster import Cluster, eventually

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


def test_nodes_that_were_all_killed_continue_from_the_log(cluster: Cluster) -> None:
    with cluster.client() as client:
        changes = fill(cluster, client)
        cluster.kill(*cluster.members)
        cluster.start()
        for node in cluster.members:
            eventually(lambda node=node: require_everything(client, changes, node))
        assert client.kv.cas(changes[-1].key, b"after", revision=changes[-1].revision).succeeded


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
