"""A transport with checks reports the publishes that an ACL denies, and still delivers all others once."""

import time
from contextlib import ExitStack

import pytest

from redpaxos.transport.redis import permissions, polled
from redpaxos.transport.redis.permissions import FORGET_SECONDS, Denials, PublishChecks
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.servers import RedisServer

PROBE = "redpaxos:{demo.0}:client-probe:from:n1"
VOTES = "redpaxos:{demo.0}:n2:from:n1"
CHOSEN = "redpaxos:demo:chosen"
REPLY = "redpaxos:demo:reply:a"
INTERNAL = "&redpaxos:{demo.0}:*"
COMMANDS = ["+client|reply", "+ping", ""]


def allow(server, commands, *channels):
    publish = " ".join(("(+publish &redpaxos:heartbeat:*", *channels)) + ")"
    rules = ("reset", "on", ">pw", *commands.split(), publish, "(+subscribe +psubscribe allchannels)")
    server.cli("ACL", "SETUSER", "n1", *rules)


@pytest.fixture
def connect(monkeypatch):
    monkeypatch.setattr(polled, "SAMPLE_SECONDS", 0.0)
    monkeypatch.setattr(permissions, "SAMPLE_SECONDS", 0.0)
    monkeypatch.setattr(permissions, "RETRY_SECONDS", 0.0)
    with ExitStack() as stack:

        def connect(*servers):
            urls = " ".join(server.url.replace("://", "://n1:pw@") for server in servers)
            checks = PublishChecks(PROBE, lambda channel: channel != REPLY)
            transport = PolledTransport(find_addresses(urls), checks=checks)
            stack.callback(transport.free)
            poll_until(transport, lambda: not transport.stats().problem)
            return transport

        yield connect


def poll_until(transport, holds, publishing=()):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline, transport.stats()
        for channel in publishing if transport.stats().connected else ():
            transport.publish(channel, b"payload")
        transport.poll(0.01)


def denied(transport):
    return [each.partition(" at ")[0] for each in transport.stats().denied]


@pytest.mark.server
@pytest.mark.slow
@pytest.mark.parametrize("commands", COMMANDS)
def test_an_idle_transport_notices_each_change_of_its_right_to_publish(server, connect, commands):
    allow(server, commands)
    transport = connect(server)
    assert (transport.stats().may_publish, denied(transport)) == (False, [PROBE])
    allow(server, commands, INTERNAL)
    poll_until(transport, lambda: transport.stats().connected and not denied(transport))
    assert transport.stats().may_publish
    allow(server, commands)
    poll_until(transport, lambda: not transport.stats().may_publish)


@pytest.mark.server
@pytest.mark.slow
@pytest.mark.parametrize("commands", COMMANDS)
def test_only_the_denied_channel_is_named_until_it_is_allowed(server, connect, commands):
    allow(server, commands, INTERNAL)
    transport = connect(server)
    channels = (REPLY, VOTES, REPLY, CHOSEN, REPLY)
    poll_until(transport, lambda: denied(transport), channels)
    assert (transport.stats().may_publish, denied(transport)) == (True, [CHOSEN])
    allow(server, commands, INTERNAL, "&" + CHOSEN)
    poll_until(transport, lambda: not denied(transport), channels)


@pytest.mark.server
@pytest.mark.parametrize("commands", COMMANDS)
def test_checked_payloads_arrive_once_and_in_order(server, connect, commands):
    allow(server, commands, INTERNAL)
    transport = connect(server)
    received = []
    transport.subscribe(VOTES, lambda _, payload: received.append(payload))
    transport.publish_together([(CHOSEN, b"denied"), (VOTES, b"1"), (VOTES, b"2")])
    transport.publish(VOTES, b"3")
    poll_until(transport, lambda: b"3" in received and denied(transport))
    assert (received, denied(transport)) == ([b"1", b"2", b"3"], [CHOSEN])


@pytest.mark.server
@pytest.mark.slow
def test_one_server_that_allows_publishing_is_enough(server, connect):
    with RedisServer() as other:
        allow(server, "+client|reply")
        allow(other, "+client|reply", INTERNAL)
        stats = connect(server, other).stats()
    assert (stats.may_publish, stats.denied) == (True, (f"{PROBE} at {stats.servers[0].address}",))


def test_the_denial_of_a_channel_that_is_no_longer_used_is_forgotten():
    denials = Denials(PROBE)
    denials.note_reply(CHOSEN, 0.0, is_denied=True)
    assert denials.begin_probe(1.0)
    assert not denials.begin_probe(2.0)
    assert denials.channels == [CHOSEN]
    assert denials.begin_probe(FORGET_SECONDS + 1)
    assert denials.channels == []
