"""A small HTTP server for probes and metrics. No request changes anything, and none needs a password."""

import socket
import socketserver
import threading
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any

from redpaxos.support.threads import make_thread, start_thread

Answer = tuple[HTTPStatus, str, bytes]
"""The status, the type and the content of a response."""

METRICS_TYPE = "text/plain; version=0.0.4"
_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'self'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
}
# How often the server's thread checks whether it has to stop.
_STOP_SECONDS = 0.1
_CONNECTION_COUNT = 32
"""Further connections are closed immediately, to reserve threads and file descriptors for the rest of the process."""


class ProbeServer(socketserver.ThreadingTCPServer):
    """An HTTP server that listens once created, and serves after start(). Raises OSError if it cannot listen."""

    allow_reuse_address = True
    request_queue_size = _CONNECTION_COUNT

    def __init__(self, host: str, port: int, answer: Callable[[str], Answer]) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Handler)
        self.answer = answer
        # Counts how many more connections may be served at the same time.
        self._free_connections = threading.Semaphore(_CONNECTION_COUNT)
        self._thread = make_thread("redpaxos-http", partial(self.serve_forever, _STOP_SECONDS))

    def start(self) -> None:
        """Answer requests on other threads."""
        self._thread.start()

    def stop(self) -> None:
        """Stop answering, and free the port."""
        if self._thread.is_alive():
            self.shutdown()
            self._thread.join()
        self.server_close()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Accept a connection only below the connection limit. finish_request() releases the semaphore."""
        return self._free_connections.acquire(blocking=False)

    def process_request(self, request: Any, client_address: Any) -> None:
        """Serve a connection on a redpaxos thread, which does not continue in a forked child."""
        try:
            start_thread("redpaxos-http-request", partial(self.process_request_thread, request, client_address))
        except RuntimeError:
            # No thread could be started.
            self._free_connections.release()
            raise

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Serve the request, and release the semaphore."""
        try:
            super().finish_request(request, client_address)
        except ConnectionError:
            # The client has disconnected.
            return
        finally:
            self._free_connections.release()


def verdict(problem: str) -> Answer:
    """Return a probe's response: the problem, or "ok" if there is none."""
    status = HTTPStatus.SERVICE_UNAVAILABLE if problem else HTTPStatus.OK
    return status, "text/plain", f"{problem or 'ok'}\n".encode(errors="backslashreplace")


class _Handler(BaseHTTPRequestHandler):
    server: ProbeServer
    server_version = "redpaxos"
    sys_version = ""
    timeout = 5.0

    def do_GET(self) -> None:
        """Send the response for the path, ignoring the query string. For HEAD, omit the body."""
        status, kind, content = self.server.answer(self.path.partition("?")[0])
        self.send_response(status)
        headers = _HEADERS | {"Content-Type": f"{kind}; charset=utf-8", "Content-Length": str(len(content))}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: Any) -> None:
        """Log no requests: probes come every few seconds."""
