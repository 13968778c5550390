"""Detect a broker that silently denies a node's channels.

Redis reports a denial, but other brokers just drop the message. The loopback check (loopback.py) runs only when
another node's message arrives, so it misses a node that receives nothing. This check repeats the loopback message on a
timer. Every event loop already sends that message when it starts, so the check needs no further permission.
"""

from collections.abc import Callable
from functools import partial

from redpaxos.channels.names import Channels
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import StartTimer
from redpaxos.transport.base import Deliver

OWN_CHANNEL = "own channel"
"""This runs as a timer of the log, but is not delivered to its roles."""

NEXT_LOOPBACK = StartTimer(OWN_CHANNEL, 1.0)
MISSED_COUNT = 15
"""The check fails once this many messages in a row are missing. Counting them ignores a pause of the process."""


class OwnChannelCheck:
    """Watches the channel from a node to itself."""

    def __init__(
        self,
        channels: Channels,
        context: NodeContext,
        is_connected: Callable[[], bool],
        warn: Callable[[str, str], None],
    ) -> None:
        node = context.node
        # A restarted node holds its messages for an election timeout, while it searches for a clone.
        self._limit = MISSED_COUNT + int(context.settings.election_timeout_seconds)
        self._channel = channels.outgoing(node, node)
        self._is_connected = is_connected
        self._problem = (
            f"its messages to itself on {self._channel} have not arrived: "
            f"check its connection, and that the broker lets it publish and subscribe to {channels.everything()}"
        )
        self._warn = partial(warn, "redis_denied", f"node {node}: {self._problem}")
        # Only the transport's thread writes the first count. The second is its value at the last step.
        self._arrived_count = 0
        self._seen_count = 0
        self._missed_count = 0

    @property
    def has_failed(self) -> bool:
        """Whether too many messages in a row are missing for a lossy link to explain."""
        return self._missed_count >= self._limit

    def watching(self, deliver: Deliver) -> Deliver:
        """Return a subscriber that notes the node's own messages, and passes every payload to `deliver`."""

        def receive(channel: str, payload: bytes) -> None:
            if channel == self._channel:
                self._arrived_count += 1
            deliver(channel, payload)

        return receive

    def step(self) -> None:
        """Note whether a message has arrived since the last step. The event loop then sends the next one."""
        if self._arrived_count != self._seen_count:
            self._seen_count = self._arrived_count
            self._missed_count = 0
        elif self._is_connected():
            self._missed_count += 1
            if self._missed_count == self._limit:
                self._warn()
        elif not self.has_failed:
            self._missed_count = 0  # An outage explains the missing messages, and has its own warning.

    def report(self) -> dict[str, str | bool]:
        """Report a problem also until the first message arrives, so that a rollout stops at a denied node."""
        if self.has_failed:
            # `status --check` reads `is_mute`.
            return {"channel_problem": self._problem, "is_mute": True}
        return {} if self._arrived_count else {"channel_problem": self._problem}
