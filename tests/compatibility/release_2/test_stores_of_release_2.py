"""Stores in formats 13 and 14, with format 6 snapshots, open intact. n1 and n2 were killed, and n3 was stopped."""

from pathlib import Path

import pytest

from redpaxos import ForgottenError
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.stores import unpack

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.slow
@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_of_release_2_opens_with_all_its_data(redis_server, tmp_path, monkeypatch, storage):
    """Starts three nodes, and waits for a key with a TTL of 1.5 s to expire."""
    unpack(Path(__file__).with_name(f"{storage}.tar.xz"), tmp_path)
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
