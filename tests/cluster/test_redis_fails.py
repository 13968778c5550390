"""Redis is killed, emptied, cut off, frozen and flooded. No result is wrong, and the cluster recovers on its own."""

import json
from collections.abc import Callable, Iterator

import pytest

from redpaxos.client import Client
from redpaxos.protocol.messages.codec import FRAME_BYTES, WIRE_VERSION
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.histories import Chronicle
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, Client]]:
    """Return a cluster into which all tests of this module inject faults, and a client of it."""
    chronicle = Chronicle()
    with (
        RedisServer() as server,
        Cluster(server, tmp_path_factory.mktemp("cluster"), connect=chronicle.connect) as cluster,
        cluster.client() as client,
    ):
        cluster.start_and_settle(client)
        yield cluster, client
    assert chronicle.contradictions() == []


def restart(cluster: Cluster) -> None:
    cluster.server.restart()


def cut_subscribers(cluster: Cluster) -> None:
    cluster.server.cut_connections("TYPE", "pubsub")


def cut_publishers(cluster: Cluster) -> None:
    cluster.server.cut_connections("TYPE", "normal")


def empty(cluster: Cluster) -> None:
    cluster.server.cli("FLUSHALL")


def freeze(cluster: Cluster) -> None:
    """Freeze the server until each node has dropped its connection, and a new one too."""
    cluster.server.freeze()
    for node in cluster.members:
        eventually(lambda node=node: "cannot connect: Timeout reading" in cluster.log(node).read_text())
    cluster.server.thaw()


def cut_slow_subscribers(cluster: Cluster) -> None:
    cluster.server.overflow("redpaxos:{test.0}:everyone:from:flood")


@pytest.mark.parametrize("hurt", [restart, cut_subscribers, cut_publishers, empty, freeze, cut_slow_subscribers])
def test_the_cluster_recovers_and_nothing_is_lost(
    running: tuple[Cluster, Client], hurt: Callable[[Cluster], None]
) -> None:
    """A frozen Redis is noticed after a second or two."""
    cluster, client = running
    before = [client.propose(number) for number in range(5)]
    hurt(cluster)
    eventually(lambda: client.propose("back", timeout=5.0))
    with cluster.client() as other:
        other.propose("from another client")
    first, *others = cluster.logs(client)
    assert all(log == first for log in others)
    revisions = {decision.revision: decision.value for decision in first}
    assert {decision.revision: decision.value for decision in before}.items() <= revisions.items()


def garbage(version: int = WIRE_VERSION, cluster: bytes = b"test") -> list[bytes]:
    frame = bytes((ord("r"), ord("p"), version, 0))
    return [
        b"",
        b"\x00" * 40,
        b"rp",
        frame,
        frame + b"\x96\xc1",
        frame + b"\x97\xa4" + cluster + b"\xa2n1",
        json.dumps({"a": 1}).encode(),
    ]


@pytest.mark.slow
def test_invalid_frames_are_counted_and_ignored(running: tuple[Cluster, Client]) -> None:
    cluster, client = running
    for audience in ("everyone", "acceptors", "proposers", "learners", "n1", "n1/desk"):
        for payload in (*garbage(), *garbage(version=1), *garbage(cluster=b"else")):
            cluster.server.cli("PUBLISH", f"redpaxos:{{test.0}}:{audience}:from:n2", payload)
    cluster.server.cli("PUBLISH", "redpaxos:{test.0}:everyone:from:n2", b"x" * (FRAME_BYTES + 1))
    eventually(lambda: client.propose("undisturbed", timeout=5.0))
    expected = {(node, kind) for node in cluster.members for kind in ("not a frame", "wire version", "undecodable")}
    eventually(lambda: expected <= {(report["node"], kind) for report in client.status() for kind in report["refused"]})
