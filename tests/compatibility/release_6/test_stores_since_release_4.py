"""The stores and backups of 0.4.0 and later open intact. n3 was stopped, and the other nodes were killed."""

import pytest

from redpaxos.paxos.storage.formats import KEPT_RELEASES, RELEASE
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import run
from tests.helpers.releases import EARLIER, wheel_of
from tests.helpers.stores import unpack

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.parametrize("release", EARLIER[3:])]


def require_whole(client):
    found = {item.key: int(item.value) for item in client.kv.items("key/", timeout=20)}
    assert found == {f"key/{number}": number for number in range(100)}
    assert client.decide("kept", 9, timeout=20).value == 1
    assert client.queue("mails").get(timeout=20).value == b"to ann"
    assert client.counter("seats").value() == 7
    assert client.machine("hotel").proxy(Hotel).guest_list() == {room: f"guest {room}" for room in range(0, 100, 5)}


@pytest.mark.slow
@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_opens_with_all_its_data_and_keeps_its_id_through_the_upgrade(
    redis_server, tmp_path, monkeypatch, storage, release
):
    """Starts three nodes. The upgrade waits for the last one."""
    unpack(wheel_of(release).with_name(f"{storage}.tar.xz"), tmp_path)
    monkeypatch.setenv("REDPAXOS_STORAGE", storage)
    with Cluster(redis_server, tmp_path, name="kept") as cluster, cluster.client() as client:
        cluster.start("n1", "n3", options=OPTIONS)
        require_whole(client)
        assert [entry.value for entry in client.log()] == list(range(1, 21))
        assert client.propose(3, id="order-3", timeout=20).revision == 3
        stored = KEPT_RELEASES.get(release, release)
        assert {report["cluster_release"] for report in client.status(timeout=0.3)} == {stored}
        cluster.start("n2", options=OPTIONS)
        turned = [(RELEASE, (tmp_path / "cluster-id").read_text())] * 6
        eventually(lambda: [(report["cluster_release"], report["cluster_id"]) for report in client.status()] == turned)


@pytest.mark.slow
def test_a_backup_is_restored_completely(redis_server, tmp_path, release):
    """Starts a node."""
    unpack(wheel_of(release).with_name("sqlite.tar.xz"), tmp_path)
    with Cluster(redis_server, tmp_path / "new", ["n1"], name="restored") as cluster, cluster.client() as client:
        cluster.start(options=OPTIONS)
        code, said = run(cluster, f"restore {tmp_path / 'kept.backup'} --timeout 20")
        assert code == 0, said
        require_whole(client)
