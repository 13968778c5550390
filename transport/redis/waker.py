"""Interrupt a thread's wait for its sockets."""

import socket
from weakref import finalize


class Waker:
    """A descriptor that wakes a polling thread.

    Any thread can call ring() to make the descriptor readable, and clear() resets it. Both raise OSError rather than
    block.

    The descriptor is closed only when the last reference to this object is dropped, so a late ring() never writes to a
    file that has reused the descriptor.
    """

    def __init__(self) -> None:
        self._receiver, self._sender = socket.socketpair()
        for end in (self._receiver, self._sender):
            end.setblocking(False)
            # Do not close it at exit, when other threads may still call ring().
            finalize(self, end.close).atexit = False
        self.descriptor = self._receiver.fileno()

    def ring(self) -> None:
        """Make the descriptor readable."""
        self._sender.send(b".")

    def clear(self) -> None:
        """Read what ring() has sent."""
        self._receiver.recv(256)
