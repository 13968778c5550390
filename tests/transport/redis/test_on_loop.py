"""An event loop takes the place of a transport's thread, and gives it back."""

import asyncio
import threading
import time
from contextlib import closing
from functools import partial

import pytest

from redpaxos.gateway.serving.loops import run_on_new_loop
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis.on_loop import polled_by_loop
from redpaxos.transport.redis.waiting import WRITABLE
from tests.helpers.inbox import Inbox, publish_until_received

pytestmark = pytest.mark.server


@pytest.fixture(params=[asyncio.run, partial(run_on_new_loop, has_tls=False)], ids=["asyncio", "uvloop if it is there"])
def run(request):
    return request.param


@pytest.fixture
def transport(server):
    with closing(open_transport(server.url)) as opened:
        yield opened


class Guest:
    """Records the thread of each run, and requests the next run after `seconds`."""

    def __init__(self, seconds=60.0):
        self.seconds = seconds
        self.threads = []

    def run_pass(self):
        self.threads.append(threading.current_thread())
        return self.seconds

    def end(self):
        pass


async def until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        await asyncio.sleep(0.002)


def test_the_loop_delivers_and_afterwards_the_thread_again(transport, run):
    inbox, threads = Inbox(), []
    transport.subscribe("x", lambda *_: threads.append(threading.current_thread()))
    transport.subscribe("y", inbox.deliver)

    async def main():
        with polled_by_loop(transport):
            transport.publish("x", b"")
            await until(lambda: threads)

    run(main())
    assert threads == [threading.current_thread()]
    publish_until_received(transport, "y", inbox)


def test_a_guest_runs_when_any_thread_wakes_it_and_when_it_is_due(transport, run):
    guest = Guest()
    _, wake = transport.host(guest)

    async def main():
        with polled_by_loop(transport):
            guest.threads.clear()
            wake()
            assert len(guest.threads) == 1
            await asyncio.to_thread(wake)
            await until(lambda: len(guest.threads) > 1)
            guest.seconds = 0.001
            wake()
            await until(lambda: len(guest.threads) > 100)
            assert set(guest.threads) == {threading.current_thread()}

    run(main())


def test_the_loop_sends_what_the_socket_has_not_taken_and_connects_again(server, transport, run):
    sizes = []
    transport.subscribe("x", lambda _, payload: sizes.append(len(payload)))

    async def main():
        with polled_by_loop(transport):
            for count in (1, 2):
                transport.publish("x", bytes(6_000_000))
                await until(lambda count=count: len(sizes) == count)
                server.restart()
                await until(lambda count=count: transport.stats().reconnects == count)

    run(main())
    assert sizes == [6_000_000] * 2


def test_the_guest_keeps_running_when_a_server_with_a_send_backlog_dies(server, transport, run, caplog):
    guest = Guest(seconds=0.01)
    transport.host(guest)

    async def main():
        with polled_by_loop(transport):
            server.freeze()
            transport.publish("x", bytes(15_000_000))
            await until(lambda: any(events & WRITABLE for events in transport.files.values()))
            server.kill()
            await until(lambda: not transport.stats().connected)
            guest.threads.clear()
            await until(lambda: len(guest.threads) > 5)

    run(main())
    assert "asyncio" not in {record.name for record in caplog.records}
