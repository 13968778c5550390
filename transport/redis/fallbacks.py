"""Replace hiredis, poll() and eventfd() where they are missing.

hiredis is optional, eventlet removes poll(), Windows lacks it, and only Linux has eventfd().
"""

import os
import select
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from weakref import finalize

READABLE: int = getattr(select, "POLLIN", 1)
WRITABLE: int = getattr(select, "POLLOUT", 4)


def make_poller() -> Any:
    """Return select.poll(), or its replacement."""
    return select.poll() if hasattr(select, "poll") else SelectPoller()


def make_parser() -> Any:
    """Return a hiredis.Reader, or its replacement."""
    try:
        import hiredis
    except ModuleNotFoundError:
        return PlainParser()
    return hiredis.Reader(protocolError=ValueError)


class Waker:
    """A descriptor that wakes a polling thread.

    Any thread can call ring() to make the descriptor readable, and clear() resets it. Both raise OSError rather than
    block.

    The descriptor is closed only when the last reference to this object is dropped, so a late ring() never writes to a
    file that has reused the descriptor.
    """

    ring: Callable[[], object]
    clear: Callable[[], object]

    def __init__(self) -> None:
        if hasattr(os, "eventfd"):
            self.descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            self.ring = partial(os.eventfd_write, self.descriptor, 1)
            self.clear = partial(os.eventfd_read, self.descriptor)
            # Do not close it at exit, when other threads may still call ring().
            finalize(self, os.close, self.descriptor).atexit = False
            return
        reading, writing = socket.socketpair()
        for end in (reading, writing):
            end.setblocking(False)
            finalize(self, end.close).atexit = False
        self.descriptor = reading.fileno()
        self.ring = partial(writing.send, b".")
        self.clear = partial(reading.recv, 256)


class SelectPoller:
    """Emulates select.poll() with select()."""

    def __init__(self) -> None:
        self._reading: list[int] = []
        self._writing: list[int] = []

    def register(self, descriptor: int, events: int) -> None:
        """Wait for a file to be readable and, if the events say so, writable."""
        self._reading.append(descriptor)
        if events & WRITABLE:
            self._writing.append(descriptor)

    def poll(self, milliseconds: float) -> list[tuple[int, int]]:
        """Return the files that are ready, each with its event."""
        if not self._reading:  # On Windows, select() rejects three empty lists.
            time.sleep(milliseconds / 1000)
            return []
        readable, writable, _ = select.select(self._reading, self._writing, [], milliseconds / 1000)
        return [(each, READABLE) for each in readable] + [(each, WRITABLE) for each in writable]


class PlainParser:
    """A replacement for hiredis.Reader that parses the RESP2 replies that a subscriber receives."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, chunk: bytes | bytearray, start: int, size: int) -> None:
        """Add received bytes."""
        self._buffer += chunk[start : start + size]

    def has_data(self) -> bool:
        """Return whether any received bytes have yet to be parsed."""
        return bool(self._buffer)

    def gets(self) -> Any:
        """Return the next reply, or False if it is incomplete.

        An error reply is returned as a str. Raises ValueError for input that is not RESP.
        """
        try:
            reply, end = self._parse(0)
        except EOFError:
            return False
        del self._buffer[:end]
        return reply

    def _parse(self, start: int) -> tuple[Any, int]:
        """Return the reply that starts here, and where it ends. Raises EOFError if it is incomplete.

        The first byte is the type: `$` bytes, `*` a list, `:` a number, `+` a status, `-` an error. The 2 below is the
        length of CRLF.
        """
        buffer = self._buffer
        line_end = buffer.find(b"\r\n", start)
        if line_end < 0:
            raise EOFError
        kind = bytes(buffer[start : start + 1])
        line = buffer[start + 1 : line_end]
        end = line_end + 2
        size = int(line) if kind == b"$" else -1  # The size of a bulk string.
        if size >= 0:
            if len(buffer) < end + size + 2:
                raise EOFError
            return bytes(buffer[end : end + size]), end + size + 2
        if kind == b"*":
            items = []
            for _ in range(int(line)):
                item, end = self._parse(end)
                items.append(item)
            return items, end
        if kind == b":":
            return int(line), end
        if kind in (b"-", b"+"):
            return line.decode(errors="replace"), end
        raise ValueError(f"a reply begins with {kind!r}")
