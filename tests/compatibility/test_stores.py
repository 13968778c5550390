"""The sample stores and backups of every release open whole.

Unless a sample's name says otherwise, n3 was stopped, and the other nodes were killed.
"""

import json
from pathlib import Path

import pytest

from redpaxos import ForgottenError
from redpaxos.protocol.store.formats import RELEASE
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import ACTORS, Cluster, eventually
from tests.helpers.member_changes import run
from tests.helpers.releases import MINOR
from tests.helpers.servers import RedisServer
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

STORES = sorted(SAMPLES.glob("release_1/stores/*.tar.xz"))
since_release_4 = pytest.mark.parametrize("release", range(4, MINOR + 1))


def require_whole(client):
    found = {item.key: int(item.value) for item in client.kv.items("key/", timeout=20)}
    assert found == {f"key/{number}": number for number in range(100)}
    assert client.decide("kept", 9, timeout=20).value == 1
    assert client.queue("mails").get(timeout=20).value == b"to ann"
    assert client.counter("seats").value() == 7
    assert client.machine("hotel").proxy(Hotel).guest_list() == {room: f"guest {room}" for room in range(0, 100, 5)}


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


@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_of_release_2_opens_with_all_its_data(redis_server, tmp_path, monkeypatch, storage):
    """The formats are 13 and 14, with format 6 snapshots. One key has a TTL of 1.5 s."""
    unpack(SAMPLES / f"release_2/{storage}.tar.xz", tmp_path)
    monkeypatch.setenv("REDPAXOS_STORAGE", storage)
    with Cluster(redis_server, tmp_path, name="kept") as cluster, cluster.client() as client:
        cluster.start()
        assert {item.key: int(item.value) for item in client.kv.items("key/", timeout=20)} == {
            f"key/{number}": number for number in range(100)
        }
        assert client.first_revision() == 11
        assert [entry.value for entry in client.log(11)] == list(range(11, 21))
        assert client.propose(3, id="order-3", timeout=20).revision == 3
        assert client.decide("kept", 9, timeout=20).value == 1
        with pytest.raises(ForgottenError):
            client.decide("gone", 9, timeout=20)
        eventually(lambda: client.kv.get("brief") is None)
        assert client.kv.get("lasting").value == b"day"


@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_of_release_3_opens_with_all_its_data(redis_server, tmp_path, monkeypatch, storage):
    """n4 was removed, and n3 came back on a new disk. Only two nodes start, so that n3 has to vote."""
    unpack(SAMPLES / f"release_3/{storage}.tar.xz", tmp_path)
    monkeypatch.setenv("REDPAXOS_STORAGE", storage)
    with Cluster(redis_server, tmp_path, ("n1", "n2", "n3", "n4"), name="kept") as cluster, cluster.client() as client:
        cluster.start("n1", "n3")
        found = {item.key: int(item.value) for item in client.kv.items("key/", timeout=20)}
        assert found == {f"key/{number}": number for number in range(100)}
        assert [entry.value for entry in client.log()] == list(range(1, 21))
        assert client.propose(3, id="order-3", timeout=20).revision == 3
        assert client.decide("kept", 9, timeout=20).value == 1
        assert client.queue("mails").get(timeout=20).value == b"to ann"
        assert client.counter("seats").value() == 7


@since_release_4
@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_opens_with_all_its_data_and_keeps_its_id_through_the_upgrade(
    redis_server, tmp_path, monkeypatch, storage, release
):
    """A majority serves the data before the third node starts."""
    unpack(SAMPLES / f"release_{release}/{storage}.tar.xz", tmp_path)
    monkeypatch.setenv("REDPAXOS_STORAGE", storage)
    with Cluster(redis_server, tmp_path, name="kept") as cluster, cluster.client() as client:
        cluster.start("n1", "n3", options=OPTIONS)
        require_whole(client)
        assert [entry.value for entry in client.log()] == list(range(1, 21))
        assert client.propose(3, id="order-3", timeout=20).revision == 3
        cluster.start("n2", options=OPTIONS)
        upgraded = [(RELEASE, (tmp_path / "cluster-id").read_text())] * 6
        eventually(
            lambda: [(report["cluster_release"], report["cluster_id"]) for report in client.status()] == upgraded
        )


@since_release_4
def test_a_backup_is_restored_completely(redis_server, tmp_path, release):
    unpack(SAMPLES / f"release_{release}/sqlite.tar.xz", tmp_path)
    with Cluster(redis_server, tmp_path / "new", ["n1"], name="restored") as cluster, cluster.client() as client:
        cluster.start(options=OPTIONS)
        code, said = run(cluster, f"restore {tmp_path / 'kept.backup'} --timeout 20")
        assert code == 0, said
        require_whole(client)


@pytest.mark.parametrize("release", [7, 13])
def test_the_directories_of_killed_actors_open_with_all_their_data(redis_server, tmp_path, release):
    unpack(SAMPLES / f"release_{release}/actors.tar.xz", tmp_path)
    with Cluster(redis_server, tmp_path, name="actors", layout=ACTORS) as cluster, cluster.client() as client:
        cluster.start()
        assert client.kv.get("colour", timeout=60).value == b"blue"
        assert client.propose(3, id="order-3", timeout=60).revision == 3
        assert client.decide("kept", 9, timeout=60).value == 1
        assert [[entry.value for entry in log] for log in cluster.logs(client)] == [list(range(1, 21))] * 3
