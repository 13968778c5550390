"""Test that transports on a former primary follow their address to the new one, after a planned failover."""

import re

import pytest
import redis

from redpaxos.transport.credentials import WithLogin
from redpaxos.transport.redis import contact, dialer, heartbeat
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.threaded import ThreadedTransport
from tests.helpers.inbox import Inbox, wait_until
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server]

RIGHTS = ("on", ">pw", "allchannels", "-@all", "+publish", "+subscribe", "+client|reply")


@pytest.fixture(autouse=True)
def quick_heartbeats(monkeypatch):
    """A server change is detected after six heartbeats, which would take three seconds."""
    monkeypatch.setattr(heartbeat, "BEAT_SECONDS", 0.1)
    monkeypatch.setattr(dialer, "_LEAST_PAUSE_SECONDS", 0.1)


def check_often(monkeypatch):
    for kind in (ThreadedTransport, PolledTransport):
        monkeypatch.setattr(kind, "server_check_seconds", 0.2)


def tolerate_stalls(monkeypatch):
    """Keep the connection if the server stalls, because a reconnect would change what the server counts."""
    monkeypatch.setattr(heartbeat, "SILENCE_SECONDS", 60.0)


class Address:
    """A Unix socket's path that leads to one server, and then to another."""

    def __init__(self, path, server):
        self._path = path
        self.url = f"unix://{path}"
        path.symlink_to(server.path)

    def lead_to(self, server):
        """Leave the connections to the former server open, as a planned failover does."""
        self._path.unlink()
        self._path.symlink_to(server.path)


def command_stats(client, command):
    return client.info("commandstats")[f"cmdstat_{command}"]


def check_count(server):
    """Return how often somebody has subscribed, as each check does."""
    return server.cli("INFO", "commandstats").get("cmdstat_subscribe", {"calls": 0})["calls"]


def test_a_transport_on_a_former_primary_reconnects_to_the_new_one_and_stays_there(
    server, connect, monkeypatch, tmp_path
):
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


def test_the_first_transport_to_notice_a_server_change_notifies_the_others(server, connect, monkeypatch, tmp_path):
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


def test_a_full_server_is_asked_for_no_further_connection_until_it_becomes_a_replica(
    server, connect, monkeypatch, tmp_path
):
    check_often(monkeypatch)
    with RedisServer() as successor, redis.Redis.from_url(server.unix_url, single_connection_client=True) as other:
        other.config_set("maxclients", 3)
        address = Address(tmp_path / "s", server)
        transport = connect(address.url)
        transport.subscribe("x", Inbox().deliver)
        other.config_resetstat()
        looks = []
        wait_until(
            lambda: (
                looks.append(0) or other.info("commandstats").get("cmdstat_info", {"calls": 0})["calls"] > len(looks)
            ),
            "it checks",
        )
        assert other.info("stats")["rejected_connections"] == 0
        address.lead_to(successor)
        other.execute_command("REPLICAOF", "127.0.0.1", successor.port)
        wait_until(lambda: transport.stats().reconnects == 1, "it follows")


@pytest.mark.parametrize(("user", "denied_count"), [("default", 1), ("node", 0)])
def test_a_server_that_refuses_info_and_patterns_is_asked_at_most_once_and_still_checked(
    connect, monkeypatch, *, user, denied_count
):
    check_often(monkeypatch)
    tolerate_stalls(monkeypatch)
    monkeypatch.setattr(contact, "_warned", {})
    with RedisServer() as server, redis.Redis.from_url(server.unix_url, single_connection_client=True) as admin:
        admin.execute_command("ACL", "SETUSER", "admin", "on", ">pw", "+@all")
        admin.execute_command("AUTH", "admin", "pw")
        admin.execute_command("ACL", "SETUSER", user, *RIGHTS)
        transport = connect(server.url.replace("://", f"://{user}:pw@"))
        transport.subscribe("redpaxos:{c.0}:n1:from:*", Inbox().deliver)
        seen = command_stats(admin, "subscribe")["calls"]
        wait_until(lambda: command_stats(admin, "subscribe")["calls"] > seen + 1, "it checks twice")
        assert command_stats(admin, "info")["rejected_calls"] == denied_count
        assert transport.stats().reconnects == 0


@pytest.mark.parametrize("is_in_file", [False, True])
def test_a_named_user_asks_for_the_capacity_after_one_rejected_connection(connect, monkeypatch, tmp_path, is_in_file):
    check_often(monkeypatch)
    tolerate_stalls(monkeypatch)
    with RedisServer() as server, redis.Redis.from_url(server.unix_url, single_connection_client=True) as admin:
        admin.execute_command("ACL", "SETUSER", "node", *RIGHTS, "+psubscribe", "+info")
        admin.config_set("maxclients", 3)
        file = tmp_path / "login"
        file.write_text("node\npw\n")
        url = server.url.replace("://", "://node:pw@")
        transport = connect(WithLogin(server.url, file=str(file)) if is_in_file else url)
        transport.subscribe("x", Inbox().deliver)
        wait_until(lambda: transport.stats().servers[0].connect_problem, "a second check finds the server full")
        assert admin.info("stats")["rejected_connections"] == 1


@pytest.mark.parametrize(
    ("setting", "broken", "fixed", "reason"),
    [("requirepass", "changed", "", "(?i)auth"), ("maxclients", "1", "1000", "maxclients")],
)
def test_failing_trial_connections_are_reported_until_one_succeeds(
    connect, monkeypatch, *, setting, broken, fixed, reason
):
    check_often(monkeypatch)
    with RedisServer() as server, redis.Redis.from_url(server.url) as admin:
        transport = connect(server.url)
        transport.subscribe("x", Inbox().deliver)
        admin.config_set(setting, broken)
        wait_until(lambda: re.search(reason, transport.stats().servers[0].connect_problem), "it reports the reason")
        assert transport.stats().connected
        admin.config_set(setting, fixed)
        wait_until(lambda: not transport.stats().servers[0].connect_problem, "it reports the recovery")
        assert transport.stats().reconnects == 0
