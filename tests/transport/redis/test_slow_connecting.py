"""A link that is slow to connect is not mistaken for a silent server."""

import time
from types import SimpleNamespace

import pytest

from redpaxos.transport.redis import contact, dialer, polled
from redpaxos.transport.redis.heartbeat import SILENCE_SECONDS
from redpaxos.transport.redis.link import Link


@pytest.mark.server
def test_a_connection_that_takes_longer_than_a_server_may_be_silent_is_kept(monkeypatch, server, connect):
    delays = []

    def connect_slowly(address, *arguments):
        # Other transports of this process may connect too, to other servers.
        if f":{server.port}" in address.name:
            delays.append(2 * SILENCE_SECONDS)
        return Link(address, *arguments)

    monkeypatch.setattr(dialer, "Link", connect_slowly)
    for module in (polled, contact):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + sum(delays)))
    assert (connect(server.url).stats().connected, len(delays)) == (True, 1)
