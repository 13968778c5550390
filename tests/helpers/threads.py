"""Find the threads that a test has caused, also beside a node that was already running in its process.

Such a node's monitor opens a client every few seconds, so a comparison of all threads would fail at random.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch


class ThreadWatch:
    """The threads that have started since the watch began, except those of a monitor that was already running."""

    def __init__(self) -> None:
        self.started: list[threading.Thread] = []
        self._ignored: set[threading.Thread] = set()

    def running(self, name: str = "") -> list[threading.Thread]:
        """Return the threads that have not ended, and whose names contain this text."""
        return [thread for thread in threading.enumerate() if thread in self.started and name in thread.name]

    def note(self, thread: threading.Thread, parent: threading.Thread) -> None:
        is_earlier_monitor = parent.name == "redpaxos-monitor" and parent not in self.started
        if is_earlier_monitor or parent in self._ignored:
            self._ignored.add(thread)
        else:
            self.started.append(thread)


@contextmanager
def watching_threads() -> Iterator[ThreadWatch]:
    """Record the threads that start during the block. The watch can still be asked afterwards."""
    watch, start = ThreadWatch(), threading.Thread.start

    def note_and_start(thread: threading.Thread) -> None:
        watch.note(thread, threading.current_thread())
        start(thread)

    with patch.object(threading.Thread, "start", note_and_start):
        yield watch
