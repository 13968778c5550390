"""The network of `redpaxos_network` publishes proposals and keeps their answers, as a LocalCluster does."""

import json

import pytest

from redpaxos.actors import Acceptor, Proposer, memory_network
from redpaxos.testing.network import local_network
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
def test_two_networks_on_one_server_stay_apart_and_leave_no_thread(redis_server, watch_threads):
    threads = watch_threads()
    with local_network(redis_server.url, None) as first, local_network(redis_server.url, None) as second:
        choose_and_reject(first, "blue")
        choose_and_reject(second, "red")
    wait_until(lambda: not threads.running(), "all threads have ended")


def test_a_timeout_of_chosen_shows_the_latest_rejections_and_leaves_them_unread(redpaxos_network):
    network = redpaxos_network
    choose_and_reject(network, "blue")
    for number in range(5):
        network.publish({"id": f"typo-{number}", "vaule": "red"})

    def timeout_text():
        with pytest.raises(TimeoutError) as raised:
            network.chosen(timeout=0.05)
        return str(raised.value)

    wait_until(lambda: "typo-4" in timeout_text(), "the last rejection is shown")
    _, earlier, *shown = timeout_text().splitlines()
    assert earlier == "earlier rejections: 1"
    assert [json.loads(line.removeprefix("rejected: ")) for line in shown] == [network.rejected() for _ in range(5)]
