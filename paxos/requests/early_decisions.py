"""Remember the decisions that a node executed before the published proposal itself arrived.

A proposal and its decision travel on different connections. A late proposal whose id is in the log is simply a repeat.
One without an id, or one that was refused, leaves no such trace, and a follower would keep it and propose it again if
it led next.
"""

from collections import OrderedDict
from zlib import crc32

from redpaxos.paxos.values import Append, LogCommand

_LIMIT_COUNT = 10_000


class EarlyDecisions:
    """Counts the latest such decisions by checksum."""

    def __init__(self) -> None:
        self.counts: OrderedDict[int, int] = OrderedDict()

    def add(self, checksum: int) -> None:
        """Count a decision, and forget the oldest if there are too many."""
        self.counts[checksum] = self.counts.pop(checksum, 0) + 1
        if len(self.counts) > _LIMIT_COUNT:
            self.counts.popitem(last=False)

    def take(self, checksum: int) -> bool:
        """Return whether a decision waits for a proposal with this checksum, and count it as arrived."""
        if checksum not in self.counts:
            return False
        self.counts[checksum] -= 1
        if not self.counts[checksum]:
            del self.counts[checksum]
        return True


def values_checksum(command: LogCommand) -> int:
    """Return the checksum for an executed command without an id. Its entries do not show its conditions."""
    return crc32(b",".join(command.values))


def refusal_checksum(append: Append) -> int:
    """Return the checksum for a refused append."""
    return crc32(ascii((append.id, append.if_last_revision, append.after)).encode(), values_checksum(append))
