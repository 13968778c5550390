"""Validate that a user's transport has the three methods of `PubSub`, and adapt it to the full interface.

The full interface is the protocol `Transport` (base.py). It adds publish_together(), its own errors, and the guarantee
that deliveries happen one at a time and stop at close().
"""

import inspect
import logging
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Protocol, cast

from redpaxos.support.signatures import signature_of
from redpaxos.transport.base import (
    Deliver,
    Transport,
    TransportClosedError,
    TransportError,
    TransportUrlError,
)
from redpaxos.transport.channel_names import decode_name, matches
from redpaxos.transport.pieces import MIN_LIMIT_BYTES, Joiner, can_split, split

_log = logging.getLogger(__name__)
# Holds each thread's deferred deliveries; see _delivering_afterwards().
_thread = threading.local()

# The minimum interval between logged errors. If a broker rejects only some channels, failures alternate with successes.
_LOG_PAUSE_SECONDS = 60.0
_PARAMETERS = {"subscribe": ("channel", "deliver"), "publish": ("channel", "payload"), "close": ()}


class PubSub(Protocol):
    """The three methods that a custom transport must implement.

    It may lose, repeat, delay and reorder payloads, but not alter them::

        redpaxos.connect(transport=lambda: MyTransport("broker.example"), cluster="demo")

    A channel name has about 30 characters, plus the names of the cluster and of two nodes or clients, or a reply name.

    If the broker limits the size of a payload, set `max_payload_bytes`, at least 1024, in the class or its constructor.
    Larger frames then travel in pieces. A JSON message cannot be split, so raise in `publish` if it is too large.

    If it reaches no other process, set `is_in_process = True`. The actors of a named cluster then stay in memory by
    default, instead of using redpaxos-data/NAME. A transport that a URL selects always counts as having a server.

    redpaxos makes one call at a time, and none after `close`. `deliver` may call `publish` and `close`, which then must
    not wait for the delivering thread.

    With a URL, a process opens several instances, each behind a queue of 64 MiB. An instance is also replaced if its
    constructor or `subscribe` raises, or if no heartbeat returns for 15 s. That pauses while eight instances are stuck
    in a call. A command that cannot connect fails immediately.

    A transport that a URL selects may list the channels that its broker currently denies in `denied_by_broker`.
    `status` and `doctor` name them, and a denied subscription that ends in `*` fails `/ready`.

    redpaxos filters deliveries by channel, serialises calls, splits larger frames and wraps errors. It does none of
    this if it is passed a transport with a `publish_together` method. Such a transport must implement the whole
    interface in transport/base.py itself.

    docs/transports.md has an example, and the tests that it should pass.
    """

    def subscribe(self, channel: str, deliver: Callable[[str, bytes], None]) -> None:
        """Call `deliver(channel, payload)`, from any thread, for each payload of this channel.

        That includes the payloads that this transport publishes.
        A trailing `*` matches any suffix. Payloads of other channels may be delivered too, and are dropped.
        """

    def publish(self, channel: str, payload: bytes) -> None:
        """Send a payload to all subscribers, without waiting for them.

        After an exception the payload is treated as possibly lost.
        """

    def close(self) -> None:
        """Stop the transport's threads and close its connections. Called once, possibly from within `deliver`."""


type OwnTransport = PubSub | Callable[[], PubSub]
"""A transport, or a function that opens a new transport on each call."""


class IncompleteTransportError(TransportUrlError):
    """An object cannot serve as a transport; the message names the methods that it lacks."""


def completed(transport: PubSub) -> Transport:
    """Adapt a transport to the full interface. A transport that has `publish_together` is returned unchanged.

    Raises IncompleteTransportError.
    """
    if faults := list(method_faults(transport)):
        raise IncompleteTransportError(f"{type(transport).__name__} is not a transport: {'; '.join(faults)}")
    return cast(Transport, transport) if hasattr(transport, "publish_together") else _Completed(transport)


def open_own(given: OwnTransport) -> Transport:
    """Return the given transport, or a new one from the given function, adapted to the full interface.

    Raises IncompleteTransportError.
    """
    if not callable(given):
        return completed(given)
    if not takes(given, ()):
        name = getattr(given, "__name__", type(given).__name__)
        raise IncompleteTransportError(
            f"{name} needs arguments to open a transport: pass a function without any, as lambda: {name}(…)"
        )
    return completed(given())


def _declared_limit(transport: object) -> int:
    """Return a valid `max_payload_bytes`, or 0."""
    limit = getattr(transport, "max_payload_bytes", None)
    return limit if isinstance(limit, int) and limit >= MIN_LIMIT_BYTES else 0


