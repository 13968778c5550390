"""What `max_payload_bytes` means on a transport that a program passes in."""

from functools import partial

import pytest

from redpaxos.testing import LocalCluster
from redpaxos.transport.base import TransportError, limit_of
from redpaxos.transport.custom import completed

CHANNEL = "redpaxos:{own}:n1"
FRAME = bytes(5000)


class Carrying:
    """Declares a limit, but accepts any payload."""

    max_payload_bytes = 2048

    def __init__(self, subscribers=()):
        self.subscribers, self.sent, self.failure_count = subscribers, [], 0

    def subscribe(self, channel, deliver):
        self.subscribers.append(deliver)

    def publish(self, channel, payload):
        if self.failure_count:
            self.failure_count -= 1
            raise ConnectionError("no broker")
        self.sent.append(payload)
        for deliver in self.subscribers:
            deliver(channel, payload)

    def close(self):
        pass


class Rejecting(Carrying):
    def publish(self, channel, payload):
        if len(payload) > self.max_payload_bytes:
            raise ValueError("too large")
        super().publish(channel, payload)


def test_a_larger_frame_is_split_even_if_the_transport_would_accept_it():
    given = Carrying()
    transport = completed(given)
    transport.publish(CHANNEL, FRAME)
    assert len(given.sent) > 1
    assert max(map(len, given.sent)) <= limit_of(transport) == 2048


def test_an_outage_while_pieces_are_sent_is_reported():
    given = Carrying([])
    given.failure_count = 1
    transport = completed(given)
    received = []
    transport.subscribe(CHANNEL, lambda _, payload: received.append(payload))
    with pytest.raises(TransportError, match="no broker"):
        transport.publish(CHANNEL, FRAME)
    transport.publish(CHANNEL, FRAME)
    assert received == [FRAME]


def test_a_cluster_commits_a_value_that_its_transport_rejects_whole():
    with LocalCluster(partial(Rejecting, [])) as nodes:
        client = nodes.connect()
        client.propose("x" * 50_000, timeout=60)
        assert [entry.value for entry in client.log()] == ["x" * 50_000]
