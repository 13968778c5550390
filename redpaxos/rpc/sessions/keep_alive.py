"""Track when the cluster last renewed a session, and schedule the next keep-alive.

The cluster expires a session after `ttl` seconds of inactivity. A keep-alive is an empty operation that prevents that.
"""

from collections.abc import Callable
from math import inf

from redpaxos.rpc.loop import Loop, Timer, cancel_timer

SURE_PART = 2 / 3
"""A session is suspected to have expired if the cluster has confirmed nothing for this fraction of its `ttl`."""
_MIN_INTERVAL_SECONDS = 0.001
"""The interval for a tiny `ttl`. A timer that is due immediately and restarts itself would block the loop."""


class KeepAliveTimer:
    """The keep-alive timer of one session, and the times of its last renewal."""

    def __init__(self, loop: Loop, ttl: float, on_due: Callable[[], object]) -> None:
        # The session sets these two when responses arrive.
        self.renewed_at = -inf  # The cluster renewed the current session at this time or later.
        self.confirmed_at = -inf  # When the session was opened, or a keep-alive was last acknowledged.
        self._loop = loop
        self._ttl = ttl
        self._on_due = on_due
        self._timer: Timer | None = None

    def is_in_doubt(self) -> bool:
        """Return whether the session has gone unconfirmed for so long that the cluster may have expired it."""
        # `confirmed_at` counts too, because a session that has just been opened has no `renewed_at` yet.
        return self._loop.now > max(self.renewed_at, self.confirmed_at) + SURE_PART * self._ttl

    def start(self) -> None:
        """Call `on_due` once, after a third of the `ttl`. That leaves another third for the response to arrive."""
        cancel_timer(self._timer)
        seconds = max(self._ttl / 3, _MIN_INTERVAL_SECONDS)
        self._timer = self._loop.at(self._loop.now + seconds, self._on_due)

    def stop(self) -> None:
        """Cancel the timer."""
        cancel_timer(self._timer)
