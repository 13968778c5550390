"""The steps of a rolling upgrade."""

from tests.helpers.cluster import eventually


def await_release(cluster, client, release):
    eventually(
        lambda: [each["cluster_release"] for each in client.status()] == [release] * 2 * len(cluster.members), 60
    )


def restart(cluster, client, node, release=None):
    assert cluster.terminate(node) == 0
    cluster.start(node, release=release)
    eventually(lambda: len(client.status(timeout=0.5)) == 6, 60)


def lead(cluster, client, node):
    cluster.await_settled()
    eventually(lambda: client.transfer_lead(node))
    eventually(lambda: cluster.leader(client) == node)
