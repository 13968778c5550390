"""Stores of formats 15 and 16 open intact. n4 was removed, and n3 came back on a new disk.

Then n3 was stopped, and the others killed.
"""

from pathlib import Path

import pytest

from tests.helpers.cluster import Cluster
from tests.helpers.stores import unpack

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.parametrize("storage", ["journal", "sqlite"])
def test_a_store_of_release_3_opens_with_all_its_data(redis_server, tmp_path, monkeypatch, storage):
    """Starts two nodes, so that the one that came back has to vote."""
    unpack(Path(__file__).with_name(f"{storage}.tar.xz"), tmp_path)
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
