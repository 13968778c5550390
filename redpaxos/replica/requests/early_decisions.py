"""Remember the decisions that a node executed before the published proposal itself arrived.

A proposal and its decision travel on different connections. A late proposal whose id is in the log is recognized as a
retry. A proposal without an id, or one that was refused, leaves no such trace, so a follower would keep it and propose
it again if it became the leader.
"""

import math
from collections import OrderedDict
from zlib import crc32

from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.headers import bare
from redpaxos.protocol.values import Append, LogCommand

_LIMIT_COUNT = 10_000
# This bit is set in the checksum of a command with an id.
_HAS_ID = 1 << 32


class EarlyDecisions:
    """Counts, by checksum, the decisions that were executed before their proposals arrived.

    The counts expire, because a command that a client submitted directly never arrives as a published proposal.
    """

    def __init__(self, time: CycleTime, kept_seconds: float) -> None:
        self._time = time
        self._kept_milliseconds = 1000 * kept_seconds
        # Each count and its expiry time, oldest first.
        self.counts: OrderedDict[int, tuple[int, float]] = OrderedDict()
        # Until this time, the proposal of an evicted decision may still arrive.
        self._incomplete_until = -math.inf
        # Whether a trim has hidden a decision whose proposal may be queued. The next expire() resets this.
        self.has_gap = False
        # Whether `counts` may have the refusal of a plain Command. That is rare, so most need no checksum.
        self.has_plain_refusal = False

    @property
    def is_incomplete(self) -> bool:
        """Whether a decision was evicted or hidden, so that take() may miss it."""
        return self.has_gap or self._time.milliseconds < self._incomplete_until

    def add(self, checksum: int) -> None:
        """Record a decision, and evict the oldest if there are too many."""
        count, _ = self.counts.pop(checksum, (0, 0))
        self.counts[checksum] = count + 1, self._time.milliseconds + self._kept_milliseconds
        if len(self.counts) > _LIMIT_COUNT:
            _, (_, self._incomplete_until) = self.counts.popitem(last=False)

    def expire(self) -> None:
        """Drop the decisions whose proposals have not arrived in time."""
        self.has_gap = False
        while self.counts and next(iter(self.counts.values()))[1] <= self._time.milliseconds:
            self.counts.popitem(last=False)
        self.has_plain_refusal = self.has_plain_refusal and bool(self.counts)

    def forget_anonymous(self) -> None:
        """Drop the decisions without an id, because all their proposals have arrived, or never will."""
        self.counts = OrderedDict((key, value) for key, value in self.counts.items() if key & _HAS_ID)
        self._incomplete_until = -math.inf
        self.has_gap = False

    def take(self, checksum: int) -> bool:
        """Consume one early decision with this checksum, and return whether there was one."""
        count, expiry = self.counts.get(checksum, (0, 0))
        if count > 1:
            self.counts[checksum] = count - 1, expiry
        elif count:
            del self.counts[checksum]
        return count > 0


def values_checksum(command: LogCommand) -> int:
    """Return the checksum for an executed command without an id.

    The checksum covers only the values, because a command's entries do not show its conditions.
    """
    return crc32(b",".join(command.values))


def refusal_checksum(command: LogCommand, *, is_trimmed: bool = False) -> int:
    """Return the checksum for a refused command, or the one that it has in a trimmed slot, which has empty values."""
    append = command if isinstance(command, Append) else Append(command.id, command.values)
    conditions = ascii((append.id, append.if_last_revision, append.after, append.parts))
    values = map(bare, append.values) if append.id else append.values  # A retry may have other headers.
    checksum = crc32(conditions.encode(), crc32(b",".join([b""] * len(append.values) if is_trimmed else values)))
    return checksum | _HAS_ID if append.id else checksum
