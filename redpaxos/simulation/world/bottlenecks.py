"""Queue the traffic of a process that has limited bandwidth, or is slow to handle messages.

As with Redis, a process has one link to the server. Each direction is a FIFO queue that all peers share, so a heartbeat
waits behind a page. The queues are unbounded, survive a restart, and use no random numbers.
"""

from collections import Counter

from msgspec.structs import replace

from redpaxos.paxos.consensus.lost_proposals import is_loss_probe
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import Accept
from redpaxos.simulation.scenarios.plan import BottleneckPlan
from redpaxos.simulation.world.trace import kind_of


class _Queue:
    """Serves one item at a time, in order."""

    def __init__(self) -> None:
        self._busy_until = 0.0

    def add(self, at: float, seconds: float) -> float:
        """Add an item that takes this long, and return when it is finished."""
        self._busy_until = max(at, self._busy_until) + seconds
        return self._busy_until


class Bottleneck:
    """The queues of one process, and counts of what has entered them."""

    def __init__(self, plan: BottleneckPlan) -> None:
        # By direction, which is "in" or "out", and kind of frame.
        self.byte_counts: Counter[tuple[str, str]] = Counter()
        self.frame_counts: Counter[tuple[str, str]] = Counter()
        # The incoming bytes, by sender.
        self.source_bytes: Counter[str] = Counter()
        self._plan = plan
        self._link = {"in": _Queue(), "out": _Queue()}
        self._inbox = _Queue()
        # By sender, group and message.
        self._handled_at: dict[tuple[str, str, object], float] = {}

    def upload(self, at: float, kind: str, size_bytes: int) -> float:
        """Queue an outgoing frame, and return when it reaches the server."""
        return self._cross("out", at, kind, size_bytes)

    def download(self, at: float, source: str, traced: object, size_bytes: int) -> float:
        """Queue an incoming frame, and return when the process has handled it."""
        self.source_bytes[source] += size_bytes
        arrived = self._cross("in", at, kind_of(traced), size_bytes)
        # The server echoes a process's own broadcasts, which need no handling.
        if not self._plan.message_seconds or source == self._plan.name:
            return arrived
        if not isinstance(traced, Envelope):
            return self._handle(arrived, source, "", traced)
        return max((self._handle(arrived, source, one.group, one.message) for one in traced.messages), default=arrived)

    def reset_counts(self) -> None:
        """Begin a new measurement."""
        self.byte_counts.clear()
        self.frame_counts.clear()
        self.source_bytes.clear()

    def _cross(self, direction: str, at: float, kind: str, size_bytes: int) -> float:
        self.byte_counts[direction, kind] += size_bytes
        self.frame_counts[direction, kind] += 1
        rate = self._plan.bytes_per_second
        return self._link[direction].add(at, size_bytes / rate if rate else 0.0) + self._plan.delay_seconds

    def _handle(self, at: float, source: str, group: str, message: object) -> float:
        """Return when a message has been handled. As in an actor's inbox, a copy of a waiting one takes no time."""
        plan = self._plan
        if is_loss_probe(message):
            return self._inbox.add(at, 0.0)
        if plan.slow_kinds and type(message).__name__ not in plan.slow_kinds:
            return at
        key = (source, group, replace(message, chosen_through=0) if isinstance(message, Accept) else message)
        is_waiting = self._handled_at.get(key, 0.0) - plan.message_seconds > at
        if not is_waiting:
            self._handled_at[key] = self._inbox.add(at, plan.message_seconds)
        return self._handled_at[key]
