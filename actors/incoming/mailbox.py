"""Queue what arrives for an actor, and hand it over in bulk.

Any thread may add items. The actor is woken once, however many arrive, and takes many at a time. So a busy actor has larger cycles.
"""

import threading
from collections import deque
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from redpaxos.paxos.messages.local import LocalMessage

_ITEM_BYTES = 200
_TAKEN_BYTES = 512 * 1024
"""The actor takes about this much at a time. On a slow disk, writing more would delay its answers for seconds."""


class TimerExpiry(Struct, frozen=True, gc=False):
    """A timer of a group has expired. It is ignored if the timer was restarted or cancelled since."""

    group: str
    timer: str
    generation: int


class LocalDelivery(Struct, frozen=True, gc=False):
    """A message from the node itself to the roles of a group."""

    group: str
    message: LocalMessage


class Inspection(Struct, frozen=True):
    """The node itself asks for the actor's report, which works without Redis."""

    answer: Callable[[dict[str, Any]], None]


Item = tuple[str, bytes] | TimerExpiry | LocalDelivery | Inspection
"""A channel with the payload that arrived on it, or an item of the actor itself."""


class Mailbox:
    """A queue between transport threads and one actor, bounded by bytes. What does not fit is dropped, as on a network.

    The actor's own items, such as timers, are never dropped, because nothing would send them again.
    """

    def __init__(self, limit_bytes: int = 128 * 1024 * 1024) -> None:
        self._limit_bytes = limit_bytes
        self._items: deque[Item] = deque()
        self._waiting_bytes = 0
        # Whether a wake-up is on its way. Only the first item after a take() sends one.
        self._woken = False
        self._lock = threading.Lock()
        self._wake: Callable[[], None] = _wake_nothing
        self.dropped_count = 0

    def attach(self, wake: Callable[[], None]) -> None:
        """Set how to wake the actor, and wake it if something has arrived before."""
        with self._lock:
            self._wake = wake
            woken = self._woken
        if woken:
            wake()

    def put(self, channel: str, payload: bytes) -> None:
        """Add a payload, or drop it if it does not fit, and wake the actor. The transport calls this."""
        # The channel's name counts too: its publisher chooses it, and may make it megabytes long.
        size_bytes = len(channel) + len(payload) + _ITEM_BYTES
        with self._lock:
            if self._waiting_bytes + size_bytes > self._limit_bytes:
                self.dropped_count += 1
                return
            self._waiting_bytes += size_bytes
            self._items.append((channel, payload))
            if self._woken:
                return
            self._woken = True
        self._wake()

    def put_local(self, item: TimerExpiry | LocalDelivery | Inspection) -> None:
        """Add an item of the actor itself, which is never dropped. It comes last, because an earlier item may cancel it."""
        with self._lock:
            self._items.append(item)
        self.wake()

    def wake(self) -> None:
        """Wake the actor, although nothing may wait here."""
        with self._lock:
            if self._woken:
                return
            self._woken = True
        self._wake()

    def take(self, limit_count: int) -> list[Item]:
        """Return the oldest items, up to the limits. If any are left, wake the actor again."""
        with self._lock:
            if len(self._items) <= limit_count and self._waiting_bytes <= _TAKEN_BYTES:
                taken = list(self._items)
                self._items.clear()
                self._waiting_bytes = 0
                self._woken = False
                return taken
            portion: list[Item] = []
            left_bytes = self._waiting_bytes - _TAKEN_BYTES
            while self._items and len(portion) < limit_count and self._waiting_bytes > left_bytes:
                portion.append(item := self._items.popleft())
                if isinstance(item, tuple):
                    self._waiting_bytes -= len(item[0]) + len(item[1]) + _ITEM_BYTES
            self._woken = is_more = bool(self._items)
        if is_more:
            self._wake()
        return portion


def _wake_nothing() -> None:
    """Wake nothing, because no actor is attached yet."""
