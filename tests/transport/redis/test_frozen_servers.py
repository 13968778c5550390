"""Test that a frozen server, which keeps its connections but never replies, is detected and delays nobody for long."""

import pytest

from redpaxos.transport.base import TransportDownError, TransportError
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.stopwatch import within

pytestmark = pytest.mark.server


@pytest.mark.slow
def test_a_frozen_server_is_noticed_and_used_again_after_it_thaws(server, connect, caplog):
    """Takes 2.5 s: a heartbeat has to be missing for long enough, and then a login."""
    inbox, transport = Inbox(), connect(server.url)
    transport.subscribe("x", inbox.deliver)
    with within(2.0):
        server.freeze()
        wait_until(lambda: not transport.stats().connected, "the silence is noticed")
    with within(0.2), pytest.raises(TransportDownError, match=r"no connection to 127\.0\.0\.1:"):
        transport.publish("x", b"")
    wait_until(lambda: "Timeout" in caplog.text, "it tries to reconnect")
    server.thaw()
    publish_until_received(transport, "x", inbox)


def publish_forever(transport):
    while True:
        transport.publish("x", bytes(1_000_000))


def test_a_frozen_server_blocks_publishers_only_briefly(server, connect):
    transport = connect(server.url)
    server.freeze()
    with within(2.5), pytest.raises(TransportError):
        publish_forever(transport)


def test_a_frozen_server_delays_close_only_briefly(server, connect):
    transport = connect(server.url)
    server.freeze()
    with within(2.5):
        transport.close()


def test_a_server_that_accepts_and_never_answers_delays_the_constructor_only_briefly(server, connect):
    server.freeze()
    with within(2.5):
        transport = connect(server.url)
    assert not transport.stats().connected
