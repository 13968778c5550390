"""The limits of the HTTP port, on the server of nodes and workers and on the gateway's."""

import asyncio
import errno
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http import HTTPStatus
from itertools import pairwise

import pytest

from redpaxos.gateway.serving import monitoring
from redpaxos.support import probe_limits
from redpaxos.support.probe_limits import CONNECTION_COUNT, REQUEST_BYTES
from redpaxos.support.probes import ProbeServer, verdict
from tests.helpers.cluster import eventually

DEADLINE_SECONDS = 60
LIVE = b"GET /live HTTP/1.1\r\n\r\n"
LARGE = b"x" * 32 * 2**20  # More than a connection's buffers hold.
on_both_servers = pytest.mark.parametrize("server", ["plain_server", "gateway_server"], indirect=True)


@pytest.fixture
def held(monkeypatch):
    # Only a test that shortens this time can pass because of it.
    monkeypatch.setattr(probe_limits, "TRANSFER_SECONDS", 10 * DEADLINE_SECONDS)
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def plain_server():
    return ProbeServer(
        "127.0.0.1", 0, lambda path: (HTTPStatus.OK, "text/plain", LARGE) if path == "/large" else verdict("")
    )


@pytest.fixture
def loop():
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    yield loop
    asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
def gateway_server(loop):
    async def create():
        return monitoring.GatewayMonitor(socket.create_server(("127.0.0.1", 0)), gateway=None)

    return asyncio.run_coroutine_threadsafe(create(), loop).result()


@pytest.fixture
def server(request):
    server = request.getfixturevalue(getattr(request, "param", "plain_server"))
    server.start()
    yield server
    server.stop()


def send(server, request):
    client = socket.create_connection(server.server_address, DEADLINE_SECONDS)
    with suppress(ConnectionError):
        client.sendall(request)
    return client


def status_of(client):
    with client:
        return int(client.recv(100).split()[1])


def request_of(size_bytes):
    return b"GET /live HTTP/1.1\r\nCookie: ".ljust(size_bytes - 4, b"a") + b"\r\n\r\n"


def refusals(caplog):
    return [record.getMessage() for record in caplog.records if getattr(record, "event", "") == "http_refused"]


@on_both_servers
def test_a_request_may_have_exactly_the_stated_size(server):
    assert status_of(send(server, request_of(REQUEST_BYTES))) == 200
    assert status_of(send(server, request_of(REQUEST_BYTES + 1))) == 431


@on_both_servers
def test_large_requests_are_refused_before_they_end_and_logged_once(server, held, caplog):
    unfinished = b"GET /live HTTP/1.1\r\n" + b"X: %s\r\n" % (b"a" * 40_000) * 2
    assert [status_of(send(server, unfinished)) for _ in range(5)] == [431] * 5
    (line,) = refusals(caplog)
    assert "from 127.0.0.1, because the request is larger than 64 KiB" in line


@on_both_servers
def test_further_bytes_do_not_extend_the_time_of_a_request(server, monkeypatch, caplog):
    monkeypatch.setattr(probe_limits, "TRANSFER_SECONDS", 0.5)
    with send(server, b"GET /") as client:
        client.settimeout(0.02)
        response = b""
        for _ in range(DEADLINE_SECONDS * 50):
            with suppress(TimeoutError):
                response = client.recv(100)
                break
            with suppress(ConnectionError):
                client.sendall(b"a")
    assert response.startswith(b"HTTP/1.0 408 ")
    assert "did not arrive within 0.5 s" in refusals(caplog)[0]


def test_an_unused_connection_is_closed_without_a_warning(server, monkeypatch, caplog):
    monkeypatch.setattr(probe_limits, "TRANSFER_SECONDS", 0.05)
    with send(server, b"") as client:
        assert client.recv(100) == b""
    assert refusals(caplog) == []


@on_both_servers
def test_a_probe_displaces_the_oldest_unfinished_request(server, held, caplog):
    oldest, *others = (held.enter_context(send(server, LIVE[:5])) for _ in range(CONNECTION_COUNT))
    assert status_of(send(server, LIVE)) == 200
    assert status_of(oldest) == 408
    others[-1].sendall(LIVE[5:])
    assert status_of(others[-1]) == 200
    assert "oldest unfinished" in refusals(caplog)[0]


