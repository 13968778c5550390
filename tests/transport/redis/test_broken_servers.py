"""Test the transports over Redis with servers that are killed or absent, or that cut a client off."""

import threading

import pytest
import redis

from redpaxos.transport.base import TransportDownError
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.servers import COUNTED_BYTES, RedisServer

pytestmark = pytest.mark.server


def test_all_subscriptions_come_back_when_the_server_is_killed_and_restarted_empty(server, connect):
    exact, prefix, transport = Inbox(), Inbox(), connect(server.url)
    transport.subscribe("exact", exact.deliver)
    transport.subscribe("prefix:*", prefix.deliver)
    server.restart()
    publish_until_received(transport, "exact", exact)
    publish_until_received(transport, "prefix:1", prefix)
    assert transport.stats().reconnects == 1
    assert transport.stats().gaps == 2


@pytest.mark.slow
def test_many_subscriptions_come_back(server, connect):
    inbox, transport, publisher = Inbox(), connect(server.url), connect(server.url)
    for number in range(500):
        transport.subscribe(f"channel {number}", inbox.deliver)
    server.restart()
    wait_until(lambda: transport.stats().gaps == 500, "every subscription is confirmed again")
    wait_until(lambda: publisher.stats().connected, "the publisher is back")
    for number in range(500):
        publisher.publish(f"channel {number}", b"x")
    inbox.wait_for(500)


def test_a_subscription_made_while_the_server_is_down_becomes_active_later(server, connect):
    inbox, transport = Inbox(), connect(server.url)
    server.kill()
    wait_until(lambda: not transport.stats().connected, "the loss is noticed")
    transport.subscribe("meanwhile", inbox.deliver)
    server.start()
    publish_until_received(transport, "meanwhile", inbox)
    assert transport.stats().gaps == 0


@pytest.mark.parametrize("kind", ["pubsub", "normal"])
def test_a_killed_connection_is_replaced(server, connect, kind):
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x", inbox.deliver)
    server.cut_connections("TYPE", kind)
    wait_until(lambda: transport.stats().reconnects == 1, "the transport reconnects")
    publish_until_received(transport, "x", inbox)
    assert transport.stats().gaps == 1


def test_a_subscriber_that_is_cut_off_for_being_slow_counts_a_gap_and_receives_again(server, connect):
    server.cli("CONFIG", "SET", "client-output-buffer-limit", "pubsub 1mb 1mb 1")
    inbox, gate = Inbox(), threading.Event()
    slow = connect(server.url)

    def deliver(channel, payload):
        gate.wait(30)
        inbox.deliver(channel, payload)

    slow.subscribe("flood", deliver)
    with redis.Redis.from_url(server.url) as sender:
        # The kernel's buffers take some megabytes before the server's own begins to fill.
        was_cut_off = any(sender.publish("flood", bytes(COUNTED_BYTES)) == 0 for _ in range(10_000))
    gate.set()
    assert was_cut_off
    wait_until(lambda: slow.stats().gaps == 1, "the gap is counted")
    wait_until(lambda: "raise its client-output-buffer-limit" in slow.stats().loss, "the cause is named")
    publish_until_received(slow, "flood", inbox)


def test_a_server_that_is_absent_at_first_is_found_later(connect):
    server, inbox = RedisServer(), Inbox()
    transport = connect(server.url)
    with pytest.raises(
        TransportDownError, match=r"no connection to 127.0.0.1:\d+: cannot connect: Connection refused$"
    ):
        transport.publish("x", b"")
    transport.subscribe("x", inbox.deliver)
    with server:
        publish_until_received(transport, "x", inbox)
        assert transport.stats().reconnects == 0
        transport.close()


def test_a_heartbeat_is_never_delivered(server, connect):
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("*", inbox.deliver)
    with redis.Redis.from_url(server.url) as client, client.pubsub() as spy:
        spy.psubscribe("redpaxos:heartbeat:*")
        wait_until(lambda: (spy.get_message(timeout=1) or {}).get("type") == "pmessage", "a heartbeat is sent")
    transport.publish("x", b"mine")
    assert inbox.wait_for(1) == [("x", b"mine")]
