"""Test that transports on a former primary follow their address to the new one, after a planned fail-over."""

import pytest

from redpaxos.transport.redis import dialer, heartbeat
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.threaded import ThreadedTransport
from tests.servers import RedisServer
from tests.transport.inbox import Inbox, wait_until

pytestmark = pytest.mark.server


@pytest.fixture(autouse=True)
def quick_heartbeats(monkeypatch):
    """A server counts as another one after six heartbeats, which would take three seconds."""
    monkeypatch.setattr(heartbeat, "BEAT_SECONDS", 0.1)
    monkeypatch.setattr(dialer, "_LEAST_PAUSE_SECONDS", 0.1)


def check_often(monkeypatch):
    for kind in (ThreadedTransport, PolledTransport):
        monkeypatch.setattr(kind, "server_check_seconds", 0.2)


class Address:
    """A Unix socket's path that leads to one server, and then to another."""

    def __init__(self, path, server):
        self._path = path
        self.url = f"unix://{path}"
        path.symlink_to(server.path)

    def lead_to(self, server):
        """Leave the connections to the former server open, as a planned fail-over does."""
        self._path.unlink()
        self._path.symlink_to(server.path)


def check_count(server):
    """Return how often somebody has subscribed, as each check does."""
    return server.cli("INFO", "commandstats").get("cmdstat_subscribe", {"calls": 0})["calls"]


def test_a_transport_on_a_former_primary_reconnects_to_the_new_one_and_stays_there(server, connect, monkeypatch, tmp_path):
    check_often(monkeypatch)
    with RedisServer() as successor:
        address = Address(tmp_path / "s", server)
        inbox, transport = Inbox(), connect(address.url)
        transport.subscribe("x", inbox.deliver)
        address.lead_to(successor)
        wait_until(lambda: successor.cli("PUBLISH", "x", b"new") == 1, "it receives what is published on the new one")
        assert inbox.wait_for(1) == [("x", b"new")]
        seen = check_count(successor)
        wait_until(lambda: check_count(successor) > seen + 2, "it checks again")
        assert transport.stats().reconnects == 1


def test_the_first_transport_to_notice_a_server_change_tells_the_others(server, connect, monkeypatch, tmp_path):
    """Waits for the periodic check of the server."""
    with RedisServer() as successor:
        address = Address(tmp_path / "s", server)
        follower = connect(address.url)  # Checks by itself only once a minute, or every ten seconds.
        follower.subscribe("x", Inbox().deliver)
        check_often(monkeypatch)
        finder = connect(address.url)
        finder.subscribe("x", Inbox().deliver)
        address.lead_to(successor)
        wait_until(lambda: finder.stats().reconnects == 1, "one notices the change")
        wait_until(lambda: follower.stats().reconnects == 1, "the other follows")
