"""Write standard output and standard error on threads of their own, so that nothing else waits for their readers.

A log service may be away, and a terminal may be stopped. All the same a node has to vote, and `lock run` has to keep
its lock.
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

# With this many writes waiting, further ones are dropped.
_WAITING_COUNT = 10_000
_PAUSE_SECONDS = 0.05
# How long the end of the process waits for output that is not written yet.
_EXIT_SECONDS = 0.5


def write_in_background() -> None:
    """Write the output of this process in the background from now on.

    Streams without a file, as in tests, stay as they are.
    """
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        try:
            stream.flush()
            file = BackgroundFile(stream.fileno())
        except (OSError, ValueError):  # The stream has no file, or is closed.
            continue
        setattr(sys, name, io.TextIOWrapper(file, stream.encoding, "backslashreplace", write_through=True))
        atexit.register(file.finish)


class BackgroundFile(io.RawIOBase):
    """A file that never keeps its writers waiting. It drops and counts what comes while too much is waiting."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        # What waits to be written, most often a line each. None ends the thread.
        self._waiting: SimpleQueue[bytes | None] = SimpleQueue()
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

    def write(self, part: "ReadableBuffer", /) -> int:
        """Queue the bytes for the thread, or drop them if too much waits. Either way they count as written."""
        text = bytes(part)
        if self._waiting.qsize() >= _WAITING_COUNT:
            self._dropped_count += 1
            return len(text)
        if self._dropped_count:
            self._waiting.put(
                b"redpaxos: nobody read this output, and %d lines were dropped here\n" % self._dropped_count
            )
            self._dropped_count = 0
        self._waiting.put(text)
        return len(text)

    def finish(self) -> None:
        """Wait until everything is written, but not for long."""
        self._waiting.put(None)
        self._thread.join(_EXIT_SECONDS)

    def _write_waiting(self) -> None:
        """Write what waits, in order, until finish() is called. This runs on the thread of the file."""
        while (text := self._waiting.get()) is not None:
            while text:
                try:
                    written_count = os.write(self._descriptor, text)
                    text = text[written_count:]
                except BlockingIOError:
                    # Another process that shares the file has made it non-blocking.
                    time.sleep(_PAUSE_SECONDS)
                except OSError:
                    # The reader has ended or the disk is full, which does not concern the writers.
                    break
