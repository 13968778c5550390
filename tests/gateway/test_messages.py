"""PUBLISH, SUBSCRIBE and PSUBSCRIBE."""

import socket

import pytest

from redpaxos.gateway import limits
from tests.gateway.gateways import encoded
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.server


def test_messages_reach_channels_and_patterns_at_another_gateway_in_order_and_leave_no_key(
    gateway, other_gateway, python
):
    listener, sender = other_gateway.raw(), gateway.raw()
    sender("PUBLISH", "news.a", "before")
    assert listener("SUBSCRIBE", "news.a") == b"*3\r\n$9\r\nsubscribe\r\n$6\r\nnews.a\r\n:1\r\n"
    assert listener("PSUBSCRIBE", "*.[b]").endswith(b":2\r\n")
    sender("EVAL", "for _, to in ipairs(ARGV) do redis.call('publish', to, 'x') end", 0, "news.a", "other", "news.a")
    sender("PUBLISH", "news.b", "")
    assert [listener.read(), listener.read()] == [encoded("message", "news.a", "x")] * 2
    assert listener.read() == encoded("pmessage", "*.[b]", "news.b", "")
    assert list(python.kv.items()) == []


def test_a_message_on_the_channel_with_the_empty_name_arrives(gateway):
    listener = gateway.raw()
    listener("PSUBSCRIBE", "*"), listener("SUBSCRIBE", "")
    assert gateway.raw()("PUBLISH", "", "x") == b":1\r\n"
    assert listener.read() == encoded("message", "", "x")
    listener("RESET")  # The gateway is shared, and the star would count in later tests.


def test_a_subscriber_of_resp2_only_listens_until_it_has_unsubscribed(gateway):
    client = gateway.raw()
    client("SUBSCRIBE", "a"), client("PSUBSCRIBE", "b*")
    assert client("GET", "a").startswith(b"-ERR Can't execute 'get'")
    assert client("PING") == encoded("pong", "")
    assert client("UNSUBSCRIBE").endswith(b"$1\r\na\r\n:1\r\n")
    assert client("UNSUBSCRIBE").endswith(b"$-1\r\n:1\r\n")
    assert client("PUNSUBSCRIBE", "b*").endswith(b":0\r\n")
    assert client("GET", "a") == b"$-1\r\n"


def test_a_subscriber_of_resp3_gets_pushes_beside_replies(gateway):
    client = gateway.raw()
    client("HELLO", 3)
    assert client("SUBSCRIBE", "three").startswith(b">3\r\n")
    assert {client("PUBLISH", "three", "x"), client.read()} == {b":1\r\n", b">" + encoded("message", "three", "x")[1:]}


def test_subscriptions_are_limited_and_end_with_their_connection(start_gateway):
    gateway = start_gateway()
    client = gateway.raw()
    assert b"at most 1000 subscriptions" in client("SUBSCRIBE", *range(limits.SUBSCRIPTION_COUNT + 1))
    client("SUBSCRIBE", "gone")
    assert gateway.raw()("PUBLISH", "gone", "x") == b":1\r\n"
    client.close()
    eventually(lambda: gateway.port.parts.messages.subscription_count == 0)


def test_a_client_that_does_not_read_is_disconnected_and_the_others_continue(gateway, monkeypatch):
    monkeypatch.setattr(limits, "UNREAD_BYTES", 100_000)
    slow = gateway.raw()
    slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    with pytest.raises(ConnectionError):  # noqa: PT012 - it is unknown how much the system's buffers take.
        for _ in range(1000):
            slow.send("PING", bytes(500_000))
    assert gateway.counts.cuts["slow_reader"] == 1
    assert gateway.raw()("PING") == b"+PONG\r\n"


def test_patterns_that_would_stall_the_gateway_are_refused(gateway):
    client = gateway.raw()
    patterns = [f"{number}" + "[^a]" * 240 for number in range(9)]
    assert client("PSUBSCRIBE", *patterns).startswith(b"-ERR the patterns of a connection may have at most")
    assert client("PSUBSCRIBE", patterns[0]).endswith(b":1\r\n")
