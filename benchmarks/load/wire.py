"""Redis pub/sub over raw sockets, as fast as Python allows: no threads, no locks, and one send per batch.

It is used to measure the latency floor, and by load generators that must keep up with the nodes. It supports only
loopback or Unix sockets, without a password.
"""

import socket
from collections.abc import Iterable
from typing import Any
from urllib.parse import urlsplit

import hiredis

_CHUNK_BYTES = 256 * 1024
_READ_SECONDS = 60.0
_PUBLISH = b"*3\r\n$7\r\nPUBLISH\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n"


class Wire:
    """One publishing connection with replies turned off, and one subscribing connection."""

    def __init__(self, url: str, *patterns: str) -> None:
        self._writing = connect(url)
        self._reading = connect(url)
        self._parser = hiredis.Reader()
        self._chunk: Any = bytearray(_CHUNK_BYTES)
        self._writing.sendall(b"CLIENT REPLY OFF\r\n")
        for pattern in patterns:
            self._reading.sendall(command(b"PSUBSCRIBE", pattern.encode()))
            self.receive(5.0)

    def send(self, frames: Iterable[tuple[str, bytes]]) -> None:
        """Publish all frames with a single send."""
        named = ((channel.encode(), payload) for channel, payload in frames)
        data = b"".join([_PUBLISH % (len(channel), channel, len(payload), payload) for channel, payload in named])
        if data:
            self._writing.sendall(data)

    def receive(self, timeout_seconds: float | None) -> list[tuple[str, bytes]]:
        """Return the next payloads with their channels, or an empty list on timeout."""
        self._reading.settimeout(timeout_seconds)
        try:
            size = self._reading.recv_into(self._chunk)
        except TimeoutError:
            return []
        if size == 0:
            raise ConnectionError("the server closed the connection")
        self._parser.feed(self._chunk, 0, size)
        frames = []
        while (reply := self._parser.gets()) is not False:
            if reply[0] == b"pmessage":
                frames.append((reply[2].decode(), reply[3]))
        return frames

    def close(self) -> None:
        """Close both connections."""
        self._writing.close()
        self._reading.close()


def command(*words: bytes) -> bytes:
    """Encode a command in the Redis protocol."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def connect(url: str) -> socket.socket:
    """Connect to redis://HOST:PORT or unix://PATH."""
    parts = urlsplit(url)
    if parts.scheme == "unix":
        connected = socket.socket(socket.AF_UNIX)
        connected.connect(parts.path)
        return connected
    connected = socket.create_connection((parts.hostname or "", parts.port or 0))
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected


def open_connection(url: str) -> socket.socket:
    """Return a connection with a read timeout."""
    connection = connect(url)
    connection.settimeout(_READ_SECONDS)
    return connection


def receive(connection: socket.socket) -> bytes:
    """Return the bytes that arrive next."""
    data = connection.recv(_CHUNK_BYTES)
    if not data:
        raise ConnectionError("the server closed the connection")
    return data
