"""Read a pipe in such a way that something else can end the wait for its next bytes."""

import io
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty, Queue
from typing import Any, BinaryIO

from redpaxos.support.threads import start_thread

_CHUNK_BYTES = 64 * 1024
_CHECK_SECONDS = 0.1


def interruptible(stream: BinaryIO, check: Callable[[], object]) -> BinaryIO:
    """Return a stream with the same bytes, whose reads call `check` while they wait. An error of `check` ends a read.

    Nothing may have been read from `stream`.
    """
    try:
        descriptor = os.dup(stream.fileno())
    except OSError:
        return stream  # A stream in memory never waits.
    return io.BufferedReader(_Pipe(descriptor, check))


class _Pipe(io.RawIOBase):
    """The bytes that a thread reads from a file descriptor. A thread is needed, because Windows cannot poll a pipe."""

    def __init__(self, descriptor: int, check: Callable[[], object]) -> None:
        self._check = check
        self._chunks: Queue[bytes | OSError] = Queue(1)
        self._unread = b""
        self._has_ended = False
        start_thread("redpaxos-input", partial(_copy, descriptor, self._chunks))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._unread and not self._has_ended:
            self._check()
            with suppress(Empty):
                chunk = self._chunks.get(timeout=_CHECK_SECONDS)
                if isinstance(chunk, OSError):
                    raise chunk
                self._unread = chunk
                self._has_ended = not chunk
        size = min(len(buffer), len(self._unread))
        buffer[:size] = self._unread[:size]
        self._unread = self._unread[size:]
        return size


def _copy(descriptor: int, chunks: Queue[bytes | OSError]) -> None:
    """Queue what the descriptor yields, and close it. A buffered read would hold a lock that Python needs at exit."""
    try:
        while chunk := os.read(descriptor, _CHUNK_BYTES):
            chunks.put(chunk)
        chunks.put(b"")
    except OSError as error:
        chunks.put(error)
    finally:
        os.close(descriptor)
