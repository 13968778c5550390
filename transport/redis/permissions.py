"""Detect which publishes an ACL denies, although a link normally turns replies off. Callers pass in the time.

Every few seconds, the next publish on each channel requests its reply. This adds no message, and tests exactly the
channels that are in use.

A *probe* is an empty payload on a channel without subscribers. It shows whether the ACL lets the transport publish at
all, even while the transport is idle.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

SAMPLE_SECONDS = 10.0
"""How often each channel is checked, and how often the probe is repeated."""
RETRY_SECONDS = 1.0
"""How often a denied probe is repeated."""
FORGET_SECONDS = 60.0
"""A denial is reported for this long, unless a later publish on its channel succeeds."""


@dataclass(frozen=True, slots=True)
class PublishChecks:
    """Which publishes a transport checks."""

    probe_channel: str
    is_checked: Callable[[str], bool]


class Denials:
    """The publishes that one server has denied. Any thread may read them."""

    def __init__(self, probe_channel: str) -> None:
        """Without `probe_channel`, no probe is sent."""
        self.probe_channel = probe_channel
        self.awaits_probe = bool(probe_channel)  # Whether the first probe is still unanswered.
        self._denied_at: dict[str, float] = {}  # By channel. Copy-on-write.
        self._probed_at = -math.inf

    @property
    def channels(self) -> list[str]:
        """The channels on which a publish was recently denied."""
        return list(self._denied_at)

    @property
    def may_publish(self) -> bool:
        """Whether the last probe was allowed."""
        return self.probe_channel not in self._denied_at

    def note_reply(self, channel: str, now: float, *, is_denied: bool) -> None:
        """Record the reply to a publish."""
        is_probe = channel == self.probe_channel
        if is_probe:
            self.awaits_probe = False
        if is_denied:
            self._denied_at = self._denied_at | {channel: now}
        elif is_probe and not self.may_publish:
            self._denied_at = {}  # The ACL has changed, so the other denials are out of date.
        elif channel in self._denied_at:
            self._denied_at = {other: at for other, at in self._denied_at.items() if other != channel}

    def begin_probe(self, now: float) -> bool:
        """Expire old denials, and return whether to send the probe now."""
        pause_seconds = SAMPLE_SECONDS if self.may_publish else RETRY_SECONDS
        if not self.probe_channel or now < self._probed_at + pause_seconds:
            return False
        self._probed_at = now
        self._denied_at = {
            channel: at
            for channel, at in self._denied_at.items()
            if channel == self.probe_channel or at > now - FORGET_SECONDS
        }
        return True
