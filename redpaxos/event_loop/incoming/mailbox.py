"""Queue an event loop's incoming items, and let its thread wait for messages, timers and the transport together.

Any thread may add items. The event loop is woken once regardless of how many arrive, so a busy event loop handles more
items in each event loop iteration (*cycle*).

If the transport can be polled, wait() blocks on its socket and on a pipe that other threads write to. Messages then
need no thread switch between the socket and the roles, and timers need no thread. Any other transport delivers on its
own thread.

A busy event loop does not read its socket. Before each cycle it therefore reads everything that has arrived, so that
messages are queued here instead of in the server's buffer.
"""

import socket
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from msgspec import Struct

from redpaxos.protocol.messages.local import LocalMessage
from redpaxos.transport.base import OPEN_FILES_ADVICE, Deliver, TransportError

# The results of wait().
_RUN_CYCLE = True
_STOP = False
# The longest single wait, if no timer is due earlier.
_LONGEST_SECONDS = 60.0
# The size charged for a queued payload, in addition to its own bytes and its channel name.
_ITEM_BYTES = 200
_TAKEN_BYTES = 512 * 1024
"""The approximate size of one cycle's input. On a slow disk, writing more would delay replies by seconds."""


class TimerExpiry(Struct, frozen=True, gc=False):
    """The expiry of a group's timer. The expiry is ignored if the timer has since been restarted or cancelled."""

    group: str
    timer: str
    generation: int


class LocalDelivery(Struct, frozen=True, gc=False):
    """A message from the node itself to the roles of a group."""

    group: str
    message: LocalMessage


class Inspection(Struct, frozen=True):
    """A request from the node itself for the event loop's report. The request does not go through Redis."""

    answer: Callable[[dict[str, Any]], None]


class Failure(Struct, frozen=True):
    """An error raised on a fast path or on the thread of a replicated class.

    The event loop's own thread re-raises it, so that the event loop fails instead of the caller.
    """

    error: Exception


Item = tuple[str, bytes] | TimerExpiry | LocalDelivery | Inspection | Failure
"""A channel and the payload received on it, or an internal item of the event loop."""


class Polled(Protocol):
    """A transport that its owner polls on the owner's thread."""

    def wake_on(self, descriptor: int) -> None:
        """Make poll() return as soon as this file descriptor is readable."""
        ...

    def offer_single_payloads(self, deliver: Deliver, offer: Deliver) -> None:
        """Call `offer` instead of `deliver` when a read yields a single payload. This affects later subscriptions."""
        ...

    def poll(self, longest_seconds: float) -> None:
        """Wait until data arrives, the wake-up descriptor is readable or the timeout expires. Deliver what arrived."""
        ...


