"""An in-process broker for toy:// URLs, whose transport never recovers by itself."""

import sys
import threading
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from redpaxos.transport.open import open_transport
from redpaxos.transport.plugins import connection, supervised


class Broker:
    url = "toy://app:sesame@127.0.0.1:1"

    def __init__(self):
        self.subscribers = []
        self.instances = []
        self.limit_bytes = 64 * 1024
        self.denied = ()  # The prefixes of the channels whose messages vanish.
        self.raising = ""  # The name of a method.
        self.blocking = ""
        self.released = threading.Event()

    def enter(self, method):
        if method == self.blocking:
            self.released.wait()
        if method == self.raising:
            raise ConnectionError(f"{self.url} rejects 'sesame'")


@pytest.fixture
def broker(monkeypatch):
    broker = Broker()

    class Transport:
        max_payload_bytes = broker.limit_bytes
        is_closed = False

        def __init__(self, url):
            broker.instances.append(self)
            broker.enter("Transport")

        def subscribe(self, channel, deliver):
            broker.enter("subscribe")
            broker.subscribers.append(deliver)

        def publish(self, channel, payload):
            broker.enter("publish")
            if len(payload) <= broker.limit_bytes and not channel.startswith(broker.denied):
                for deliver in broker.subscribers:
                    deliver(channel, payload)

        def close(self):
            broker.enter("close")
            self.is_closed = True

    broker.kind = Transport
    monkeypatch.setitem(sys.modules, "redpaxos_toy", SimpleNamespace(Transport=Transport))
    yield broker
    broker.released.set()


@pytest.fixture
def short_timeouts(monkeypatch):
    for module in (connection, supervised):
        monkeypatch.setattr(module, "BEAT_SECONDS", 0.01)
    for name in ("SILENCE_SECONDS", "LOST_ECHO_SECONDS", "CONNECT_SECONDS", "ANSWER_SECONDS", "CLOSE_SECONDS"):
        monkeypatch.setattr(supervised, name, 0.2)


@pytest.fixture
def connect(broker):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(open_transport(broker.url, wait_seconds=60)))
