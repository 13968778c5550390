"""A small HTTP server for probes and metrics. No request changes anything, and none needs a password."""

import io
import socket
import socketserver
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any, cast

from redpaxos.support.probe_limits import Connection, Connections, LimitError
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


class ProbeServer(socketserver.ThreadingTCPServer):
    """An HTTP server that listens once created, and serves after start(). Raises OSError if it cannot listen."""

    allow_reuse_address = True
    # Connections wait in this queue while the port is full. If it overflowed, a probe would have to connect again.
    request_queue_size = 512
    wrong_method_status = HTTPStatus.NOT_IMPLEMENTED

    def __init__(self, host: str, port: int, answer: Callable[[str], Answer]) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Handler)
        self.answer = answer
        self._connections = Connections()
        self._thread = make_thread("redpaxos-http", partial(self.serve_forever, _STOP_SECONDS))

    def start(self) -> None:
        """Answer requests on other threads."""
        self._thread.start()

    def stop(self) -> None:
        """Stop answering, and free the port."""
        if self._thread.is_alive():
            self._connections.stop()
            self.shutdown()
            self._thread.join()
        self.server_close()

    def get_request(self) -> tuple[socket.socket, Any]:
        """Accept a connection."""
        try:
            return super().get_request()
        except OSError:
            # Without a free file descriptor the connection stays queued, and the loop would try again immediately.
            time.sleep(_STOP_SECONDS)
            raise

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Make room for a new connection."""
        return self._connections.admit(request)

    def process_request(self, request: Any, client_address: Any) -> None:
        """Serve a connection on a redpaxos thread, which does not continue in a forked child."""
        start_thread("redpaxos-http-request", partial(self.process_request_thread, request, client_address))

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Read the request and send the response, or refuse a client that exceeds a limit."""
        connection = self._connections[request]
        with suppress(ConnectionError):  # The client has disconnected.
            try:
                connection.send(_Handler(cast(Any, connection), client_address, self).wfile.getvalue())
            except LimitError as error:
                self._connections.note_refusal(client_address[0], error)
                if error.status is not None:
                    head = f"HTTP/1.0 {error.status.value} {error.status.phrase}\r\nContent-Type: text/plain"
                    body = f"{error}\n"
                    connection.send(f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def shutdown_request(self, request: Any) -> None:
        """Close a connection, even one whose thread could not start."""
        self._connections.release(request)
        super().shutdown_request(request)


def verdict(problem: str) -> Answer:
    """Return a probe's response: the problem, or "ok" if there is none."""
    status = HTTPStatus.SERVICE_UNAVAILABLE if problem else HTTPStatus.OK
    return status, "text/plain", f"{problem or 'ok'}\n".encode(errors="backslashreplace")


class _Handler(BaseHTTPRequestHandler):
    """Parses a request, and leaves the response in `wfile`."""

    server: ProbeServer
    request: Connection
    wfile: io.BytesIO
    server_version = "redpaxos"
    sys_version = ""

    def setup(self) -> None:
        self.rfile = io.BufferedReader(self.request)
        self.wfile = io.BytesIO()

    def finish(self) -> None:
        """Keep `wfile` open, because the server has yet to send it."""

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        is_wrong_method = code == HTTPStatus.NOT_IMPLEMENTED
        super().send_error(self.server.wrong_method_status if is_wrong_method else code, message, explain)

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
