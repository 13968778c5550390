"""Test against three real nodes, without a server.

Run `pip install pytest fakeredis`, then `pytest test_with_fakeredis.py`.
"""

import json

import fakeredis
import pytest

from redpaxos import RedpaxosError

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]


def test_a_published_value_is_chosen(redpaxos_nodes):
    redis = fakeredis.FakeRedis(server=redpaxos_nodes.server)
    with redis.pubsub() as listener:
        listener.subscribe("redpaxos:test:chosen")
        assert listener.get_message(timeout=30)["type"] == "subscribe"
        assert redis.publish("redpaxos:test:propose", '{"value": "Hello, Paxos!", "id": "greeting"}') == 3
        assert json.loads(listener.get_message(timeout=30)["data"])["value"] == "Hello, Paxos!"


@pytest.mark.parametrize("redpaxos_transport", ["fakeredis", "memory"])  # Add a URL for a real server.
def test_a_key_outlives_the_leader(redpaxos_nodes):
    cluster = redpaxos_nodes.connect()
    cluster.kv.put("colour", "blue")
    redpaxos_nodes.stop(redpaxos_nodes.leader())
    assert cluster.kv.get("colour").value == b"blue"


def test_one_node_of_three_decides_nothing(redpaxos_nodes):
    cluster = redpaxos_nodes.connect()
    redpaxos_nodes.cut_off("n1")
    redpaxos_nodes.stop("n2")
    with pytest.raises(RedpaxosError):
        cluster.decide("colour", "blue", timeout=0.2)
    redpaxos_nodes.reconnect("n1")
    assert cluster.decide("colour", "blue").value == "blue"
