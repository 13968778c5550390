"""Run a transport with its own polling thread.

A client may also run on that thread, as its *guest*, which avoids waking a second thread for each payload. In each loop
iteration, the guest does all the work that is due, without blocking.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from redpaxos.support.threads import make_thread
from redpaxos.transport.base import Guest, ServerTransport
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.fake import FakeRedisTransport
from redpaxos.transport.redis.permissions import PublishChecks
from redpaxos.transport.redis.polled import ANSWER_SECONDS, PolledTransport
from redpaxos.transport.redis.urls import find_addresses

_POLL_SECONDS = 60.0
_CLOSE_SECONDS = 5.0


def open_servers(servers: object, wait_seconds: float) -> ServerTransport:
    """Open a transport with its own thread; see open_transport()."""
    addresses = find_addresses(servers)
    return FakeRedisTransport(addresses[0]) if addresses[0].is_fake else ThreadedTransport(addresses, wait_seconds)


class ThreadedTransport(PolledTransport):
    """A transport that any thread may use.

    The constructor waits for the first connection attempts, as subscribe() waits for replies. It does not raise if the
    servers are unreachable. It does raise programming errors, since a retry would fail in the same way.
    """

    server_check_seconds = 60.0
    """Longer than for event loops, because there are many clients, and the nodes notify them of a failover."""

    def __init__(self, addresses: Sequence[Address], wait_seconds: float = 0.0) -> None:
        super().__init__(addresses)
        self._guest: Guest | None = None  # Work that runs on this transport's thread, between two polls.
        self._wake_guest: Callable[[], None] = self.end_poll
        self._is_lent = False
        self._handover = threading.Barrier(2)  # Synchronizes this thread and a borrower at the start and end of lent().
        self._thread = make_thread(f"transport {addresses[0].name}", self._run)
        self._thread.start()
        try:
            self._await_answers(self._heartbeat_channel, self._wait, max(wait_seconds, ANSWER_SECONDS))
        except BaseException:
            # Stop the thread even after Ctrl-C, since the caller gets no object that it could close.
            self.close()
            raise

    def polled(self, *, wants_bulk: bool = False, checks: PublishChecks | None = None) -> PolledTransport:
        """Return another transport to the same servers, for one thread that polls it."""
        return PolledTransport(self._addresses, wants_bulk=wants_bulk, checks=checks)

    def host(self, guest: Guest) -> tuple[threading.Thread, Callable[[], None]] | None:
        """Run a guest on this transport's thread; see HostingTransport.host()."""
        if self._guest is not None:
            return None
        self._guest = guest
        return self._thread, lambda: self._wake_guest()  # noqa: PLW0108 - a loan replaces the function.

    def run_guest(self) -> float:
        """Run the guest once, if there is one. Return how long the next poll may wait."""
        return _POLL_SECONDS if self._guest is None else min(self._guest.run_pass(), _POLL_SECONDS)

    @contextmanager
    def lent(self, wake_guest: Callable[[], None]) -> Iterator[None]:
        """Pause the transport's thread within this block, so that the caller can poll and run the guest.

        See on_loop.py. The guest calls `wake_guest` to request a run. The transport must stay open until the block
        exits.
        """
        self._refuse_when_closed()
        self._is_lent = True
        self.end_poll()
        self._handover.wait()
        self._wake_guest = wake_guest
        try:
            yield
        finally:
            self._wake_guest = self.end_poll
            self._is_lent = False
            self._handover.wait()

    def close(self) -> None:
        """Stop all threads and close all connections; see Transport.close()."""
        super().close()
        if threading.current_thread() is not self._thread:
            self._thread.join(_CLOSE_SECONDS)

    _wait = PolledTransport._wait_aside  # noqa: SLF001 - no caller polls.

    def _run(self) -> None:
        """Run the transport's thread: poll and run the guest until close(), and then free the connections."""
        try:
            while not self._subscriptions.is_stopped:
                if self._is_lent:
                    self._handover.wait()
                    self._handover.wait()  # Returns when lent() exits.
                self.poll(self.run_guest())
        finally:
            if self._guest is not None:
                self._guest.end()
            self.free()
