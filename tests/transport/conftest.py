"""Fixtures: endpoints of every transport for one contract suite, and servers that a test may break."""

import fakeredis
import pytest

from redpaxos.transport.memory import MemoryHub, MemoryTransport
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis import polled
from redpaxos.transport.redis.waiting import SelectPoller
from tests.helpers.servers import RedisServer
from tests.transport.dying_server import DyingServer
from tests.transport.polling_thread import PollingThread

OVER_SERVERS = ("without poll", "threaded", "polled", "one of two dies")
KINDS = ["memory", "fakeredis", *(pytest.param(kind, marks=pytest.mark.server) for kind in OVER_SERVERS)]


def opener(kind, request):
    """Return a function that opens transports of a kind."""
    if kind == "without poll":
        request.getfixturevalue("monkeypatch").setattr(polled, "make_poller", SelectPoller)
    return PollingThread if kind == "polled" else open_transport


def maker(kind, request):
    """Return a function that makes connected endpoints."""
    if kind == "memory":
        hub = MemoryHub()
        return lambda: MemoryTransport(hub)
    if kind == "fakeredis":
        fake = fakeredis.FakeServer()
        return lambda: open_transport(fakeredis.FakeRedis(server=fake))
    server = request.getfixturevalue("redis_server")
    if kind == "one of two dies":
        return DyingServer(request.getfixturevalue("server"), server).endpoint
    open_one = opener(kind, request)
    return lambda: open_one(server.unix_url if kind == "polled" else server.url)


@pytest.fixture(params=KINDS, name="open_transport")
def each_opener(request):
    return maker(request.param, request)


@pytest.fixture
def server():
    with RedisServer() as running:
        yield running


@pytest.fixture(params=["without poll", "polled"])
def connect(request):
    """Yield a function that makes transports of one kind, and close them after the test."""
    made = []

    def connect_one(url):
        made.append(opener(request.param, request)(url))
        return made[-1]

    yield connect_one
    for transport in made:
        transport.close()
