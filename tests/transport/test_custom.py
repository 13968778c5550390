"""What `max_payload_bytes` means on a transport that a program passes in."""

import sys
from functools import partial
from types import SimpleNamespace

import pytest

from redpaxos.testing import LocalCluster
from redpaxos.testing.contract import TransportContract
from redpaxos.transport.base import TransportError, limit_of
from redpaxos.transport.custom import completed

CHANNEL = "redpaxos:{own}:n1"
FRAME = bytes(5000)


class Carrying:
    """Carries any payload, as a transport does that has its own use for the attribute."""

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


class Truncating(Carrying):
    def publish(self, channel, payload):
        super().publish(channel, payload[: self.max_payload_bytes])


def test_accepted_frames_and_published_reads_stay_whole(caplog):
    given = Carrying()
    transport = completed(given)
    transport.publish_together([(CHANNEL, FRAME)] * 2)
    assert given.sent == [FRAME] * 2
    assert limit_of(transport) == 0
    assert caplog.text.count("raise in publish") == 1


def test_an_outage_is_reported_and_not_mistaken_for_a_limit():
    given = Carrying()
    given.failure_count = 2
    transport = completed(given)
    with pytest.raises(TransportError, match="no broker"):
        transport.publish(CHANNEL, FRAME)
    transport.publish(CHANNEL, FRAME)
    assert given.sent == [FRAME]
    assert limit_of(transport) == 0


def test_a_cluster_commits_a_value_that_its_transport_rejects_whole():
    with LocalCluster(partial(Rejecting, [])) as nodes:
        client = nodes.connect()
        client.propose("x" * 50_000, timeout=60)
        assert [entry.value for entry in client.log()] == ["x" * 50_000]


@pytest.mark.parametrize("kind", [Carrying, type("Subclass", (Carrying,), {})])
@pytest.mark.parametrize(("module", "limit_bytes"), [("redpaxos_toy", 2048), ("redpaxos_my_bus", 0), ("toy", 0)])
def test_only_the_frames_of_a_plugin_are_split_beforehand(monkeypatch, kind, module, limit_bytes):
    monkeypatch.setitem(sys.modules, module, SimpleNamespace(Transport=Carrying))
    given = kind()
    transport = completed(given)
    transport.publish(CHANNEL, FRAME)
    assert max(map(len, given.sent)) == (limit_bytes or len(FRAME))
    assert limit_of(transport) == limit_bytes


def test_the_contract_tells_a_transport_to_raise_above_its_limit():
    subscribers = []
    with pytest.raises(AssertionError, match=r"raise in publish\(\) for a larger one"):
        TransportContract().test_a_large_frame_arrives(lambda: completed(Truncating(subscribers)))