class Mailbox:
    """A size-bounded queue between transport threads and one event loop. Excess payloads are dropped, as on a network.

    Internal items, such as timer expiries, are never dropped, because nothing would resend them.
    """

    def __init__(self, transport: Polled | None = None, limit_bytes: int = 128 * 1024 * 1024) -> None:
        self._transport = transport
        self._limit_bytes = limit_bytes
        self._items: deque[Item] = deque()
        self._waiting_bytes = 0
        self.dropped_count = 0
        self._lock = threading.Lock()
        # Whether a cycle is due. Only the first item after a take() wakes the event loop.
        self.is_due = False
        self._wake: Callable[[], None] = partial(self._queue_command, _RUN_CYCLE)
        # The next results of wait(): run a cycle, or stop.
        self._commands: deque[bool] = deque()
        # The event loop's thread; None before begin().
        self._owner: int | None = None
        # Set by a command from another thread, and cleared when the event loop wakes.
        self._interrupted = threading.Event()
        # Wakes a polled transport; None if there is none. The pipe holds one byte
        # while _interrupted is set, so it never fills.
        self._pipe: _Pipe | None = None
        self._wait: Callable[[float], object] = self._interrupted.wait
        # Held by the thread that runs the event loop's code. That is the event loop's own thread, except during wait().
        self.running = threading.Lock()
        self.running.acquire()
        # The channels that have their own queue, each with the function that enqueues a payload.
        self.side_queues: dict[str, Callable[[bytes], None]] = {}

    def attach(self, wake: Callable[[], None]) -> None:
        """Register `wake` to be called whenever a cycle is due. If one is already due, call `wake` now.

        The simulator has no threads, and uses this method instead of wait().
        """
        with self._lock:
            self._wake = wake
            is_due = self.is_due
        if is_due:
            wake()

    def deliver(self, channel: str, payload: bytes) -> None:
        """Add a payload, or drop it if it does not fit, and wake the event loop. The transport calls this."""
        if channel in self.side_queues:
            self.side_queues[channel](payload)
            return
        # The channel's name counts too: its publisher chooses it, and may make it megabytes long.
        size_bytes = len(channel) + len(payload) + _ITEM_BYTES
        with self._lock:
            if self._waiting_bytes + size_bytes > self._limit_bytes:
                self.dropped_count += 1
                return
            self._waiting_bytes += size_bytes
            self._items.append((channel, payload))
            if self.is_due:
                return
            self.is_due = True
        self._wake()

    def fail(self, error: Exception) -> None:
        """Make the event loop raise this error before it handles anything else."""
        with self._lock:
            self._items.appendleft(Failure(error))
        self.wake()

    def put_local(self, item: TimerExpiry | LocalDelivery | Inspection | Failure) -> None:
        """Append an internal item, which is never dropped.

        The item goes to the end of the queue, because an earlier item might cancel it.
        """
        with self._lock:
            self._items.append(item)
        self.wake()

    def wake(self) -> None:
        """Make the event loop run an iteration, even if the queue is empty.

        The event loop also has work outside the queue, such as waiting proposals, or a timer that an inline cycle
        started.
        """
        with self._lock:
            if self.is_due:
                return
            self.is_due = True
        self._wake()

    def take(self, limit_count: int) -> list[Item]:
        """Return the oldest items, up to the limits. If any are left, wake the event loop again."""
        with self._lock:
            # In the common case, everything fits into one cycle.
            if len(self._items) <= limit_count and self._waiting_bytes <= _TAKEN_BYTES:
                taken = list(self._items)
                self._items.clear()
                self._waiting_bytes = 0
                self.is_due = False
                return taken
            portion: list[Item] = []
            # The batch is full when at most this many bytes are left in the queue.
            left_bytes = self._waiting_bytes - _TAKEN_BYTES
            for _ in range(min(limit_count, len(self._items))):
                if self._waiting_bytes <= left_bytes:
                    break
                item = self._items.popleft()
                portion.append(item)
                if isinstance(item, tuple):
                    channel, payload = item
                    self._waiting_bytes -= len(channel) + len(payload) + _ITEM_BYTES
            is_more = bool(self._items)
            self.is_due = is_more
        if is_more:
            self._wake()
        return portion

    # ---- the event loop's thread
    # ------------------------------------------------------------------------------------------

    def begin(self, run_timers: Callable[[float], float], offer: Deliver, subscribed: Deliver | None = None) -> None:
        """Start waiting for the timers and the transport. Call this once, on the event loop's thread, before wait().

        `run_timers` fires the due timers, and returns the seconds until the next one, capped by its argument.
        `offer` receives a payload if it was the only one in a read from the transport. It replaces the callback
        `subscribed`, which is deliver() by default.
        """
        self._owner = threading.get_ident()
        self._run_timers = run_timers
        if self._transport is not None:
            with self._lock:
                self._pipe = _open_pipe()
                # A command queued before the pipe existed wrote no byte, so wait() must not try to read one.
                self._interrupted.clear()
            self._transport.wake_on(self._pipe.receiver.fileno())
            self._transport.offer_single_payloads(subscribed or self.deliver, offer)
            self._wait = self._transport.poll

    def stop(self) -> None:
        """Make wait() return False, after any cycle that is already due. Any thread may call this."""
        self._queue_command(_STOP)

    def _queue_command(self, command: bool) -> None:
        """Queue a value for wait() to return, and interrupt the wait."""
        self._commands.append(command)
        if threading.get_ident() == self._owner:
            return  # The event loop's own thread is awake, and checks for commands before it waits again.
        with self._lock:
            if not self._interrupted.is_set():
                self._interrupted.set()
                if self._pipe is not None:
                    self._pipe.sender.send(b"!")

    def wait(self) -> bool:
        """Block until a cycle is due and return True, or return False if the event loop must stop.

        All pending input is queued before this method returns, so that one cycle handles it.
        """
        while True:
            seconds = self._run_timers(_LONGEST_SECONDS)
            # Fast paths may run while this thread waits.
            self.running.release()
            try:
                # The transport delivers during this call, so call it even if a command is pending, but without
                # blocking.
                self._wait(0.0 if self._commands else seconds)
            finally:
                self.running.acquire()
            if self._interrupted.is_set():
                with self._lock:
                    self._interrupted.clear()
                    if self._pipe is not None:
                        self._pipe.receiver.recv(1)
            if self._commands:
                return self._commands.popleft()

    def close(self) -> None:
        """Close the pipe. After that, no thread wakes the event loop."""
        with self._lock:
            pipe = self._pipe
            self._pipe = None
        if pipe is not None:
            pipe.close()


class _Pipe:
    """A pair of sockets that wakes the event loop. Windows cannot wait for an operating system's pipe."""

    def __init__(self) -> None:
        self.receiver, self.sender = socket.socketpair()

    def close(self) -> None:
        self.receiver.close()
        self.sender.close()


def _open_pipe() -> _Pipe:
    try:
        return _Pipe()
    except OSError as error:
        raise TransportError(f"cannot wait for messages ({error.strerror}): {OPEN_FILES_ADVICE}") from error
