"""redpaxos keeps a plug-in connected, whichever of its calls raises or blocks."""

import os
import threading
from contextlib import suppress

import pytest

from redpaxos.testing.contract import TransportContract
from redpaxos.testing.deadlines import run_within
from redpaxos.testing.inbox import DEADLINE_SECONDS, Inbox
from redpaxos.transport.base import PayloadTooLargeError, TransportClosedError, TransportDownError
from redpaxos.transport.plugins import connection, supervised
from tests.helpers.cluster import eventually


class TestPlugin(TransportContract):
    @pytest.fixture
    def open_transport(self, connect):
        return connect


def subscribed(transport):
    inbox = Inbox()
    transport.subscribe("news", inbox.deliver)
    return inbox


def await_delivery(transport, inbox):
    def has_arrived():
        with suppress(TransportDownError):
            transport.publish("news", b"again")
        return b"again" in inbox.payloads

    eventually(has_arrived)


@pytest.mark.parametrize("method", ["Transport", "subscribe", "publish"])
@pytest.mark.parametrize(("fault", "words"), [("raising", "raised ConnectionError"), ("blocking", "has not returned")])
@pytest.mark.usefixtures("short_timeouts")
def test_a_failing_call_is_named_and_retried(broker, connect, caplog, *, method, fault, words):
    setattr(broker, fault, method)
    transport = connect()
    inbox = subscribed(transport)
    eventually(lambda: any(f"{method}(" in line and words in line for line in caplog.messages))
    with pytest.raises(TransportDownError, match=r"no connection to toy://127\.0\.0\.1:1: "):
        transport.publish("news", b"lost")
    setattr(broker, fault, "")
    await_delivery(transport, inbox)
    assert b"lost" not in inbox.payloads
    assert "sesame" not in caplog.text


@pytest.mark.usefixtures("short_timeouts")
def test_subscriptions_that_vanish_silently_are_renewed(broker, connect):
    transport = connect()
    inbox = subscribed(transport)
    eventually(lambda: transport.stats().connected)
    broker.subscribers.clear()
    await_delivery(transport, inbox)
    assert transport.stats().reconnects == transport.stats().gaps >= 1
    eventually(lambda: broker.instances[0].is_closed)


@pytest.mark.usefixtures("short_timeouts")
def test_other_messages_do_not_hide_a_lost_echo(broker, connect, monkeypatch):
    monkeypatch.setattr(supervised, "SILENCE_SECONDS", 3600)
    transport = connect()
    subscribed(transport)
    broker.denied = "redpaxos:echo:"

    def is_lost():
        broker.kind("").publish("news", b"other")
        return "allows redpaxos:echo:*" in transport.stats().problem

    eventually(is_lost)


@pytest.mark.usefixtures("short_timeouts")
def test_blocked_instances_are_bounded(broker, connect, monkeypatch):
    monkeypatch.setattr(supervised, "BLOCKED_COUNT", 2)
    broker.blocking = "Transport"
    transport = connect()
    eventually(lambda: "2 instances are blocked, the oldest in Transport(url)" in transport.stats().problem)
    assert len(broker.instances) == 2
    broker.released.set()
    await_delivery(transport, subscribed(transport))
    eventually(lambda: all(each.is_closed for each in broker.instances[:2]))


@pytest.mark.parametrize("method", ["publish", "close"])
def test_close_returns_during_a_blocked_call_and_the_queue_is_still_sent(broker, connect, monkeypatch, method):
    monkeypatch.setattr(supervised, "CLOSE_SECONDS", 0.01)
    inbox = subscribed(connect())
    transport = connect()
    broker.blocking = method
    for _ in range(100):
        transport.publish("news", b"unlock")
    transport.close()
    broker.released.set()
    assert len(inbox.wait_for(100)) == 100


@pytest.mark.usefixtures("short_timeouts")
def test_close_returns_while_the_log_of_an_outage_is_blocked(broker, connect, monkeypatch):
    is_logging = threading.Event()

    def block(*_, **__):
        is_logging.set()
        broker.released.wait()

    transport = connect()
    monkeypatch.setattr("redpaxos.transport.plugins.supervised._log.warning", block)
    broker.raising = "publish"
    try:
        eventually(is_logging.is_set)
        run_within(DEADLINE_SECONDS, [transport.close])
    finally:
        broker.released.set()


def test_the_queue_is_bounded(broker, connect):
    transport = connect()
    broker.blocking = "publish"
    transport.publish_together([("news", bytes(broker.limit_bytes))] * (connection.QUEUE_BYTES // broker.limit_bytes))
    with pytest.raises(TransportDownError, match="is full"):
        transport.publish("news", b"")
    broker.released.set()
    await_delivery(transport, subscribed(transport))


def test_an_oversized_json_message_is_dropped_alone_and_logged(broker, connect, caplog):
    transport = connect()
    inbox = subscribed(transport)
    with pytest.raises(PayloadTooLargeError):
        transport.publish_together([("news", bytes(broker.limit_bytes + 1)), ("news", b"small")])
    assert inbox.wait_for(1) == [("news", b"small")]
    assert transport.stats().oversize == 1
    assert "max_payload_bytes is 65536" in caplog.text


def test_a_tiny_limit_of_an_instance_is_reported(broker, connect):
    broker.kind.max_payload_bytes = property(lambda _: 100)
    assert "at least 1024, found 100" in connect().stats().problem


def test_another_process_neither_uses_nor_closes_the_connection(connect, monkeypatch):
    transport = connect()
    with monkeypatch.context() as forked:
        forked.setattr(os, "getpid", lambda: -1)
        with pytest.raises(TransportClosedError, match="forked"):
            transport.publish("news", b"")
        transport.close()
    await_delivery(transport, subscribed(transport))
