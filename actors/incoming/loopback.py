"""Notice that an actor hears other nodes, but not itself.

If a Redis ACL forbids a node to publish, no message reports it. The node would receive from all others, reach none, and
wait forever. So each actor sends a message to itself, and waits for that message to come back.
"""

from collections.abc import Callable

_LOOPBACK_MILLISECONDS = 3000


class LoopbackCheck:
    """Waits for an actor's message to itself: at the actor's start, and again whenever `is_heard` is cleared."""

    def __init__(self, node: str, clock: Callable[[], int]) -> None:
        self._node = node
        self._clock = clock
        # When the actor started, or when the message was last overdue. A later check may so find it overdue at once,
        # which makes the actor send it.
        self._since = clock()
        # How often the message was overdue since the last one came.
        self.missed_count = 0
        # The actor clears this after each report, because Redis may have forbidden the node to publish meanwhile.
        self.is_heard = False
        self._was_ever_heard = False
        # Whether messages of others arrive, while the actor's own first one has not, or a later one stays overdue.
        self.is_mute = False

    def is_missed(self, source: str) -> bool:
        """Note a message from `source`. Return whether the actor's own message is overdue, and has to be sent again.

        The actor calls this only while `is_heard` is false.
        """
        if source == self._node:
            self.is_heard = True
            self._was_ever_heard = True
            self.missed_count = 0
            self.is_mute = False
            return False
        now = self._clock()
        is_overdue = now - self._since > _LOOPBACK_MILLISECONDS
        if is_overdue:
            self._since = now
            self.missed_count += 1
        # One slow sync can make the message overdue twice. So an actor that has heard itself before counts as mute only
        # from the third time on.
        self.is_mute = self.missed_count > 2 or not self._was_ever_heard
        return is_overdue
