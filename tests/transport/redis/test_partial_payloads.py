"""A transport with several servers knows when a payload has arrived only in part."""

import pytest
import redis

from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.inbox import wait_until
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server

STALL_SECONDS = "redpaxos.transport.redis.polled._STALL_SECONDS"


def test_a_payload_is_being_received_until_it_is_complete_or_has_stalled(server, monkeypatch, request):
    # Each poll then reads one chunk, as on a slow link.
    monkeypatch.setattr("redpaxos.transport.redis.link._READ_BYTES", 0)
    monkeypatch.setattr(STALL_SECONDS, 3600)
    with RedisServer() as other:
        transport = PolledTransport(find_addresses([server.url, other.url]))
        request.addfinalizer(transport.free)
        arrived = []
        transport.subscribe("x", lambda _, payload: arrived.append(payload))
        assert not transport.is_receiving()

        def polled_until(condition):
            wait_until(lambda: transport.poll(0.01) or condition(), "the transport has read enough")

        def publish(on):
            with redis.Redis.from_url(on.url) as client:
                polled_until(lambda: client.pubsub_numsub("x") == [(b"x", 1)])
                client.publish("x", bytes(2_000_000))

        polled_until(lambda: not any(each.problem for each in transport.stats().servers))
        publish(server)
        transport.poll(0.01)
        assert not transport.is_receiving(), "the other server could carry a copy"
        publish(other)
        polled_until(transport.is_receiving)
        with monkeypatch.context() as stalled:
            stalled.setattr(STALL_SECONDS, 0)
            assert not transport.is_receiving()
        polled_until(lambda: arrived)
        assert not transport.is_receiving()
