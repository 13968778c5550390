"""Test that the error names what a server refuses, and that a transport needs no more commands than it must."""

import socket
import threading
from contextlib import suppress

import pytest

from redpaxos.transport.base import TransportDownError, TransportError
from redpaxos.transport.redis import subscriptions
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server]


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (
            b"-ERR max number of clients reached",
            r"max number of clients reached: the server is out of connections \(maxclients\); .*",
        ),
        (
            b"-DENIED Redis is running in protected mode because protected mode is enabled. In this mode",
            "protected mode is enabled",
        ),
    ],
)
def test_the_error_says_why_a_server_rejects_every_client(connect, reply, reason):
    def refuse(listener):
        with suppress(OSError):
            while True:
                accepted, _ = listener.accept()
                with accepted:
                    accepted.sendall(reply + b"\r\n")
                    accepted.recv(4096)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=refuse, args=(listener,), daemon=True).start()
        transport = connect(f"redis://127.0.0.1:{listener.getsockname()[1]}")
        with pytest.raises(TransportDownError, match=f"{reason}$"):
            transport.publish("x", b"")
        listener.shutdown(socket.SHUT_RDWR)


def test_a_wrong_password_is_logged_once_and_tried_until_it_is_right(server, connect, caplog):
    server.cli("ACL", "SETUSER", "node", "on", ">right", "allcommands", "allchannels")
    inbox, transport = Inbox(), connect(server.url.replace("://", "://node:S3cret@"))
    transport.subscribe("x", inbox.deliver)
    with pytest.raises(TransportDownError, match="invalid username-password pair"):
        transport.publish("x", b"")
    wait_until(lambda: server.cli("INFO", "errorstats")["errorstat_WRONGPASS"]["count"] > 3, "it tries again")
    server.cli("ACL", "SETUSER", "node", ">S3cret")
    publish_until_received(transport, "x", inbox)
    assert caplog.text.count("invalid username-password pair") == 1
    assert "S3cret" not in caplog.text


def test_a_subscription_that_the_acl_refuses_is_an_error_and_harms_no_other(server, connect):
    server.cli(
        "ACL",
        "SETUSER",
        "node",
        "on",
        ">pw",
        "allcommands",
        "resetchannels",
        "&open",
        "&open:*",
        "&redpaxos:heartbeat:*",
    )
    inbox, transport = Inbox(), connect(server.url.replace("://", "://node:pw@"))
    with pytest.raises(TransportError, match=r"refuses the subscription to 'secret'.*permissions"):
        transport.subscribe("secret", inbox.deliver)
    transport.subscribe("open", inbox.deliver)
    server.cut_connections("TYPE", "pubsub")
    wait_until(lambda: transport.stats().reconnects == 1, "the transport reconnects")
    publish_until_received(transport, "open", inbox)


def test_a_subscription_that_is_refused_later_is_requested_until_it_is_granted(server, connect, caplog):
    server.cli("ACL", "SETUSER", "node", "on", ">pw", "allcommands", "allchannels")
    inbox, transport = Inbox(), connect(server.url.replace("://", "://node:pw@"))
    transport.subscribe("x", inbox.deliver)
    # The server cuts off a subscriber that loses its channel.
    server.cli("ACL", "SETUSER", "node", "resetchannels", "&redpaxos:heartbeat:*")
    wait_until(lambda: "refuses the subscription to 'x'" in caplog.text, "the refusal is logged")
    server.cli("ACL", "SETUSER", "node", "allchannels")
    publish_until_received(transport, "x", inbox)


@pytest.mark.parametrize("rules", ["allcommands resetchannels &x", "allchannels allcommands -publish"])
def test_the_error_names_an_acl_that_forbids_the_heartbeat(server, connect, rules):
    server.cli("ACL", "SETUSER", "node", "on", ">pw", *rules.split())
    transport = connect(server.url.replace("://", "://node:pw@"))
    with pytest.raises(TransportDownError, match=r"cannot publish: .*permissions"):
        transport.publish("x", b"")


def without(*commands):
    """Return a server that lacks these commands, as hardened and managed ones do."""
    return RedisServer(*(word for command in commands for word in ("--rename-command", command, "")))


def test_a_server_needs_no_other_commands_than_those_that_publish_and_subscribe(connect):
    with without("CLIENT", "HELLO", "SELECT", "CONFIG", "INFO", "ROLE", "ECHO") as server:
        inbox, transport = Inbox(), connect(f"{server.url}/1")
        transport.subscribe("x*", inbox.deliver)
        for number in range(1000):
            transport.publish(f"x{number}", bytes(1000))
        inbox.wait_for(1000)
        assert transport.stats().reconnects == 0


def test_replies_are_discarded_if_the_server_cannot_turn_them_off(server, connect):
    server.cli("ACL", "SETUSER", "node", "on", ">pw", "allchannels", "-@all", "+publish", "+subscribe")
    transport = connect(server.unix_url.replace("://", "://node:pw@"))
    for _ in range(10):
        transport.publish_together([("x", b"")] * 10_000)  # The replies to all of them are more than a socket holds.
    wait_until(
        lambda: server.cli("INFO", "commandstats")["cmdstat_publish"]["calls"] > 100_000, "the server has received all"
    )
    wait_until(
        lambda: all("omem=0 " in client for client in server.cli("CLIENT", "LIST").decode().splitlines()),
        "no reply waits there",
    )
    assert transport.stats().reconnects == 0


def use(transport, name):
    transport.subscribe(name, Inbox().deliver)
    transport.publish(name, b"")


@pytest.mark.parametrize(("command", "name"), [("PSUBSCRIBE", "x*"), ("SUBSCRIBE", "x"), ("PUBLISH", "x")])
def test_the_error_names_a_command_that_the_server_lacks(connect, command, name):
    with without(command) as server:
        transport = connect(server.url)
        with pytest.raises(TransportError, match=f"the server has no command {command}, which redpaxos needs$"):
            use(transport, name)


def test_no_error_repeats_the_password_that_a_server_repeats(connect, caplog):
    with without("AUTH") as server:
        transport = connect(server.url.replace("://", "://:S3cret@"))
        with pytest.raises(TransportDownError, match="the server has no command AUTH") as refused:
            transport.publish("x", b"")
        assert "S3cret" not in caplog.text + str(refused.getrepr(style="native"))


def test_a_read_only_replica_is_named_in_one_line(server, connect, caplog):
    with RedisServer("--replicaof", "127.0.0.1", str(server.port)) as replica:
        connect(server.url)
        assert "read-only replica" not in caplog.text
        connect(replica.url)
        assert caplog.text.count(f"127.0.0.1:{replica.port} is a read-only replica") == 1


def test_a_server_that_is_out_of_memory_is_named(server, connect, caplog, monkeypatch):
    """Only some releases of Redis refuse SUBSCRIBE then, but all refuse SET with the same words."""
    monkeypatch.setattr(subscriptions, "request", lambda _, key: b"SET %b 1\r\n" % key)
    server.cli("CONFIG", "SET", "maxmemory", 1)
    transport = connect(server.url)
    wait_until(
        lambda: "the server is out of memory (maxmemory)" in transport.stats().problem, "the limit is named", 20.0
    )
    assert "PSUBSCRIBE" not in caplog.text
