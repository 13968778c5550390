"""A reply channel that the server refuses loses only its own payloads, and no reply name is remembered."""

import tracemalloc
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from redpaxos.channels.names import Channels
from redpaxos.protocol.published.channels import CHOSEN, reply_channel
from redpaxos.transport.base import TransportError
from redpaxos.transport.custom import completed
from redpaxos.transport.open import open_transport
from tests.helpers.inbox import Inbox, wait_until
from tests.helpers.servers import RedisServer

CHANNELS = Channels("demo")
RULES = (
    "on >pw -@all +publish +subscribe resetchannels &redpaxos:{demo.0}:* &redpaxos:demo:chosen &redpaxos:heartbeat:*"
)
PATTERNS = "(+psubscribe allchannels)"


def reply(name):
    return CHANNELS.json_channel(reply_channel(str(name))), b"answer"


@pytest.fixture
def restricted():
    """Return a function that opens a transport whose ACL lacks the reply channels."""
    with ExitStack() as stack:

        def open_restricted(server_count, rules):
            servers = [stack.enter_context(RedisServer()) for _ in range(server_count)]
            for server in servers:
                server.cli("ACL", "SETUSER", "n1", *RULES.split(), *rules.split())
            urls = " ".join(server.url.replace("://", "://n1:pw@") for server in servers)
            transport = stack.enter_context(closing(open_transport(urls, wait_seconds=30)))
            wait_until(lambda: not transport.stats().problem, "all servers are connected", 20.0)
            return transport, servers

        yield open_restricted


@pytest.mark.server
@pytest.mark.parametrize("server_count", [1, pytest.param(2, marks=pytest.mark.slow)])
@pytest.mark.parametrize("rules", ["", "+ping", "+client|reply", PATTERNS, f"+client|reply {PATTERNS}"])
def test_a_refused_reply_harms_no_other_payload_and_no_connection(restricted, server_count, rules):
    transport, servers = restricted(server_count, rules)
    inbox = Inbox()
    for number in range(10):
        # Without patterns, each subscription tests the right to publish, here between refused replies.
        transport.publish_together([reply(number)] * 50)
        transport.subscribe(CHANNELS.incoming(f"n{number}"), inbox.deliver)
        vote = CHANNELS.outgoing(f"n{number}", "n1"), b"vote"
        transport.publish_together([reply(number), vote, reply(number)])
        assert inbox.wait_for(number + 1)[-1] == vote
    assert (transport.stats().problem, transport.stats().reconnects) == ("", 0)
    assert "redpaxos:demo:reply:0" in str(servers[0].cli("ACL", "LOG", "100"))


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("rules", ["", f"+client|reply {PATTERNS} allchannels"])
def test_a_transport_keeps_nothing_for_a_reply_name(restricted, rules):
    transport, _ = restricted(2, rules)
    inbox = Inbox()
    transport.subscribe(CHANNELS.json_channel(CHOSEN), inbox.deliver)
    tracemalloc.start()
    try:
        for batch in range(40):
            transport.publish_together([reply(f"{batch}-{number}") for number in range(500)])
            transport.publish(CHANNELS.json_channel(CHOSEN), b"")
            inbox.wait_for(2 * (batch + 1))
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept_bytes < 20 * 20_000  # A name alone would take 70 bytes.


def test_a_custom_transport_that_refuses_replies_publishes_the_rest_and_logs_once(caplog):
    published = []

    def publish(channel, payload):
        if ":reply:" in channel:
            raise PermissionError(channel)
        published.append((channel, payload))

    transport = completed(SimpleNamespace(publish=publish, subscribe=lambda channel, deliver: None, close=lambda: None))
    chosen = CHANNELS.json_channel(CHOSEN), b"value"
    with pytest.raises(TransportError):
        transport.publish_together([reply(1), chosen, reply(2), chosen])
    assert published == [chosen, chosen]
    assert sum("PermissionError" in message for message in caplog.messages) == 1
