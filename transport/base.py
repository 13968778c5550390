"""Define the transport interface, with its errors and counters.

TransportError                possibly published, unless it is one of these:
 +- TransportClosedError      not published: the transport is closed
 +- TransportDownError        not published: there is no connection
 +- PayloadTooLargeError      not published: the payload is over the transport's limit
 +- TransportUrlError         no transport was opened: the server's URL is invalid
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from threading import Thread
from typing import Any, Protocol, runtime_checkable

MAX_PAYLOAD_BYTES = 16 * 1024 * 1024
OPEN_FILES_ADVICE = "this process has too many open files, so raise its limit, ulimit -n"

Deliver = Callable[[str, bytes], None]
"""Called as deliver(channel, payload), from any thread; it must only enqueue, and never block or raise."""
DeliverMany = Callable[[list[bytes]], None]
"""Replaces many deliver calls for one channel. The list is in order of arrival, and never empty."""


class TransportError(Exception):
    """The base class of transport errors. Unless a subclass says otherwise, the payload may have been published."""


class TransportClosedError(TransportError):
    """The transport is closed, and the payload was not published."""


class TransportDownError(TransportError):
    """There is no connection, and the payload was not published."""


class PayloadTooLargeError(TransportError):
    """The payload is over the transport's limit, and was not published."""


class TransportUrlError(TransportError):
    """The server's URL is invalid. The message includes the URL, the cause and a valid example."""


class Transport(Protocol):
    """Multicast payloads by channel name, with best-effort delivery.

    - Payloads may be lost, duplicated, delayed or reordered; they are never altered or invented.
    - A publisher that subscribes to its own channel receives its own payloads.
    - A subscriber gets one deliver call at a time. A payload that matches both a name and a prefix is delivered once
      for each.
    - The transport reconnects automatically, with bounded backoff, and keeps its subscriptions.
    """

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        """Deliver every payload of a channel.

        A name that ends in `*` matches all channels with the preceding prefix.

        Returns once the subscription is active. If the server does not respond, it returns earlier, and the
        subscription becomes active later. Raises TransportError if every reachable server rejects it (an ACL), and
        TransportClosedError after close(). On a server without PSUBSCRIBE, only the prefixes that folding.py supports
        are accepted. A channel with such a prefix then reaches only subscribers of the prefix, not subscribers of its
        full name.
        """
        ...

    def publish(self, channel: str, payload: bytes) -> None:
        """Publish a payload without waiting for any receiver or server.

        Raises TransportDownError, TransportClosedError or PayloadTooLargeError if the payload was not published. Raises
        a plain TransportError if the payload might have been published.
        """
        ...

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        """Publish several payloads in order, each on its own channel, at about the cost of a single publish.

        The batch is not atomic, so some payloads might arrive while others are lost.

        A payload that is too large does not stop the others. Raises the errors of publish() if they apply to any
        payload.
        """
        ...

    def close(self) -> None:
        """Stop delivering, and close all threads and connections; idempotent. No deliver call starts afterwards."""
        ...


@dataclass(frozen=True, slots=True)
class ServerStats:
    """The state of one server of a transport."""

    address: str  # Without credentials.
    problem: str  # Why there is no connection; empty if there is one.
    sent: int  # Payloads published there in the last second or so.
    # The minimum heartbeat round trip: recently, and over the connection's lifetime. None with too few samples.
    round_trip_seconds: float | None = None
    best_round_trip_seconds: float | None = None
    connect_problem: str = ""  # Why new connections keep failing while the open one works; empty if they do not.


@dataclass(frozen=True, slots=True)
class TransportStats:
    """A snapshot of the servers and counters. The counters only increase."""

    servers: tuple[ServerStats, ...]
    reconnects: int  # Connections to a server, not counting the first.
    gaps: int  # Subscriptions that were re-established: payloads may have been lost on their channels.
    oversize: int  # Payloads dropped because they were over the limit.
    loss: str = ""  # Why a connection was last lost, and the remedy if one is known.
    cuts: int = 0  # How often a server closed only the subscribing connection, as Redis does to a slow subscriber.
    denied: tuple[str, ...] = ()  # The channels that were recently denied. For Redis, each is named with its server.
    may_publish: bool = True  # False if every connected server denies the probe (redis/permissions.py).

    @property
    def connected(self) -> bool:
        """Whether there is a connection to any server."""
        return any(not server.problem for server in self.servers)

    @property
    def problem(self) -> str:
        """The servers without a connection, each with the reason."""
        return ", and ".join(
            f"no connection to {server.address}: {server.problem}" for server in self.servers if server.problem
        )


class ServerTransport(Transport, Protocol):
    """A transport that uses servers, which may be unreachable."""

    def stats(self) -> TransportStats:
        """Return a snapshot of the servers and counters."""
        ...


def stats_of(transport: Transport) -> TransportStats | None:
    """Return the stats of a transport that a URL or a Redis client has opened, or None for any other."""
    stats = _built_in_method(transport, "stats")
    return stats() if stats else None


def limit_of(transport: Transport) -> int:
    """Return the `max_payload_bytes` that a custom transport currently declares, or 0."""
    declared_limit = _built_in_method(transport, "declared_limit")
    return declared_limit() if declared_limit else 0


def _built_in_method(transport: Transport, name: str) -> Any:
    """Return a method that this package has defined, or None. In a user's class, the name may mean anything."""
    method = getattr(transport, name, None)
    return method if str(getattr(method, "__module__", "")).startswith("redpaxos.transport.") else None


class Guest(Protocol):
    """Work that runs on a transport's thread, which avoids waking another thread for each payload.

    A client is such a guest. In each loop iteration it does all the work that is due.
    """

    def run_pass(self) -> float:
        """Do the work that is due, without blocking. Return the seconds until the next call is due."""
        ...

    def end(self) -> None:
        """Notify the guest that the transport is closed, and that it will not be run again."""
        ...


@runtime_checkable
class HostingTransport(Protocol):
    """A transport that delivers on its own thread, and can share that thread."""

    def host(self, guest: Guest) -> tuple[Thread, Callable[[], None]] | None:
        """Run the guest on the transport's thread after each delivery.

        Returns the thread and a function that wakes the guest, or None if the transport already has a guest.
        """
        ...
