"""Start a cluster on a stored sample."""

from contextlib import ExitStack

import pytest

import redpaxos
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.stores import SAMPLES, unpack


@pytest.fixture
def start_on(redis_server, tmp_path):
    """A function that starts the nodes of `release_N/NAME.tar.xz`, and returns the upgraded cluster and a client.

    The sample's cluster is called NAME, and its nodes were killed.
    """

    def start(release, name, options=()):
        unpack(SAMPLES / f"release_{release}/{name}.tar.xz", tmp_path)
        members = sorted(path.name for path in tmp_path.glob("n?"))
        cluster = stack.enter_context(Cluster(redis_server, tmp_path, members, name, forks=not options))
        client = stack.enter_context(redpaxos.connect(cluster.url, cluster=name, timeout=DEADLINE_SECONDS))
        cluster.start(options=options)
        versions = [RELEASE] * 2 * len(members)
        eventually(lambda: [report["cluster_release"] for report in client.status(timeout=1)] == versions)
        return cluster, client

    with ExitStack() as stack:
        yield start
