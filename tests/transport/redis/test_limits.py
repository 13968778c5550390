"""Test servers that are slow to log in, or out of connections or memory."""

from contextlib import closing

import pytest
import redis

from redpaxos.transport.base import TransportError
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis import polled, threaded
from redpaxos.transport.redis.urls import find_addresses
from redpaxos.transport.shared import SharedTransport
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.proxy import Proxy

pytestmark = pytest.mark.server


@pytest.mark.parametrize(
    ("given", "seconds"),
    [
        ("redis://a", (1, 1)),
        ("redis://a?socket_timeout=10", (10, 10)),
        ("redis://a?socket_connect_timeout=15", (15, 1)),
        ("redis://a?socket_timeout=0.1&socket_connect_timeout=-1", (1, 1)),
        ("redis://a?socket_timeout=inf&socket_connect_timeout=nan", (1, 3600)),
        ("sentinel://a/main?socket_timeout=7", (7, 7)),
        (redis.Redis(socket_timeout=4, socket_connect_timeout=3), (3, 4)),
    ],
)
def test_the_users_timeouts_apply_if_they_are_at_least_a_second(given, seconds):
    [address] = find_addresses(given)
    for each in (address, *address.sentinels):
        assert (each.settings["socket_connect_timeout"], each.settings["socket_timeout"]) == seconds


def test_opening_waits_the_given_time_for_a_connection_in_progress(server, monkeypatch):
    monkeypatch.setattr(threaded, "ANSWER_SECONDS", 0.0)
    monkeypatch.setattr(polled, "OTHERS_SECONDS", 0.0)
    with Proxy(server) as proxy:
        proxy.slow_down(0.02, 0.02)
        with closing(open_transport(f"{proxy.url}?socket_timeout=30", wait_seconds=30)) as transport:
            assert transport.stats().connected


def test_a_timeout_says_how_to_allow_more(server):
    server.freeze()
    with closing(open_transport(server.url)) as transport:
        wait_until(
            lambda: "raise the timeout with ?socket_timeout=10" in transport.stats().problem, "it gives up", 20.0
        )


@pytest.mark.slow
@pytest.mark.parametrize("free_count", [0, 1])
def test_a_server_that_is_out_of_connections_is_named_and_used_when_it_has_capacity(
    server, connect, caplog, free_count
):
    with redis.Redis.from_url(server.unix_url, single_connection_client=True) as other:
        other.config_set("maxclients", 1 + free_count)
        inbox, transport = Inbox(), connect(server.url)
        wait_until(lambda: "out of connections (maxclients)" in caplog.text, "the limit is named", 20.0)
        other.config_set("maxclients", 3)
        transport.subscribe("x", inbox.deliver)
        publish_until_received(transport, "x", inbox)


def test_a_borrowers_refused_subscription_leaves_the_lender_connected(server):
    server.cli("ACL", "SETUSER", "node", "on", ">pw", "allcommands", "resetchannels", "&x", "&redpaxos:heartbeat:*")
    with closing(open_transport(server.url.replace("://", "://node:pw@"), wait_seconds=30)) as lender:
        inbox, borrowed = Inbox(), SharedTransport(lender, lender.subscribe_aside)()
        with pytest.raises(TransportError, match="refuses the subscription to 'y'"):
            borrowed.subscribe("y", inbox.deliver)
        borrowed.subscribe("x", inbox.deliver)
        publish_until_received(borrowed, "x", inbox)
        borrowed.close()
        assert (lender.stats().connected, lender.stats().reconnects) == (True, 0)
