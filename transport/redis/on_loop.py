"""Poll a transport from an asyncio event loop instead of from the transport's own thread.

A client that normally shares the transport's thread, the *guest*, then runs on the loop too. A call and its response
therefore wake no other thread. Code on that loop must not block waiting for the client, or call it from a signal
handler.
"""

import asyncio
import math
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress

from redpaxos.transport.base import Transport
from redpaxos.transport.redis.threaded import ThreadedTransport
from redpaxos.transport.redis.waiting import WRITABLE


@contextmanager
def polled_by_loop(transport: Transport) -> Iterator[None]:
    """Let the running loop poll the transport within this block. Non-Redis transports are unaffected."""
    if not isinstance(transport, ThreadedTransport):
        yield
        return
    with closing(_LoopPoller(transport)) as poller, transport.lent(poller.wake_guest):
        poller.poll()
        yield


class _LoopPoller:
    """Does the work of the transport's thread on an event loop: it polls, and runs the guest."""

    def __init__(self, transport: ThreadedTransport) -> None:
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._thread_id = threading.get_ident()
        self._files: Mapping[int, int] = {}  # The descriptors that the loop watches.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_at = math.inf
        self._is_in_pass = False

    def poll(self) -> None:
        """Deliver what has arrived, and run the guest."""
        self._transport.poll(0.0)
        # Do this immediately: the poll may have closed a socket, and the loop's next connection would reuse its number.
        self._watch(self._transport.files)
        self._run_pass()

    def wake_guest(self) -> None:
        """Run the guest now if possible, and otherwise soon. Any thread may call this."""
        if threading.get_ident() == self._thread_id and not self._is_in_pass:
            self._run_pass()
        else:
            self._transport.end_poll()

    def close(self) -> None:
        """Remove the transport's descriptors and timer from the loop."""
        self._watch({})
        if self._timer is not None:
            self._timer.cancel()

    def _run_pass(self) -> None:
        self._is_in_pass = True
        try:
            wait_seconds = self._transport.run_guest()
        finally:
            self._is_in_pass = False
        now = time.monotonic()
        due = min(now + wait_seconds, self._transport.poll_due_at)
        # A timer that fires early costs only one poll, which is cheaper than replacing it in every iteration.
        if due < self._timer_due_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_later(due - now, self._poll_in_time)
            self._timer_due_at = due

    def _poll_in_time(self) -> None:
        self._timer_due_at = math.inf
        self.poll()

    def _watch(self, files: Mapping[int, int]) -> None:
        """Make the loop watch these descriptors instead of the previous ones."""
        if files is self._files:
            return
        for descriptor in self._files:
            # asyncio raises for a closed file that also has a writer, but still unregisters both.
            with suppress(OSError):
                self._loop.remove_reader(descriptor)
            self._loop.remove_writer(descriptor)
        self._files = files
        for descriptor, events in files.items():
            self._loop.add_reader(descriptor, self.poll)
            if events & WRITABLE:
                self._loop.add_writer(descriptor, self.poll)
