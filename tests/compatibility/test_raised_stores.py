"""A node raises the format of old stores as it opens them, and their cluster version only if it does start on them."""

import socket
from contextlib import closing

import pytest

import redpaxos
from redpaxos.node import STORAGES
from redpaxos.protocol.releases import OLDEST_RELEASE
from redpaxos.protocol.store.formats import recorded_release
from tests.compatibility.release_4.hotel import OPTIONS
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

STORES = ("acceptor", "log")


def versions(directory, storage, node="n1"):
    """Return the cluster version that each store of a node has recorded."""
    found = []
    for name in STORES:
        with closing(STORAGES[storage].open(directory / f"{node}/{name}.sqlite3", cluster="kept", node=node)) as store:
            found.append(recorded_release(store.peer_stores()))
    return found


def headers(directory):
    """Return the format in the header of each store, which is what an older release checks first."""
    return [path.read_bytes()[60:64] for path in sorted(directory.glob("n?/*.sqlite3"))]


@pytest.mark.parametrize("storage", ["journal", "sqlite"])
@pytest.mark.parametrize("raised", STORES)
def test_a_node_that_crashed_after_raising_one_store_raises_the_other(redis_server, tmp_path, storage, raised):
    unpack(SAMPLES / f"release_9/{storage}.tar.xz", tmp_path)
    options = (*OPTIONS, "--storage", storage)
    with (
        Cluster(redis_server, tmp_path, name="kept") as cluster,
        redpaxos.connect(cluster.url, cluster="kept", timeout=DEADLINE_SECONDS) as client,
    ):
        # A node with one role opens only one store.
        cluster.start("n1", roles="acceptor" if raised == "acceptor" else "proposer", options=options)
        eventually(lambda: client.status(timeout=1))
        cluster.kill("n1")
        assert versions(tmp_path, storage) == [OLDEST_RELEASE if name == raised else 9 for name in STORES]

        cluster.start("n1", "n3", options=options)
        assert client.propose(21).revision == 21
        assert [entry.value for entry in client.log(node="n1", needs_quorum=True)] == list(range(1, 22))
    assert min(versions(tmp_path, storage)) >= OLDEST_RELEASE


@pytest.mark.parametrize(
    ("options", "reason", "is_opened"),
    [
        (("--members", "n1,n2,n4"), "--members", True),
        (("--cluster-id", "0123456789abcdef"), "belongs to the cluster with the id", True),
        (("--config", "{held}"), "max_cluster_version", False),
        (("--http", "{taken}"), "cannot listen", False),
        (("--data-dir", "{directory}/n2"), "n2", False),
    ],
    ids=["members", "cluster id", "version", "port", "directory"],
)
def test_a_refused_start_raises_no_cluster_version(redis_server, tmp_path, options, reason, is_opened):
    unpack(SAMPLES / "release_9/sqlite.tar.xz", tmp_path)
    before = headers(tmp_path)
    (held := tmp_path / "held.toml").write_text("[settings]\nmax_cluster_version = 9\n")
    with socket.create_server(("127.0.0.1", 0)) as taken, Cluster(redis_server, tmp_path, name="kept") as cluster:
        places = {"held": held, "taken": f"127.0.0.1:{taken.getsockname()[1]}", "directory": tmp_path}
        cluster.start("n1", options=[*OPTIONS, "--storage", "sqlite", *(each.format(**places) for each in options)])
        assert cluster.exit_code("n1") != 0
        assert reason in cluster.last_line("n1")
    # Only a reason that the stores themselves hold needs them to be opened.
    assert (headers(tmp_path) != before) == is_opened
    assert [versions(tmp_path, "sqlite", node) for node in ("n1", "n2")] == [[9, 9]] * 2
