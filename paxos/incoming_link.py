"""Tell a page that is still in transit from a lost one: on a slow link, the leader's heartbeats wait behind it."""

from math import inf

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Effects
from redpaxos.paxos.messages.wire import Heartbeat, ProbeReply
from redpaxos.paxos.retry import Latency

# A page is assumed to hold up the heartbeats for at most this long, unless earlier pages took longer.
_LONGEST_SILENCE_SECONDS = 5.0


class IncomingLink:
    """Watches the heartbeats that reach this node."""

    handles = (Heartbeat, ProbeReply)

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        self._heartbeat_seconds = context.settings.heartbeat_seconds
        self._heartbeat_at = -inf

    @property
    def has_leader(self) -> bool:
        """Whether another node has sent a heartbeat, and no acceptor has lost that leader since."""
        return self._heartbeat_at > -inf

    def is_busy(self, page_latency: Latency) -> bool:
        """Return whether the heartbeats have stopped, although the leader is not known to be gone."""
        now = self._time.seconds
        longest_seconds = max(_LONGEST_SILENCE_SECONDS, page_latency.timeout(now))
        return 1.5 * self._heartbeat_seconds < now - self._heartbeat_at < longest_seconds

    def handle(self, source: str, message: Heartbeat | ProbeReply) -> Effects:
        """Record a sign that the leader is alive, or gone."""
        if isinstance(message, Heartbeat):
            self._heartbeat_at = -inf if source == self._node else self._time.seconds
        elif not message.hears_leader and source != self._node:
            self._heartbeat_at = -inf
        return NOTHING
