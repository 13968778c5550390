"""Test the contract of a transport that shares its thread with a guest."""

import threading
from queue import SimpleQueue

import pytest

from redpaxos.transport.base import HostingTransport
from redpaxos.transport.open import open_transport

pytestmark = pytest.mark.server

LONG_SECONDS = 30.0


class Guest:
    """Reports what was delivered before each run, and requests the next run after `seconds`."""

    def __init__(self):
        self.seconds, self.delivered, self.threads = 3600.0, [], set()
        self.passes, self.ends = SimpleQueue(), []

    def deliver(self, channel, payload):
        self.threads.add(threading.current_thread())
        self.delivered.append(payload)

    def run_pass(self):
        self.threads.add(threading.current_thread())
        self.passes.put(list(self.delivered))
        return self.seconds

    def end(self):
        self.ends.append(self.passes.qsize())

    def await_pass_after(self, payload):
        while payload not in self.passes.get(timeout=LONG_SECONDS):
            pass


@pytest.fixture
def host(redis_server, monkeypatch):
    monkeypatch.setattr(
        "redpaxos.transport.redis.heartbeat.BEAT_SECONDS", 3600.0
    )  # No heartbeat triggers a run by chance.
    transport = open_transport(redis_server.url)
    assert isinstance(transport, HostingTransport)
    yield transport
    transport.close()


def test_the_guest_runs_after_each_delivery_on_the_same_thread(host):
    guest = Guest()
    host.subscribe("hosted", guest.deliver)
    thread, _ = host.host(guest)
    for payload in (b"first", b"second"):
        host.publish("hosted", payload)
        guest.await_pass_after(payload)
    assert guest.threads == {thread}


def test_the_guest_runs_whenever_it_is_woken(host):
    guest = Guest()
    _, wake = host.host(guest)
    for number in range(200):
        guest.delivered.append(number)
        wake()
        guest.await_pass_after(number)


def test_the_guest_runs_at_its_requested_time_even_without_a_server(server):
    guest, transport = Guest(), open_transport(server.url)
    guest.seconds = 0.001
    server.kill()
    transport.host(guest)[1]()
    passes = [guest.passes.get(timeout=LONG_SECONDS) for _ in range(100)]
    transport.close()
    assert passes == [[]] * 100


def test_a_second_guest_is_refused(host):
    assert host.host(Guest()) is not None
    assert host.host(Guest()) is None


@pytest.mark.parametrize("is_closed_by_guest", [False, True])
def test_closing_ends_the_guest_once_and_then_the_thread(host, is_closed_by_guest):
    guest = Guest()
    if is_closed_by_guest:
        guest.run_pass = lambda: host.close() or 3600.0
    thread, wake = host.host(guest)
    wake() if is_closed_by_guest else host.close()
    thread.join(LONG_SECONDS)
    wake()
    assert not thread.is_alive()
    assert guest.ends == [guest.passes.qsize()]
