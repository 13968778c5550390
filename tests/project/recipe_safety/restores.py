"""Restore a cluster whose handler has seen more entries than the backup has."""

from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.testing import LocalCluster

ITEMS = ["tea", "cake", "pie", "soup", "bread", "jam"]


def around_a_restore(directory, value_of=lambda item: item, transport="memory"):
    """Yield the nodes of a cluster and then of its restored copy. The caller handles the stream `orders` on each.

    Both have the tea. The cake and the pie are lost, and the soup and the bread get their revisions.
    """

    def order(client, *items):
        return [entry.revision for entry in client.stream("orders").append(*map(value_of, items))]

    path = directory / "orders.backup"
    with LocalCluster(transport, members=["n1"]) as nodes:
        client = nodes.connect(timeout=60)
        order(client, *ITEMS[:1])
        take_backup(client, nodes.name, path)
        lost = order(client, *ITEMS[1:3])
        yield nodes
    with LocalCluster(transport, members=["n1"]) as nodes, path.open("rb") as file:
        client = nodes.connect(timeout=60)
        restore_backup(client, BackupFile(file))
        assert order(client, *ITEMS[3:])[:2] == lost
        yield nodes
