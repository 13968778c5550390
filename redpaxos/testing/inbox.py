"""Collect a subscriber's deliveries, and wait for them with a deadline."""

import threading
from collections.abc import Callable

DEADLINE_SECONDS = 30.0  # Only a failure waits this long, so it can be generous for slow machines.

Deliveries = list[tuple[str, bytes]]


class Inbox:
    """A subscriber; pass its `deliver` to subscribe()."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._deliveries: Deliveries = []

    def deliver(self, channel: str, payload: bytes) -> None:
        """Record one delivery."""
        with self._changed:
            self._deliveries.append((channel, payload))
            self._changed.notify_all()

    @property
    def deliveries(self) -> Deliveries:
        """Return everything that was delivered, as (channel, payload)."""
        with self._changed:
            return list(self._deliveries)

    @property
    def payloads(self) -> list[bytes]:
        """Return only the payloads."""
        return [payload for _, payload in self.deliveries]

    def wait_for(self, count: int, deadline_seconds: float = DEADLINE_SECONDS) -> Deliveries:
        """Return all deliveries as soon as there are `count` of them."""
        return self.wait_until(lambda deliveries: len(deliveries) >= count, deadline_seconds)

    def wait_until(
        self, holds: Callable[[Deliveries], object], deadline_seconds: float = DEADLINE_SECONDS
    ) -> Deliveries:
        """Return all deliveries as soon as they meet a condition."""
        with self._changed:
            if not self._changed.wait_for(lambda: holds(self._deliveries), deadline_seconds):
                raise AssertionError(
                    f"{len(self._deliveries)} after {deadline_seconds} s, the last: {self._deliveries[-3:]!r:.300}"
                )
            return list(self._deliveries)
