"""Define the port of every transport, with its errors and counters.

TransportError                perhaps published, unless it is one of these:
 +- TransportClosedError      not published: the transport is closed
 +- TransportDownError        not published: there is no connection
 +- PayloadTooLargeError      not published: the payload is over the transport's limit
 +- TransportUrlError         no transport was opened: the server's URL is invalid
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from threading import Thread
from typing import Protocol, runtime_checkable

MAX_PAYLOAD_BYTES = 16 * 1024 * 1024
OPEN_FILES_ADVICE = "this process has too many open files, so raise its limit, ulimit -n"

Deliver = Callable[[str, bytes], None]
"""Called as deliver(channel, payload), from any thread; it only enqueues and never blocks or raises."""
DeliverMany = Callable[[list[bytes]], None]
"""Takes the place of many deliver calls for one channel. The list is in order of arrival, and never empty."""


class TransportError(Exception):
    """Base of every error of a transport. Unless a subclass says otherwise, the payload may have been published."""


class TransportClosedError(TransportError):
    """The transport is closed, and the payload was not published."""


class TransportDownError(TransportError):
    """There is no connection, and the payload was not published."""


class PayloadTooLargeError(TransportError):
    """The payload is over the transport's limit, and was not published."""


class TransportUrlError(TransportError):
    """The server's URL is invalid; the message names it, the cause and a valid one."""


class Transport(Protocol):
    """Multicast payloads by channel name, with best effort.

    - Payloads may be lost, duplicated, delayed or reordered; they are never altered or invented.
    - A publisher that subscribes to its own channel receives its own payloads.
    - A subscriber gets one deliver call at a time. A payload that matches both a name and a prefix is delivered once
      for each.
    - The transport reconnects by itself, with bounded back-off, and keeps its subscriptions.
    """

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        """Deliver every payload of a channel.

        A name that ends in `*` stands for all channels with the prefix before it.

        Returns once the subscription is in force. If the server does not answer, it returns earlier, and the
        subscription begins later.
        Raises TransportError if every server that it reaches refuses (an ACL), and TransportClosedError after close().
        A server without patterns refuses every prefix but those that folding.py knows, whose channels it delivers only
        by their prefix.
        """
        ...

    def publish(self, channel: str, payload: bytes) -> None:
        """Publish a payload without waiting for any receiver or server.

        Raises TransportDownError, TransportClosedError or PayloadTooLargeError if it was not published, plain
        TransportError if it may have been.
        """
        ...

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        """Publish several payloads, each on its channel, in this order and as cheaply as one.

        Some may arrive and others not.

        A payload that is too large does not stop the others. Raises the errors of publish() if they apply to any
        payload.
        """
        ...

    def close(self) -> None:
        """Stop delivering, and end every thread and connection; idempotent. No deliver call starts after it returns."""
        ...


@dataclass(frozen=True, slots=True)
class ServerStats:
    """The state of one server of a transport."""

    address: str  # Without credentials.
    problem: str  # Why there is no connection; empty if there is one.
    sent: int  # Payloads published there in the last second or so.
    # The shortest round trip of a heartbeat: of the last few, and of this connection. None while there were too few.
    round_trip_seconds: float | None = None
    best_round_trip_seconds: float | None = None
    connect_problem: str = ""  # Why new connections keep failing while the open one works; empty if they do not.


@dataclass(frozen=True, slots=True)
class TransportStats:
    """The servers and counters at one moment. The counters only grow."""

    servers: tuple[ServerStats, ...]
    reconnects: int  # Contacts with a server after the first.
    gaps: int  # Subscriptions that were confirmed again: payloads may have been lost on their channels.
    oversize: int  # Payloads dropped because they were over the limit.
    loss: str = ""  # Why a connection was last lost, and what to do if that is known.
    cuts: int = 0  # How often a server closed only the subscribing connection, as Redis does to a slow subscriber.
    denied: tuple[str, ...] = ()  # The channels on which an ACL has recently denied a publish, each with its server.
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
    """A transport over servers, which may be away."""

    def stats(self) -> TransportStats:
        """Return the servers and counters as they are now."""
        ...


class Guest(Protocol):
    """Work that runs on a transport's thread, which saves waking another thread for each payload.

    A client is such a guest. In one *pass* it does all its work that is due.
    """

    def run_pass(self) -> float:
        """Do what is due without blocking. Return after how many seconds the next pass is due."""
        ...

    def end(self) -> None:
        """Note that the transport is closed, and that no pass follows."""
        ...


@runtime_checkable
class HostingTransport(Protocol):
    """A transport that delivers on a thread of its own, and can share that thread."""

    def host(self, guest: Guest) -> tuple[Thread, Callable[[], None]] | None:
        """Let the guest run a pass after each delivery.

        Return the thread and a function that asks for a pass, or None if it has a guest.
        """
        ...
