"""Run a transport with a thread of its own, which polls it.

A client may run on that thread too, as its *guest*, which saves waking a second thread for each payload. In one *pass*
the guest does all its work that is due, without blocking.
"""

import threading
from collections.abc import Callable, Sequence

from redpaxos.transport.base import Guest, ServerTransport
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.fake import FakeRedisTransport
from redpaxos.transport.redis.polled import ANSWER_SECONDS, PolledTransport
from redpaxos.transport.redis.urls import find_addresses
from redpaxos.transport.threads import make_thread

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
        self._thread = make_thread(f"transport {addresses[0].name}", self._run)
        self._thread.start()
        try:
            self._await_answers(self._heartbeat_channel, self._wait, max(wait_seconds, ANSWER_SECONDS))
        except BaseException:
            self.close()
            raise

    def polled(self) -> PolledTransport:
        """Return another transport to the same servers, for one thread that polls it."""
        return PolledTransport(self._addresses)

    def host(self, guest: Guest) -> tuple[threading.Thread, Callable[[], None]] | None:
        """Run a guest on this transport's thread; see the port."""
        if self._guest is not None:
            return None
        self._guest = guest
        return self._thread, self._end_poll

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
                wait_seconds = _POLL_SECONDS
                if self._guest is not None:
                    next_pass_seconds = self._guest.run_pass()
                    wait_seconds = min(next_pass_seconds, _POLL_SECONDS)
                self.poll(wait_seconds)
        finally:
            if self._guest is not None:
                self._guest.end()
            self.free()
