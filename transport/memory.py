"""An in-process transport. Its hub loses nothing, and delivers in publishing order.

There is no delivery thread. The first thread to publish while the hub is idle delivers payloads until the queue is
empty. Meanwhile other threads, and deliver functions themselves, only append to the queue. Deliver calls are therefore
never nested, and never run under a lock.
"""

import logging
import threading
from collections import deque
from collections.abc import Sequence

from redpaxos.transport.base import Deliver, TransportClosedError
from redpaxos.transport.channel_names import is_prefix

_log = logging.getLogger(__name__)


class MemoryTransport:
    """One endpoint of a hub."""

    has_one_order = True  # See bookmarks.py.
    is_in_process = True  # See PubSub in custom.py.

    def __init__(self, hub: MemoryHub) -> None:
        self._hub = hub
        self._callbacks: dict[str, tuple[Deliver, ...]] = {}
        self.is_closed = False
        hub.attach(self)

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        """Subscribe to a channel or, with a trailing `*`, to a prefix; see Transport.subscribe()."""
        self._refuse_when_closed()
        with self._hub.lock:
            # The table is copy-on-write, so that receive() needs no lock.
            self._callbacks = {**self._callbacks, channel: (*self._callbacks.get(channel, ()), deliver)}

    def publish(self, channel: str, payload: bytes) -> None:
        """Publish a payload to every endpoint of the hub, this one included."""
        self._refuse_when_closed()
        self._hub.publish(channel, payload)

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        """Publish the payloads one by one; see Transport.publish_together()."""
        for channel, payload in frames:
            self.publish(channel, payload)

    def close(self) -> None:
        """Detach from the hub; see Transport.close()."""
        self.is_closed = True
        self._hub.detach(self)

    def receive(self, channel: str, payload: bytes) -> None:
        """Deliver a payload to the matching subscriptions. The hub makes one such call at a time."""
        for name, callbacks in self._callbacks.items():
            has_prefix = is_prefix(name) and channel.startswith(name[:-1])
            if name == channel or has_prefix:
                for deliver in callbacks:
                    self._deliver(deliver, channel, payload)

    def _deliver(self, deliver: Deliver, channel: str, payload: bytes) -> None:
        if self.is_closed:
            return
        try:
            deliver(channel, payload)
        except Exception:
            _log.exception("a subscriber of %r raised an exception", channel)

    def _refuse_when_closed(self) -> None:
        if self.is_closed:
            raise TransportClosedError("the transport is closed")


class MemoryHub:
    """Deliver payloads between the endpoints of one process."""

    def __init__(self) -> None:
        self.lock = threading.Condition()
        self._endpoints: tuple[MemoryTransport, ...] = ()
        self._queue: deque[tuple[str, bytes]] = deque()
        self._delivering_thread: int | None = None  # None only while the queue is empty.
        self._receiver: MemoryTransport | None = None  # The endpoint whose receive() is running.

    def attach(self, endpoint: MemoryTransport) -> None:
        """Add an endpoint, which receives everything that is published from now on."""
        with self.lock:
            self._endpoints += (endpoint,)

    def detach(self, endpoint: MemoryTransport) -> None:
        """Remove an endpoint, and wait until no other thread is delivering to it."""
        with self.lock:
            self._endpoints = tuple(other for other in self._endpoints if other is not endpoint)
            # A subscriber that closes its own endpoint must not wait for itself.
            if self._delivering_thread != threading.get_ident():
                self.lock.wait_for(lambda: self._receiver is not endpoint)

    def publish(self, channel: str, payload: bytes) -> None:
        """Queue a payload, and drain the queue unless another call is already doing so."""
        with self.lock:
            self._queue.append((channel, payload))
            if self._delivering_thread is not None:
                return
            self._delivering_thread = threading.get_ident()
        try:
            while self._deliver_next():
                pass
        except BaseException:  # Such as Ctrl-C: the next publisher delivers the rest.
            with self.lock:
                self._delivering_thread = None
                self._receiver = None
            raise

    def _deliver_next(self) -> bool:
        """Deliver the oldest payload to every endpoint. If there is none, leave the hub idle and return False."""
        with self.lock:
            if not self._queue:
                self._delivering_thread = None
                return False
            channel, payload = self._queue.popleft()
            endpoints = self._endpoints
        for endpoint in endpoints:
            self._set_receiver(endpoint)
            endpoint.receive(channel, payload)
        self._set_receiver(None)
        return True

    def _set_receiver(self, endpoint: MemoryTransport | None) -> None:
        with self.lock:
            self._receiver = endpoint
            self.lock.notify_all()
