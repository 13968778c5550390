"""Test that a payload over the limit is dropped, and harms no other."""

import pytest

from redpaxos.transport.base import PayloadTooLargeError
from redpaxos.transport.redis import polled
from tests.helpers.inbox import Inbox, publish_until_received, wait_until

pytestmark = pytest.mark.server


@pytest.fixture(autouse=True)
def low_limit(monkeypatch):
    monkeypatch.setattr(polled, "MAX_PAYLOAD_BYTES", 1000)


def test_a_payload_over_the_limit_is_not_published_and_not_delivered(server, connect):
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x", inbox.deliver)
    with pytest.raises(PayloadTooLargeError, match="1001 bytes"):
        transport.publish("x", bytes(1001))
    server.cli("PUBLISH", "x", bytes(1001))
    server.cli("PUBLISH", "x", bytes(1000))
    assert inbox.wait_for(1) == [("x", bytes(1000))]
    assert transport.stats().oversize == 1


def test_a_payload_over_the_limit_does_not_stop_the_others_of_one_call(server, connect):
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x", inbox.deliver)
    with pytest.raises(PayloadTooLargeError, match="1001 bytes"):
        transport.publish_together([("x", b"before"), ("x", bytes(1001)), ("x", b"after")])
    assert inbox.wait_for(2) == [("x", b"before"), ("x", b"after")]


def test_percent_signs_in_channels_and_payloads_are_published_as_they_are(server, connect):
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x*", inbox.deliver)
    frames = [("x%d", b"%b"), ("x%d", b""), ("x%%", b"%")]
    transport.publish_together(frames)
    assert inbox.wait_for(3) == frames


@pytest.mark.slow
@pytest.mark.parametrize("buffer_limit", ["pubsub 4mb 1mb 60", "pubsub 0 0 0"])
def test_a_giant_payload_kills_nothing(server, connect, buffer_limit):
    server.cli("CONFIG", "SET", "client-output-buffer-limit", buffer_limit)
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x", inbox.deliver)
    server.cli("PUBLISH", "x", bytes(20_000_000))
    wait_until(lambda: transport.stats().oversize + transport.stats().gaps == 1, "it is dropped by us or by the server")
    publish_until_received(transport, "x", inbox)