@on_both_servers
def test_probes_pass_beside_slow_clients_that_reconnect_immediately(server, held):
    stopped, displaced = threading.Event(), threading.Event()

    def occupy():
        while not stopped.is_set():
            with send(server, b"G") as client, suppress(ConnectionError):
                client.settimeout(0.5)
                with suppress(TimeoutError):
                    client.recv(100)
                    displaced.set()

    count = 2 * CONNECTION_COUNT
    pool = held.enter_context(ThreadPoolExecutor(count))
    held.callback(stopped.set)
    for _ in range(count):
        pool.submit(occupy)
    assert displaced.wait(DEADLINE_SECONDS)
    assert [status_of(send(server, LIVE)) for _ in range(5)] == [200] * 5


def test_a_probe_displaces_a_client_that_does_not_read_its_response(server, held, monkeypatch, caplog):
    monkeypatch.setattr(probe_limits, "CONNECTION_COUNT", 1)
    assert held.enter_context(send(server, b"GET /large HTTP/1.1\r\n\r\n")).recv(1)
    assert status_of(send(server, LIVE)) == 200
    assert "read the response too slowly" in refusals(caplog)[0]


def test_a_response_arrives_whole_only_if_it_is_read_in_time(server, held, monkeypatch, caplog):
    request = b"GET /large HTTP/1.1\r\n\r\n"
    with send(server, request) as client, client.makefile("rb") as response:
        assert response.read().endswith(LARGE)
    monkeypatch.setattr(probe_limits, "TRANSFER_SECONDS", 0.5)
    with send(server, request) as client, client.makefile("rb") as response:
        eventually(lambda: refusals(caplog))
        assert len(response.read()) < len(LARGE)


@pytest.fixture
def busy(server, held):
    """Fill the port with requests whose answers hang, and return the event that ends them, and their clients."""
    entered, released = threading.Semaphore(0), threading.Event()
    held.callback(released.set)

    def answer(_):
        entered.release()
        released.wait()
        return verdict("")

    server.answer = answer
    clients = [held.enter_context(send(server, LIVE)) for _ in range(CONNECTION_COUNT + 3)]
    assert all(entered.acquire(timeout=DEADLINE_SECONDS) for _ in range(CONNECTION_COUNT))
    assert not entered.acquire(timeout=0.3)
    return released, clients


def test_complete_requests_beyond_the_limit_wait_and_displace_none(busy):
    released, clients = busy
    released.set()
    assert {status_of(client) for client in clients} == {200}


def test_a_full_server_can_stop(server, busy):
    server.stop()
    socket.create_server(server.server_address).close()


@pytest.mark.parametrize("server", ["gateway_server"], indirect=True)
def test_the_gateway_is_not_live_while_its_event_loop_hangs(server, loop, held, monkeypatch):
    released = threading.Event()
    held.callback(released.set)
    loop.call_soon_threadsafe(released.wait)
    with monkeypatch.context() as patch:
        patch.setattr(monitoring, "_ANSWER_SECONDS", 0.05)
        assert status_of(send(server, LIVE)) == 503
    released.set()
    assert status_of(send(server, LIVE)) == 200


@pytest.mark.parametrize(("server", "status"), [("plain_server", 501), ("gateway_server", 405)], indirect=["server"])
def test_other_methods_are_refused(server, status):
    assert status_of(send(server, b"POST /live HTTP/1.1\r\n\r\n")) == status


@on_both_servers
def test_a_server_without_file_descriptors_pauses_between_attempts_and_recovers(server, monkeypatch):
    accept = socket.socket.accept
    failed_at = []

    def accept_later(listener):
        if listener is not server.socket or len(failed_at) == 3:
            return accept(listener)
        failed_at.append(time.monotonic())
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(socket.socket, "accept", accept_later)
    assert status_of(send(server, LIVE)) == 200
    assert [later - earlier > 0.05 for earlier, later in pairwise(failed_at)] == [True, True]
