"""Tell whether a leader is alive. On a node without a candidate, the follower also keeps track of which node leads.

A heartbeat restarts a timer. Under load the leader's proposals and decisions are too many for that, so only their time
is noted. When the timer expires, it is extended to one time-out after the noted time. So a leader is missed one
time-out after its last message of any kind.
"""

from typing import assert_never

from redpaxos.paxos.ballot import ZERO
from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.paxos.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer
from redpaxos.paxos.messages.local import Begin, Expired, Following
from redpaxos.paxos.messages.wire import Heartbeat, Probe

LEADER_TIMEOUT = "leader-heard"
"""The name of the time-out's timer."""
# No candidate asks under this number.
_PROBE_NUMBER = 0


class LeaderTimeout:
    """The time-out of one leader on one node. Times are milliseconds of the node's own clock."""

    def __init__(self, timeout_seconds: float, time: CycleTime) -> None:
        # No extension is longer than this.
        # If the last message seems to be later, the clock jumped or the node stood still.
        self._timeout_seconds = timeout_seconds
        # The time from which the timer counts.
        self._started_at = 0
        # The time of the leader's last message that started no timer.
        self._heard_at = 0
        self._time = time
        # Whether the leader was heard since the timer started, apart from the heartbeat that started it.
        self.is_leader_alive = False

    def restart(self) -> None:
        """Note that a heartbeat has started the timer."""
        self._started_at = self._time.milliseconds
        self.is_leader_alive = False

    def note_leader_message(self) -> None:
        """Note a message of the leader that starts no timer."""
        self._heard_at = self._time.milliseconds
        self.is_leader_alive = True

    def extend(self) -> float:
        """Return for how many seconds to restart the expired timer.

        It then ends one time-out after the leader's last message.
        """
        # The timer has run for one time-out since its start, so the time from there to the last message remains.
        seconds = min(max(0, self._heard_at - self._started_at) / 1000, self._timeout_seconds)
        self._started_at = self._heard_at
        self.is_leader_alive = False
        return seconds


class Follower:
    """Knows the leader, beside a learner. Without a leader, it asks the acceptors which slots are chosen."""

    handles = (Begin, Heartbeat, Expired)

    def __init__(self, context: NodeContext) -> None:
        self._leader_timer = StartTimer(LEADER_TIMEOUT, context.settings.election_timeout_seconds)
        # The ballot of the leader that is heard; ZERO without one.
        self._leader = ZERO

    def handle(self, source: str, message: Begin | Heartbeat | Expired) -> Effects:
        """Follow a leader, or act on the lack of one."""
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
        """Follow the sender and restart the time-out, unless its ballot is outdated or not its own."""
        if message.ballot < self._leader or message.ballot.node != source:
            return NOTHING
        is_followed = message.ballot == self._leader
        self._leader = message.ballot
        return Effects(timers=(self._leader_timer,), send_local=() if is_followed else (Following(source),))

    def _expired(self) -> Effects:
        """Ask the acceptors which slots are chosen, so that the learner can go on.

        The leader may be out of reach of this node only.
        """
        changes = () if self._leader == ZERO else (Following(""),)
        self._leader = ZERO
        probe = Send(ACCEPTORS, Probe(_PROBE_NUMBER))
        return Effects(send=(probe,), timers=(self._leader_timer,), send_local=changes)
