"""Simulates network latency with a relay that delays all traffic.

The relay is a separate process, because not every kernel has netem. It shares the cores with the systems under test, so
added_seconds() reports the delay that it actually adds.
"""

import ctypes
import os
import select
import socket
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import median

from benchmarks.conditions import note
from benchmarks.load.wire import connect
from benchmarks.systems.base import Route
from benchmarks.systems.processes import Child
from tests.helpers.servers import RedisServer

_HOST_DELAY_SECONDS = 0.00025
_PR_SET_TIMERSLACK = 29
_CHUNK_BYTES = 256 * 1024
_PING_COUNT = 300


class RelayProcess(Child):
    """Starts a relay process, and requests forwarding ports from it."""

    def __init__(self, delay_seconds: float, log: Path) -> None:
        super().__init__([sys.executable, "-m", "benchmarks.links", str(delay_seconds)], log, talks=True)

    def route(self, port: int) -> int:
        """Return a port that forwards to `port`, with the delay in each direction."""
        assert self.process.stdin is not None and self.process.stdout is not None  # noqa: PT018 - one fact: it talks.
        os.write(self.process.stdin.fileno(), b"%d\n" % port)
        if not (answer := self.process.stdout.readline()):
            raise self.fail("it ended")
        return int(answer)


@contextmanager
def across_hosts(directory: Path) -> Iterator[Route]:
    """Run a relay with the delay that the manual calls "across hosts"."""
    with closing(RelayProcess(_HOST_DELAY_SECONDS, directory / "relay.log")) as relay:
        note("delay of a link", f"{added_seconds(relay) * 1e3:.2f} ms")
        yield relay.route


def added_seconds(relay: RelayProcess) -> float:
    """Return the delay in one direction, by pinging a Redis server directly and through the relay in turn."""
    with (
        RedisServer() as server,
        connect(server.url) as direct,
        connect(f"redis://127.0.0.1:{relay.route(server.port)}") as relayed,
    ):
        return median(_ping(relayed) - _ping(direct) for _ in range(_PING_COUNT)) / 2


def _ping(connection: socket.socket) -> float:
    begin = time.perf_counter()
    connection.sendall(b"PING\r\n")
    connection.recv(64)
    return time.perf_counter() - begin


class Relay:
    """Forwards bytes between pairs of sockets, in order and after the delay."""

    def __init__(self, delay_seconds: float) -> None:
        self._delay_seconds = delay_seconds
        # The callback for each readable socket or file.
        self.readers: dict[socket.socket | int, Callable[[], None]] = {}
        # The due time, source, target and data. Empty data means that the source has closed.
        self._in_flight: deque[tuple[float, socket.socket, socket.socket, bytes]] = deque()
        # Data that is due, but that its socket has not accepted yet.
        self._unsent: dict[socket.socket, bytes] = {}
        # Sockets to close once all their data is sent.
        self._ending: set[socket.socket] = set()

    def listen(self, port: int) -> int:
        """Return a new port whose connections are forwarded to `port`."""
        listener = socket.create_server(("127.0.0.1", 0))
        self.readers[listener] = lambda: self._accept(listener, port)
        return int(listener.getsockname()[1])

    def join(self, one: socket.socket, other: socket.socket) -> None:
        """Forward data between the two sockets in both directions."""
        one.setblocking(False)
        other.setblocking(False)
        self.readers[one] = lambda: self._take(one, other)
        self.readers[other] = lambda: self._take(other, one)

    def step(self) -> None:
        """Wait until data arrives or is due, and forward the data that is due."""
        timeout = max(0.0, self._in_flight[0][0] - time.perf_counter()) if self._in_flight else None
        # Unlike epoll and poll, select supports timeouts below a millisecond.
        for reader in select.select(self.readers, self._unsent, (), timeout)[0]:
            self.readers[reader]()
        while self._in_flight and self._in_flight[0][0] <= time.perf_counter():
            _, source, target, data = self._in_flight.popleft()
            self._unsent[target] = self._unsent.get(target, b"") + data
            if not data:
                self._unsent.setdefault(source, b"")
                self._ending |= {source, target}
        for target in list(self._unsent):
            self._send(target)

    def _accept(self, listener: socket.socket, port: int) -> None:
        near, _ = listener.accept()
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            self.join(near, connect(f"redis://127.0.0.1:{port}"))
        except ConnectionError:
            near.close()

    def _take(self, source: socket.socket, target: socket.socket) -> None:
        try:
            data = source.recv(_CHUNK_BYTES)
        except ConnectionError:
            data = b""
        if not data:
            del self.readers[source]
        self._in_flight.append((time.perf_counter() + self._delay_seconds, source, target, data))

    def _send(self, target: socket.socket) -> None:
        data = self._unsent.pop(target)
        try:
            data = data[target.send(data) :]
        except BlockingIOError:
            pass
        except OSError:
            data = b""
        if data:
            self._unsent[target] = data
        elif target in self._ending:
            self._ending.remove(target)
            self.readers.pop(target, None)
            target.close()


def _serve(delay_seconds: float) -> None:
    """For each port read from stdin, print a port that forwards to it."""
    # By default the kernel may wake a sleeper 50 µs late.
    ctypes.CDLL(None).prctl(_PR_SET_TIMERSLACK, 1)
    relay = Relay(delay_seconds)
    relay.readers[sys.stdin.fileno()] = lambda: print(relay.listen(int(input())), flush=True)
    while True:
        relay.step()


if __name__ == "__main__":
    _serve(float(sys.argv[1]))
