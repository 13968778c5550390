"""Limit the memory, time and connections that the clients of an HTTP port can take, so that probes keep passing."""

import io
import logging
import socket
import threading
from contextlib import suppress
from http import HTTPStatus
from time import monotonic
from typing import Any

REQUEST_BYTES = 64 * 1024
"""The size of a request's first line and headers together. A body is never read."""
TRANSFER_SECONDS = 5.0
"""The total time in which a client must send its request, and again the time in which it must read the response."""
CONNECTION_COUNT = 32
"""How many connections are served at once. Each takes a thread and a file descriptor."""
# A younger connection is not displaced. Otherwise clients that reconnect immediately could displace a probe before it
# has sent its request, and keep a core busy.
_GRACE_SECONDS = 0.1
_LOG_SECONDS = 60.0

_log = logging.getLogger("redpaxos")


class LimitError(Exception):
    """A client has exceeded a limit. `status` is the response to send, if one can still be sent."""

    def __init__(self, reason: str, status: HTTPStatus | None = None) -> None:
        super().__init__(reason)
        self.status = status


class Connection(io.RawIOBase):
    """Reads one request and sends one response. Raises LimitError at a limit."""

    def __init__(self, accepted: socket.socket) -> None:
        self._socket = accepted
        self._left_bytes = REQUEST_BYTES
        self._is_displaced = False
        self._is_sending = False
        self._is_waiting = False
        self.transfer_started_at = monotonic()

    @property
    def can_be_displaced(self) -> bool:
        """Whether the connection waits for its client, and has had its grace period."""
        is_old = monotonic() - self.transfer_started_at >= _GRACE_SECONDS
        return self._is_waiting and is_old and not self._is_displaced

    def displace(self) -> None:
        """End the wait for the client, from another thread. Linux still delivers a request that has arrived."""
        self._is_displaced = True
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR if self._is_sending else socket.SHUT_RD)

    def readable(self) -> bool:
        """Return True, as io.BufferedReader requires."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Receive a part of the request, and return its size."""
        if not self._left_bytes:
            reason = f"the request is larger than {REQUEST_BYTES // 1024} KiB"
            raise LimitError(reason, HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
        self._socket.settimeout(max(0.0, self.transfer_started_at + TRANSFER_SECONDS - monotonic()))
        self._is_waiting = True
        try:
            count = self._socket.recv_into(buffer, min(len(buffer), self._left_bytes))
        except TimeoutError, BlockingIOError:
            if self._left_bytes == REQUEST_BYTES:
                return 0  # Browsers open connections in advance, which is not worth a warning.
            reason = f"the request did not arrive within {TRANSFER_SECONDS:g} s"
            raise LimitError(reason, HTTPStatus.REQUEST_TIMEOUT) from None
        finally:
            self._is_waiting = False
        if self._is_displaced and not count:
            reason = f"the request was the oldest unfinished one of {CONNECTION_COUNT} connections"
            raise LimitError(reason, HTTPStatus.REQUEST_TIMEOUT)
        self._left_bytes -= count
        return count

    def send(self, response: bytes) -> None:
        """Send the whole response."""
        self.transfer_started_at = monotonic()
        self._is_displaced = False
        self._is_sending = True
        self._socket.settimeout(TRANSFER_SECONDS)
        # The first part goes into an empty buffer, so only the rest can wait for the client.
        rest = memoryview(response)[self._socket.send(response) :]
        if not rest:
            return
        self._is_waiting = True
        try:
            self._socket.sendall(rest)  # The timeout applies to the whole call.
        except OSError as error:
            if self._is_displaced or isinstance(error, TimeoutError):
                raise LimitError("the client read the response too slowly") from None
            raise
        finally:
            self._is_waiting = False


class Connections:
    """The open connections of a port."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._open: dict[socket.socket, Connection] = {}
        self._is_stopping = False
        self._refused_count = 0
        self._next_log_at = monotonic()

    def __getitem__(self, accepted: socket.socket) -> Connection:
        return self._open[accepted]

    def admit(self, accepted: socket.socket) -> bool:
        """Wait for room, displacing the connection that has waited longest for its client. Return False at a stop."""
        with self._changed:
            while len(self._open) >= CONNECTION_COUNT:
                if self._is_stopping:
                    return False
                if slow := [each for each in self._open.values() if each.can_be_displaced]:
                    min(slow, key=lambda each: each.transfer_started_at).displace()
                self._changed.wait(_GRACE_SECONDS)
            self._open[accepted] = Connection(accepted)
            return True

    def release(self, accepted: socket.socket) -> None:
        """Forget a connection, before its socket is closed."""
        with self._changed:
            self._open.pop(accepted, None)
            self._changed.notify()

    def stop(self) -> None:
        """Make admit() give up instead of waiting."""
        with self._changed:
            self._is_stopping = True
            self._changed.notify()

    def note_refusal(self, host: str, error: LimitError) -> None:
        """Count a refused request, and log at most one line a minute."""
        with self._changed:
            self._refused_count += 1
            count = self._refused_count
            if monotonic() < self._next_log_at:
                return
            self._next_log_at = monotonic() + _LOG_SECONDS
        line = "the HTTP port closed a connection from %s, because %s (%d so far; logged at most once a minute)"
        _log.warning(line, host, error, count, extra={"event": "http_refused"})
