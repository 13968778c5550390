"""The disk reserve, which keeps a growing log from stopping the nodes.

An event loop is *short* of space while its disk has less free than the reserve. New entries need a leader that is not
short, and a quorum of acceptors that are not. All other slots are small, and may use the reserve, so workers, locks,
keys and trims continue. A leader that is short looks for a successor (election/leadership_transfer.py).

While the others have room, the log keeps growing. So an event loop that has used half of its reserve is *exhausted*,
and *rests*: it ignores new slots, which Paxos cannot tell from lost messages. An acceptor rests only while the leader
says that it has a quorum with room. A learner rests unless its node leads or campaigns. It still follows the leader's
trims, and catches up once they have freed its disk (execution/reclaiming.py).
"""

from collections.abc import Set

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.messages.wire import Heartbeat

RESERVE_BYTES = 256 * 1024 * 1024
# The reserve takes at most this fraction of a small volume.
_RESERVE_SHARE = 1 / 3
# A shortage ends only at this multiple of the reserve, so that leadership does not pass back and forth at the limit.
_RECOVERY_FACTOR = 1.125


def reserve_of(disk_bytes: int) -> int:
    """Return the reserve for a disk of this size."""
    return min(RESERVE_BYTES, int(disk_bytes * _RESERVE_SHARE))


class Room:
    """What the roles of one event loop know about disk space. The event loop measures its own disk."""

    def __init__(self) -> None:
        self.is_short = False
        self.is_exhausted = False
        # The ballot and the `has_room` of the latest leader's last heartbeat.
        self._leader = ZERO
        self._has_leader_room: bool | None = None
        # Whether the local proposer leads or campaigns.
        self.is_proposing = False
        # While this node leads: the acceptors that are short, and whether it refuses new entries.
        self.short_members: Set[str] = frozenset()
        self.refuses_entries = False

    def note_disk(self, disk_bytes: int, free_bytes: int) -> None:
        """Record a measurement of the event loop's disk."""
        reserve_bytes = reserve_of(disk_bytes)
        self.is_short = free_bytes < reserve_bytes * (_RECOVERY_FACTOR if self.is_short else 1)
        self.is_exhausted = free_bytes < reserve_bytes / 2

    def note_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Record whether the leader takes new entries, unless a later leader is known."""
        if heartbeat.ballot >= self._leader:
            self._leader = heartbeat.ballot
            self._has_leader_room = heartbeat.has_room

    @property
    def may_append(self) -> bool:
        """Whether this leader may propose entries. If it neither may nor refuses them, they wait for a successor."""
        return not (self.is_short or self.refuses_entries)

    @property
    def is_tight(self) -> bool:
        """Whether this replica should keep nothing that it could delete, for its own sake or for the acceptors'."""
        return self.is_short or bool(self.short_members) or self.is_cluster_full

    @property
    def is_cluster_full(self) -> bool:
        """Whether the leader takes no new entries."""
        return self._has_leader_room is False

    @property
    def learner_rests(self) -> bool:
        """Whether the log's learner ignores new slots."""
        return self.is_exhausted and not self.is_proposing

    def acceptor_rests(self, ballot: Ballot) -> bool:
        """Return whether the log's acceptor ignores a proposal at this ballot."""
        return self.is_exhausted and ballot == self._leader and self._has_leader_room is True

    def report(self) -> dict[str, bool]:
        """Return the fields for the event loop's report."""
        return {name: True for name in ("is_short", "is_exhausted", "refuses_entries") if getattr(self, name)}
