"""Release 1 and this release interoperate: their nodes and clients form one cluster, and old stores open."""

import json
from pathlib import Path

import pytest

from tests.helpers.cluster import MEMBERS, Cluster
from tests.helpers.releases import Release
from tests.helpers.servers import RedisServer
from tests.helpers.stores import unpack

pytestmark = [pytest.mark.server, pytest.mark.processes]

STORES = sorted(Path(__file__).parent.glob("stores/*.tar.xz"))
USE = """
written = client.kv.put(name, "written", timeout=20).revision
with client.lock("shared") as lock:
    token = lock.token
decided = client.decide("owner", name, timeout=20).value
proposed = client.propose(name, id=name, timeout=20).revision
written, token, decided, proposed, {item.key: item.value.decode() for item in client.kv.items("", timeout=20)}
"""


@pytest.mark.slow
def test_nodes_and_clients_of_both_releases_form_one_cluster(
    redis_server: RedisServer, tmp_path: Path, releases: dict[int, Release]
) -> None:
    """First two nodes run release 1, then one.

    This starts six release 1 programs. n3 prefers a server that they do not know.
    """
    with (
        RedisServer() as preferred,
        Cluster(redis_server, tmp_path, name="mixed") as cluster,
        cluster.client() as client,
    ):
        cluster.start("n1", "n2", release=releases[1])
        cluster.url = f"{preferred.unix_url} {cluster.url}"
        cluster.start("n3")
        cluster.settle(client)
        cluster.leader(client)
        for turn, leader in enumerate(("n1", "n3", "n1", "n3")):
            if turn == 2:
                assert cluster.terminate("n2") == 0
                cluster.start("n2")
            cluster.await_settled()
            client.transfer_lead(leader, timeout=20)
            written = client.kv.put("new", leader, timeout=20).revision
            name = f"old-{turn}"
            with releases[1].client(cluster) as old:
                answers = old(USE, name=name)
            assert answers[0] > written
            assert answers[2] == "old-0"
            assert answers[4]["new"] == leader
            with client.lock("shared") as lock:
                assert lock.token > answers[1]
            assert client.propose(name, id=name, timeout=20).revision == answers[3]
        cluster.kill("n3")
        assert client.propose("after the kill", timeout=20).mine
        cluster.start("n3")
        first, *others = cluster.logs(client)
        assert others == [first] * (len(MEMBERS) - 1)


@pytest.mark.parametrize("archive", STORES, ids=lambda path: path.name.removesuffix(".tar.xz"))
def test_a_store_of_release_1_opens_with_all_its_data(
    redis_server: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, archive: Path
) -> None:
    """Three nodes start on stores that release 1 left, killed or stopped, on either kind of storage."""
    expected = json.loads(archive.with_name(archive.name.replace(".tar.xz", ".json")).read_text())
    unpack(archive, tmp_path)
    monkeypatch.setenv("REDPAXOS_STORAGE", expected["storage"])
    with Cluster(redis_server, tmp_path / "data", name="kept") as cluster, cluster.client() as client:
        cluster.start()
        assert {item.key: item.value.decode() for item in client.kv.items("key/", timeout=20)} == expected["kv"]
        assert [[entry.revision, entry.value] for entry in client.log()] == expected["log"]
        decrees = {name: client.decision(name).value for name in expected["decrees"]}
        assert decrees == expected["decrees"]
        again = client.propose({"order": 3, "text": "gr\u00fcn \U0001f600"}, id="order-3", timeout=20)
        assert again.revision == expected["revision of order-3"]
        with client.lock("kept") as lock:
            assert lock.token > expected["token"]
