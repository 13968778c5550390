"""Detect that an event loop receives messages from other nodes, but not its own.

If a Redis ACL forbids a node to publish, the node gets no error. It would receive from all other nodes, reach none of
them, and wait forever. So each event loop sends a *loopback message* to itself, and waits for that message to arrive.
"""

from collections.abc import Callable

_LOOPBACK_MILLISECONDS = 3000


class LoopbackCheck:
    """Waits for an event loop's message to itself, at startup and whenever `is_confirmed` is cleared."""

    def __init__(self, node: str, clock: Callable[[], int]) -> None:
        self._node = node
        self._clock = clock
        # When the event loop started, or when the message was last overdue. A later check may therefore find it overdue
        # immediately, which makes the event loop send it.
        self._since = clock()
        # How many times the message was overdue since one last arrived.
        self.missed_count = 0
        # The event loop clears this after each report, because Redis may have revoked the permission to publish.
        self.is_confirmed = False
        self._was_ever_confirmed = False
        # Whether other nodes' messages arrive while the first loopback message has not, or a later one stays overdue.
        self.is_mute = False

    def is_missed(self, source: str) -> bool:
        """Record a message from `source`. Return whether the loopback message is overdue and must be resent.

        The event loop calls this only while `is_confirmed` is false.
        """
        if source == self._node:
            self.is_confirmed = True
            self._was_ever_confirmed = True
            self.missed_count = 0
            self.is_mute = False
            return False
        now = self._clock()
        is_overdue = now - self._since > _LOOPBACK_MILLISECONDS
        if is_overdue:
            self._since = now
            self.missed_count += 1
        # One slow sync can make the message overdue twice. So an event loop that has received its own message before
        # counts as mute only from the third time on.
        self.is_mute = self.missed_count > 2 or not self._was_ever_confirmed
        return is_overdue
