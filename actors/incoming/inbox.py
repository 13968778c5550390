"""The inbox of an actor, whose thread waits for messages, timers and the transport together.

Pykka calls put(), get() and empty(). If the transport can be polled, get() waits on its socket, and on a pipe to which other threads
write. So no message changes threads between the socket and the roles, and timers need no thread. Any other transport has its own thread,
which puts messages here and wakes the actor.

A busy actor reads nothing. So before each cycle it reads what has arrived, and messages wait in its mailbox instead of the server's buffer.
"""

import os
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from redpaxos.actors.timers import HeapTimers
from redpaxos.transport.base import OPEN_FILES_ADVICE, TransportError

_LONGEST_SECONDS = 60.0


class Polled(Protocol):
    """A transport whose owner waits for it on its own thread."""

    def wake_on(self, descriptor: int) -> None:
        """Let poll() return as soon as this file descriptor is readable."""
        ...

    def poll(self, longest_seconds: float) -> None:
        """Wait until something arrives, the waker is readable or the time is over. Deliver what has arrived."""
        ...


class Inbox:
    """The inbox of one actor. Any thread may call put() and close(), and only the actor's own thread the rest."""

    def __init__(self) -> None:
        self._messages: deque[Any] = deque()
        self._timers = HeapTimers()
        # The actor's thread; None before attach().
        self._owner: int | None = None
        # Set from a message of another thread until the actor is awake.
        self._woken = threading.Event()
        # A pipe that wakes a polled transport. It holds a byte while _woken is set, so it never fills. Negative if there is none.
        self._reading = self._writing = -1
        self._lock = threading.Lock()
        self._wait: Callable[[float], object] = self._woken.wait

    def attach(self, timers: HeapTimers, transport: Polled | None) -> None:
        """Wait for these timers and this transport from now on. Call it once, on the actor's thread, before the first get()."""
        self._owner = threading.get_ident()
        self._timers = timers
        if transport is not None:
            with self._lock:
                self._reading, self._writing = _open_pipe()
                self._woken.clear()
            transport.wake_on(self._reading)
            self._wait = transport.poll

    def detach(self) -> None:
        """Poll the transport no more. Pykka empties the inbox after the actor has ended, when the node may have released the transport."""
        self._wait = self._woken.wait

    def put(self, message: Any) -> None:
        """Add a message, and wake the actor."""
        self._messages.append(message)
        if threading.get_ident() == self._owner:
            return
        with self._lock:
            if not self._woken.is_set():
                self._woken.set()
                if self._writing >= 0:
                    os.write(self._writing, b"!")

    def empty(self) -> bool:
        """Return whether no message is waiting."""
        return not self._messages

    def get(self) -> Any:
        """Return the next message. Before that, deliver everything that has arrived, so that one cycle covers it."""
        if self._owner is None:
            self.attach(self._timers, None)
        while True:
            seconds = self._timers.run_due(_LONGEST_SECONDS)
            self._wait(0.0 if self._messages else seconds)
            if self._woken.is_set():
                with self._lock:
                    self._woken.clear()
                    if self._reading >= 0:
                        os.read(self._reading, 1)
            if self._messages:
                return self._messages.popleft()

    def close(self) -> None:
        """Close the pipe. After that, no thread wakes the actor."""
        with self._lock:
            reading, self._reading = self._reading, -1
            writing, self._writing = self._writing, -1
        for descriptor in (reading, writing):
            if descriptor >= 0:
                os.close(descriptor)


def _open_pipe() -> tuple[int, int]:
    try:
        return os.pipe()
    except OSError as error:
        raise TransportError(f"cannot wait for messages ({error.strerror}): {OPEN_FILES_ADVICE}") from error
