"""On a network without a name, the log's messages reach on_receive() from the first entry on, whoever appends it."""

from queue import SimpleQueue

import pytest

import redpaxos
from redpaxos.actors import Accept, Accepted, Acceptor, Decided, Learner, Proposer
from tests.helpers.inbox import wait_until

SECONDS = 60


def start_watched_roles(network):
    """Start one actor of each role, and return the set of (role, class) of the log's messages that they receive."""
    seen = set()
    for kind in (Acceptor, Learner, Proposer):

        class Watching(kind):
            def on_receive(self, message):
                if not message.decree:
                    seen.add((self.role, type(message)))
                super().on_receive(message)

        Watching.start(network, 1, [1])
    network.leader()
    return seen


def produce(client):
    with client.producer() as producer:
        producer.send("blue")


APPENDS = {
    "publish": lambda network, client: network.publish({"id": "first", "value": None}),
    "propose": lambda network, client: client.propose("blue"),
    "stream": lambda network, client: client.stream("colours").append("blue", "red"),
    "producer": lambda network, client: produce(client),
}


@pytest.mark.parametrize("redpaxos_transport", ["memory"])
@pytest.mark.parametrize("append", APPENDS.values(), ids=APPENDS)
def test_every_role_receives_the_first_entry_and_nothing_before_it(redpaxos_network, append):
    network = redpaxos_network
    seen = start_watched_roles(network)
    with redpaxos.connect(transport=network, cluster=network.cluster, timeout=SECONDS) as client:
        client.kv.put("colour", "blue")
        client.decide("value", "blue")
        assert list(client.log()) == []
        assert not seen
        append(network, client)
    wanted = {("acceptor", Accept), ("proposer", Accepted), ("learner", Decided)}
    wait_until(lambda: wanted <= seen, "each role has received its message", SECONDS)


def test_a_published_value_is_chosen_only_once_its_accept_is_passed_on(redpaxos_network):
    network, held = redpaxos_network, SimpleQueue()

    class Holding(Acceptor):
        is_holding = True

        def on_receive(self, message):
            if isinstance(message, Accept) and message.value and self.is_holding:
                held.put(message)
            else:
                super().on_receive(message)

    acceptor = Holding.start(network, 1, [1])
    Proposer.start(network, 1, [1])
    network.leader()
    with network.record() as recording:
        network.publish({"id": "first", "value": "blue"})
        assert held.get(timeout=SECONDS).value == ["blue"]
        with pytest.raises(TimeoutError):
            network.chosen(timeout=0.1)
        acceptor.is_holding = False
        assert network.chosen()["value"] == "blue"
        with pytest.raises(TimeoutError, match="omits the log"):
            recording.wait_for("chosen", timeout=0)