def method_faults(transport: object, *, is_unbound: bool = False) -> Iterator[str]:
    """Yield what is wrong with each of the three methods. With `is_unbound`, `transport` is their class."""
    for name, parameters in _PARAMETERS.items():
        method = getattr(transport, name, None)
        wanted = f"{name}({', '.join(parameters)})"
        needs_self = is_unbound and inspect.isfunction(inspect.getattr_static(transport, name, None))
        if not callable(method):
            yield f"it lacks {wanted}"
        elif inspect.iscoroutinefunction(method):
            yield f"its {name} must not be async"
        elif not takes(method, ("self", *parameters) if needs_self else parameters):
            yield f"its {name} cannot be called as {wanted}"


def takes(function: Callable[..., object], arguments: tuple[str, ...]) -> bool:
    """Return whether the function can be called with this many arguments."""
    try:
        with suppress(ValueError):  # A function in C may have no signature.
            signature_of(function).bind(*arguments)
    except TypeError:
        return False
    return True


class _Completed:
    """Adapts a PubSub to the full interface. The PubSub gets one call at a time, and none after close()."""

    def __init__(self, transport: PubSub) -> None:
        self._transport = transport
        self._limit_bytes = _declared_limit(transport)
        self._joiner = Joiner()
        # Two locks, because a subscribe() may wait for the thread that delivers.
        self._calling = threading.RLock()
        self._delivering = threading.RLock()
        self._is_closed = False
        self._is_outage_logged = False  # Whether an error was logged since the last call that succeeded.
        self._logged_at = -math.inf

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        with self._call("subscribe"):
            self._transport.subscribe(channel, partial(self._receive, channel, self._joiner.joining(deliver)))

    def publish(self, channel: str, payload: bytes) -> None:
        with self._call("publish"):
            # What cannot be split is passed on whole, because the PubSub may have its own way to send it.
            needs_pieces = 0 < self._limit_bytes < len(payload) and can_split(channel, payload)
            for piece in split(payload, self._limit_bytes) if needs_pieces else (payload,):
                self._transport.publish(channel, piece)

    def declared_limit(self) -> int:
        """Return the PubSub's `max_payload_bytes`, or 0."""
        return self._limit_bytes

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        """Publish each payload, even after a failure, and then raise the last error."""
        failure = None
        for channel, payload in frames:
            try:
                self.publish(channel, payload)
            except TransportError as error:
                failure = error
        if failure is not None:
            raise failure

    def close(self) -> None:
        """Wait for any call and delivery in progress, and close the PubSub if it is not already closed."""
        with self._calling:
            was_closed = self._is_closed
            self._is_closed = True
        with self._delivering:  # Wait for any delivery in progress.
            if was_closed:
                return
        try:
            self._transport.close()
        except Exception:
            _log.exception("%s.close raised", type(self._transport).__name__)

    @contextmanager
    def _call(self, method: str) -> Iterator[None]:
        """Wrap one call to the PubSub: exclude other calls, and convert its errors to TransportError."""
        with _delivering_afterwards(), self._calling:
            if self._is_closed:
                raise TransportClosedError("the transport is closed")
            try:
                yield
            except Exception as error:
                reason = f"{type(self._transport).__name__}.{method} raised {type(error).__name__}: {error}"
                if not self._is_outage_logged and time.monotonic() - self._logged_at >= _LOG_PAUSE_SECONDS:
                    _log.warning("%s", reason, exc_info=True)
                    self._is_outage_logged = True
                    self._logged_at = time.monotonic()
                raise TransportError(reason) from error
            self._is_outage_logged = False

    def _receive(self, name: str, deliver: Deliver, channel: str | bytes, payload: bytes) -> None:
        """Deliver what the PubSub has received for the subscription `name`, unless it belongs to another channel."""
        channel = channel if isinstance(channel, str) else decode_name(channel)
        if not matches(name, channel):
            return
        # Deliver immediately, unless this thread is inside a PubSub call or another delivery; then deliver afterwards.
        with _delivering_afterwards() as due:
            due.append(partial(self._deliver, deliver, channel, bytes(payload)))

    def _deliver(self, deliver: Deliver, channel: str, payload: bytes) -> None:
        """Call a subscriber, unless the transport is closed. Log the subscriber's errors instead of raising them."""
        with self._delivering:
            try:
                if not self._is_closed:
                    deliver(channel, payload)
            except Exception:
                _log.exception("a subscriber of %r raised an exception", channel)


@contextmanager
def _delivering_afterwards() -> Iterator[deque[Callable[[], None]]]:
    """Yield this thread's queue of deliveries. The queue is drained when the outermost of these blocks exits.

    A PubSub can deliver inside publish(), even on behalf of other PubSubs. If a subscriber ran inside that call and
    published, its thread would hold the locks of one transport while waiting for those of another. That could deadlock
    with a thread that takes the locks in the opposite order.
    """
    due = getattr(_thread, "due", None)
    if due is not None:
        yield due
        return
    due = deque()
    _thread.due = due
    try:
        yield due
    finally:
        try:
            while due:
                due.popleft()()
        finally:
            _thread.due = None
