"""A TCP proxy on the loopback in front of a test's server, which can delay or hold what it carries."""

import socket
import threading
import time
from contextlib import suppress
from queue import SimpleQueue

from tests.helpers.servers import RedisServer


class Proxy:
    """The network between one process and one server; use it in a `with` statement."""

    def __init__(self, server: RedisServer) -> None:
        self._server = server
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"redis://127.0.0.1:{self._listener.getsockname()[1]}"
        self._is_open = threading.Event()
        self._connections: list[socket.socket] = []
        self._forgotten: set[socket.socket] = set()
        self.heal()

    def __enter__(self) -> Proxy:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self.heal()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def cut(self) -> None:
        """Silently drop all traffic, like a network partition."""
        self._is_open.clear()

    def drop(self, *, silently: bool) -> None:
        """End the present connections, as a gateway does with idle ones.

        `silently` they stay open, and carry nothing.
        """
        dropped, self._connections = self._connections, []
        assert dropped, "the proxy has no connection to drop"
        self._forgotten.update(dropped)
        for connection in () if silently else dropped:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def slow_down(self, to_server_seconds: float, from_server_seconds: float) -> None:
        """Delay each direction."""
        self._delays = (to_server_seconds, from_server_seconds)

    def heal(self) -> None:
        """Forward everything immediately, starting with the held data."""
        self.slow_down(0.0, 0.0)
        self._is_open.set()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection((self._server.address, self._server.port)) as server:
            self._connections += (client, server)
            back = threading.Thread(target=self._carry, args=(server, client, 1), daemon=True)
            back.start()
            self._carry(client, server, 0)
            back.join()

    def _carry(self, source: socket.socket, target: socket.socket, direction: int) -> None:
        waiting: SimpleQueue[tuple[float, bytes] | None] = SimpleQueue()
        writer = threading.Thread(target=self._write, args=(waiting, target), daemon=True)
        writer.start()
        with suppress(OSError):
            while data := source.recv(65536):
                waiting.put((time.monotonic() + self._delays[direction], data))
        waiting.put(None)
        writer.join()

    def _write(self, waiting: SimpleQueue[tuple[float, bytes] | None], target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, data in iter(waiting.get, None):
                if (seconds := due - time.monotonic()) > 0:
                    time.sleep(seconds)
                self._is_open.wait()
                if target not in self._forgotten:
                    target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)
