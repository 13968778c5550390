"""Track when the cluster last heard of a session, and say when the next keep-alive is due.

The cluster ends a session after `ttl` seconds of silence. A keep-alive is an empty operation that breaks the silence.
"""

from collections.abc import Callable
from math import inf

from redpaxos.rpc.loop import Loop, Timer, cancel_timer

SURE_PART = 2 / 3
"""A client doubts its session when the cluster has confirmed nothing for this part of the session's `ttl`."""
_LEAST_INTERVAL_SECONDS = 0.001
"""The interval for a tiny `ttl`. A timer that is due at once, and starts itself again, would block the loop."""


class KeepAliveTimer:
    """The keep-alive timer of one session, and the times from which the session's life counts."""

    def __init__(self, loop: Loop, ttl: float, on_due: Callable[[], object]) -> None:
        # The session sets these two when answers arrive.
        self.heard_at = -inf  # The cluster has heard of the present session at this time or later.
        self.confirmed_at = -inf  # When the session was opened, or a keep-alive was last answered.
        self._loop = loop
        self._ttl = ttl
        self._on_due = on_due
        self._timer: Timer | None = None

    def is_in_doubt(self) -> bool:
        """Return whether the silence has lasted so long that the cluster may have ended the session."""
        # `confirmed_at` counts too, because a session that has just been opened has no `heard_at` yet.
        return self._loop.now > max(self.heard_at, self.confirmed_at) + SURE_PART * self._ttl

    def start(self) -> None:
        """Have `on_due` called once, a third of the `ttl` from now. That leaves a third for the answer before doubt."""
        cancel_timer(self._timer)
        seconds = max(self._ttl / 3, _LEAST_INTERVAL_SECONDS)
        self._timer = self._loop.at(self._loop.now + seconds, self._on_due)

    def stop(self) -> None:
        """Cancel the timer."""
        cancel_timer(self._timer)
