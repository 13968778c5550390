"""Run a transport with a thread of its own, which polls it.

A client may run on that thread too, as its *guest*, which saves waking a second thread for each payload. In each pass
the guest does all its work that is due, without blocking.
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
    """Open a transport with a thread of its own; see open_transport()."""
    addresses = find_addresses(servers)
    return FakeRedisTransport(addresses[0]) if addresses[0].is_fake else ThreadedTransport(addresses, wait_seconds)


class ThreadedTransport(PolledTransport):
    """A transport that any thread may use.

    The constructor waits for the first attempts to connect as subscribe() does for answers. It raises no error if the
    servers are unreachable, but any that is a mistake in a program, since the next attempt would fail with it too.
    """

    server_check_seconds = 60.0
    """Longer than for actors, because clients are many, and the nodes tell them of a fail-over."""

    def __init__(self, addresses: Sequence[Address], wait_seconds: float = 0.0) -> None:
        super().__init__(addresses)
        self._guest: Guest | None = None  # Work that runs on this transport's thread, between two polls.
        self._wake_guest: Callable[[], None] = self.end_poll
        self._is_lent = False
        self._handover = threading.Barrier(2)  # This thread and a borrower meet here when a loan begins, and ends.
        self._thread = make_thread(f"transport {addresses[0].name}", self._run)
        self._thread.start()
        try:
            self._await_answers(self._heartbeat_channel, self._wait, max(wait_seconds, ANSWER_SECONDS))
        except BaseException:
            # Even after Ctrl-C the thread has to end, since the caller gets no object that it could close.
            self.close()
            raise

    def polled(self, *, wants_bulk: bool = False, checks: PublishChecks | None = None) -> PolledTransport:
        """Return another transport to the same servers, for one thread that polls it."""
        return PolledTransport(self._addresses, wants_bulk=wants_bulk, checks=checks)

    def host(self, guest: Guest) -> tuple[threading.Thread, Callable[[], None]] | None:
        """Run a guest on this transport's thread; see the port."""
        if self._guest is not None:
            return None
        self._guest = guest
        return self._thread, lambda: self._wake_guest()  # noqa: PLW0108 - a loan replaces the function.

    def run_guest(self) -> float:
        """Run a pass of the guest, if there is one. Return how long the next poll may wait."""
        return _POLL_SECONDS if self._guest is None else min(self._guest.run_pass(), _POLL_SECONDS)

    @contextmanager
    def lent(self, wake_guest: Callable[[], None]) -> Iterator[None]:
        """Let the thread rest within this block, in which the caller polls, and runs the guest; see on_loop.py.

        The guest asks for a pass by `wake_guest`. The transport has to stay open until the block has ended.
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
        """End all threads and connections; see the port."""
        super().close()
        if threading.current_thread() is not self._thread:
            self._thread.join(_CLOSE_SECONDS)

    _wait = PolledTransport._wait_aside  # noqa: SLF001 - no caller polls.

    def _run(self) -> None:
        """Be the transport's thread: poll and run the guest's passes until close(), and then free the connections."""
        try:
            while not self._subscriptions.is_stopped:
                if self._is_lent:
                    self._handover.wait()
                    self._handover.wait()  # Returns when the loan has ended.
                self.poll(self.run_guest())
        finally:
            if self._guest is not None:
                self._guest.end()
            self.free()
