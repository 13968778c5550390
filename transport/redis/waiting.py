"""Wait for sockets, and interrupt that wait.

This calls poll() directly, because `selectors` adds 3 % to the instructions of each write on a node. Windows and
eventlet have no poll().
"""

import select
import socket
import time
from functools import partial
from typing import Any
from weakref import finalize

READABLE: int = getattr(select, "POLLIN", 1)
WRITABLE: int = getattr(select, "POLLOUT", 4)


def make_poller() -> Any:
    """Return select.poll(), or its replacement."""
    return select.poll() if hasattr(select, "poll") else SelectPoller()


class Waker:
    """A descriptor that wakes a polling thread.

    Any thread can call ring() to make the descriptor readable, and clear() resets it. Both raise OSError rather than
    block.

    The descriptor is closed only when the last reference to this object is dropped, so a late ring() never writes to a
    file that has reused the descriptor.
    """

    def __init__(self) -> None:
        receiver, sender = socket.socketpair()
        for end in (receiver, sender):
            end.setblocking(False)
            # Do not close it at exit, when other threads may still call ring().
            finalize(self, end.close).atexit = False
        self.descriptor = receiver.fileno()
        self.ring = partial(sender.send, b".")
        self.clear = partial(receiver.recv, 256)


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
