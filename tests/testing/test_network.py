"""The network of `redpaxos_network` publishes proposals and keeps their answers, as a LocalCluster does."""

import threading

import pytest

from redpaxos.testing.network import local_network
from redpaxos.textbook import Acceptor, Proposer, memory_network
from tests.helpers.inbox import wait_until


def choose_and_reject(network, value):
    Acceptor.start(network, 1, [1])
    Proposer.start(network, 1, [1])
    network.leader()
    network.publish({"value": value})
    assert network.chosen()["value"] == value
    network.publish({"id": "late", "value": value, "if_last_revision": 0})
    assert network.rejected()["id"] == "late"


@pytest.mark.parametrize("redpaxos_transport", ["fakeredis", "memory", memory_network().connect])
def test_answers_arrive_over_any_transport(redpaxos_network, redpaxos_transport):
    with pytest.raises(TimeoutError, match="no message arrived on `chosen`"):
        redpaxos_network.chosen(timeout=0)
    choose_and_reject(redpaxos_network, "blue")
    assert (redpaxos_network.server is not None) == (redpaxos_transport == "fakeredis")


@pytest.mark.server
def test_two_networks_on_one_server_stay_apart_and_leave_no_thread(redis_server):
    before = set(threading.enumerate())
    with local_network(redis_server.url, None) as first, local_network(redis_server.url, None) as second:
        choose_and_reject(first, "blue")
        choose_and_reject(second, "red")
    wait_until(lambda: set(threading.enumerate()) <= before, "all threads have ended")
