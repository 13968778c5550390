"""Track whether the leader is alive. On a node without a candidate, the follower also tracks which node leads.

A heartbeat restarts a timer. Under load the leader sends too many proposals and decisions to restart the timer for
each, so only the time of the latest one is recorded. When the timer expires, it is extended to one timeout after the
recorded time. So a leader is considered dead one timeout after its last message of any kind.
"""

from typing import assert_never

from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer
from redpaxos.protocol.messages.local import Begin, Expired, Following
from redpaxos.protocol.messages.wire import Heartbeat, Probe

LEADER_TIMEOUT = "leader-heard"
"""The name of the timer for the leader timeout."""
# No candidate uses this pre-vote number.
_PROBE_NUMBER = 0


class LeaderTimeout:
    """One node's timeout for the leader. Times are in milliseconds on the node's own clock."""

    def __init__(self, timeout_seconds: float, time: CycleTime) -> None:
        # The maximum extension. If the last message seems to be later, the clock jumped or the node was paused.
        self._timeout_seconds = timeout_seconds
        # The time from which the timer counts.
        self._started_at = 0
        # The time of the leader's last message that did not restart the timer.
        self._last_message_at = 0
        self._time = time
        # Whether the leader has sent a message since the heartbeat that started the timer.
        self.is_leader_alive = False

    def restart(self) -> None:
        """Record that a heartbeat has restarted the timer."""
        self._started_at = self._time.milliseconds
        self.is_leader_alive = False

    def note_leader_message(self) -> None:
        """Record a message from the leader that does not restart the timer."""
        self._last_message_at = self._time.milliseconds
        self.is_leader_alive = True

    def extend(self) -> float:
        """Return the number of seconds by which to extend the expired timer.

        The timer then expires one timeout after the leader's last message.
        """
        # The timer has already run for one timeout, so what remains is the time from its start to the last message.
        seconds = min(max(0, self._last_message_at - self._started_at) / 1000, self._timeout_seconds)
        self._started_at = self._last_message_at
        self.is_leader_alive = False
        return seconds


class Follower:
    """Tracks the leader on a learner-only node. Without a leader, it asks the acceptors which slots are chosen."""

    handles = (Begin, Heartbeat, Expired)

    def __init__(self, context: NodeContext) -> None:
        self._leader_timer = StartTimer(LEADER_TIMEOUT, context.settings.election_timeout_seconds)
        # The ballot of the current leader; ZERO if there is none.
        self._leader = ZERO

    def handle(self, source: str, message: Begin | Heartbeat | Expired) -> Effects:
        """Follow a leader, or poll the acceptors if there is none."""
        match message:
            case Begin():
                return Effects(timers=(self._leader_timer,))
            case Heartbeat():
                return self._heartbeat(source, message)
            case Expired():
                return self._expired() if message.timer == LEADER_TIMEOUT else NOTHING
            case _:
                assert_never(message)

    def _heartbeat(self, source: str, message: Heartbeat) -> Effects:
        """Follow the sender and restart the timeout, unless the ballot is outdated or is not the sender's."""
        if message.ballot < self._leader or message.ballot.node != source:
            return NOTHING
        is_followed = message.ballot == self._leader
        self._leader = message.ballot
        return Effects(timers=(self._leader_timer,), send_local=() if is_followed else (Following(source),))

    def _expired(self) -> Effects:
        """Ask the acceptors which slots are chosen, so that the learner can continue.

        The leader may be unreachable only from this node.
        """
        changes = () if self._leader == ZERO else (Following(""),)
        self._leader = ZERO
        probe = Send(ACCEPTORS, Probe(_PROBE_NUMBER))
        return Effects(send=(probe,), timers=(self._leader_timer,), send_local=changes)
