"""Write standard output and standard error on background threads, so that a slow reader blocks nothing else.

A write can block if a log service is down or a terminal is suspended. Even then, a node must keep voting, and
`lock run` must keep its lock.
"""

import atexit
import io
import os
import sys
import threading
import time
from queue import SimpleQueue
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

# Once this many writes are queued, further ones are dropped.
_WAITING_COUNT = 10_000
# A writer that finds the queue full pauses once. Writes are then dropped until the queue is this short.
_CATCH_UP_SECONDS = 0.1
_ROOM_COUNT = 9_000
_PAUSE_SECONDS = 0.05
# How long the process waits for unwritten output.
_EXIT_SECONDS = 0.5


def write_in_background(streams: tuple[str, ...] = ("stdout", "stderr")) -> None:
    """Write the output of this process in the background from now on.

    Streams without a file descriptor, as in tests, are left unchanged.
    """
    for name in streams:
        stream = getattr(sys, name)
        try:
            stream.flush()
            file = BackgroundFile(stream.fileno())
        except OSError, ValueError:  # The stream has no file, or is closed.
            continue
        file.name = f"<{name}>"
        setattr(sys, name, io.TextIOWrapper(file, stream.encoding, "backslashreplace", write_through=True))
        atexit.register(file.finish)


class BackgroundFile(io.RawIOBase):
    """A file whose writes do not wait for its reader. While its queue is full, it drops and counts new writes."""

    name = ""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        # Queued writes, usually one line each. The thread sets an event when it gets there, and None stops it.
        self._waiting: SimpleQueue[bytes | threading.Event | None] = SimpleQueue()
        self._drained = threading.Event()
        self._drained.set()
        self._dropped_count = 0
        self._thread = threading.Thread(target=self._write_waiting, name="redpaxos-output", daemon=True)
        self._thread.start()

    def fileno(self) -> int:
        """Return the descriptor of the file."""
        return self._descriptor

    def isatty(self) -> bool:
        """Return whether the file is a terminal."""
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, part: ReadableBuffer, /) -> int:
        """Queue the bytes, or drop them if the queue is full. Either way they are reported as written."""
        text = bytes(part)
        if not self._thread.is_alive():  # This is a forked child, or the very end of the process.
            self._write_now(text)
            return len(text)
        if not self._has_room():
            self._dropped_count += 1
            return len(text)
        if self._dropped_count:
            self._waiting.put(
                b"redpaxos: nobody read this output, and %d lines were dropped here\n" % self._dropped_count
            )
            self._dropped_count = 0
        self._waiting.put(text)
        return len(text)

    def _has_room(self) -> bool:
        """Return whether to queue a write. A burst can outrun the thread even if the reader is fast."""
        if not self._dropped_count:
            if self._waiting.qsize() < _WAITING_COUNT:
                return True
            time.sleep(_CATCH_UP_SECONDS)
        return self._waiting.qsize() <= _ROOM_COUNT

    def drain(self) -> None:
        """Wait briefly until the earlier writes are done. A stalled reader delays only the first such call."""
        if self._drained.is_set():
            self._drained.clear()
            self._waiting.put(self._drained)
            self._drained.wait(_EXIT_SECONDS)

    def finish(self) -> None:
        """Wait briefly for the queued output to be written."""
        self._waiting.put(None)
        self._thread.join(_EXIT_SECONDS)

    def _write_waiting(self) -> None:
        """Write queued output in order until finish() is called. Runs on the background thread."""
        while (text := self._waiting.get()) is not None:
            if isinstance(text, bytes):
                self._write_now(text)
            else:
                text.set()

    def _write_now(self, text: bytes) -> None:
        while text:
            try:
                written_count = os.write(self._descriptor, text)
                text = text[written_count:]
            except BlockingIOError:
                # Another process that shares the file has made it non-blocking.
                time.sleep(_PAUSE_SECONDS)
            except OSError:
                # The reader has exited or the disk is full. Neither may affect the writers.
                break
