"""The polled transport's fast paths for a single payload: offering it on receipt, and publishing without a batch."""

import time

import pytest

from redpaxos.transport.base import MAX_PAYLOAD_BYTES, PayloadTooLargeError, TransportClosedError, TransportDownError
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server

CHANNEL = "redpaxos:{lone.0}:n1:from:n2"
PATTERN = "redpaxos:{lone.0}:n1:from:*"


class Receiver:
    """A polled transport on the test's thread, which records the path by which each payload arrives."""

    def __init__(self, url):
        self.transport = PolledTransport(find_addresses(url))
        self.arrivals = []
        self.transport.offer_single_payloads(self.deliver, self.offer)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.transport.free()

    def deliver(self, channel, payload):
        self.arrivals.append(("delivered", channel, payload))

    def offer(self, channel, payload):
        self.arrivals.append(("offered", channel, payload))

    def take(self, count):
        deadline = time.monotonic() + 20
        while len(self.arrivals) < count:
            assert time.monotonic() < deadline, self.arrivals
            self.transport.poll(0.05)
        taken, self.arrivals = self.arrivals, []
        return taken


@pytest.fixture
def receiver(redis_server):
    with Receiver(redis_server.unix_url) as made:
        made.transport.subscribe(PATTERN, made.deliver)
        yield made


def publish_until_offered(receiver, channel, payload):
    """Return whether a payload is offered.

    One may be read together with the echoes of heartbeats, and is then delivered.
    """
    for _ in range(10):
        receiver.transport.publish(channel, payload)
        ((way, *frame),) = receiver.take(1)
        assert frame == [channel, payload]
        if way == "offered":
            return True
    return False


@pytest.mark.parametrize("payload", [b"", b"\r\n$1\r\n", bytes(100_000)], ids=["empty", "like RESP", "large"])
def test_a_single_payload_is_offered_unchanged(receiver, payload):
    assert publish_until_offered(receiver, CHANNEL + "\N{SNOWMAN}\udcff", payload)


def test_a_single_payload_is_offered_even_without_patterns():
    with RedisServer("--rename-command", "PSUBSCRIBE", "") as server, Receiver(server.unix_url) as receiver:
        receiver.transport.subscribe(PATTERN, receiver.deliver)
        assert publish_until_offered(receiver, CHANNEL, b"folded")


def test_payloads_that_come_together_are_delivered_in_order(receiver, redis_server):
    payloads = [b"%d" % number for number in range(3)]
    redis_server.cli(
        "EVAL", "for _, payload in ipairs(ARGV) do redis.call('PUBLISH', KEYS[1], payload) end", 1, CHANNEL, *payloads
    )
    assert receiver.take(3) == [("delivered", CHANNEL, payload) for payload in payloads]


def test_another_subscriber_gets_a_single_payload_through_its_own_callback(receiver):
    receiver.transport.subscribe("lone", lambda *frame: receiver.deliver(*frame))  # noqa: PLW0108 - it has to be another function.
    assert not publish_until_offered(receiver, "lone", b"plain")


def test_an_offer_may_publish(redis_server):
    with Receiver(redis_server.unix_url) as receiver:

        def answer(channel, payload):
            receiver.transport.publish("lone answer", payload)

        receiver.transport.offer_single_payloads(answer, answer)
        receiver.transport.subscribe("lone question", answer)
        receiver.transport.subscribe("lone answer", receiver.deliver)
        receiver.transport.publish("lone question", b"echo")
        assert [frame for _, *frame in receiver.take(1)] == [["lone answer", b"echo"]]


def test_one_payload_is_refused_as_several_are(receiver, tmp_path):
    with pytest.raises(PayloadTooLargeError):
        receiver.transport.publish(CHANNEL, bytes(MAX_PAYLOAD_BYTES + 1))
    receiver.transport.close()
    with pytest.raises(TransportClosedError):
        receiver.transport.publish(CHANNEL, b"")
    with Receiver(f"unix://{tmp_path}/none") as unconnected, pytest.raises(TransportDownError):
        unconnected.transport.publish(CHANNEL, b"")
