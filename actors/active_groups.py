"""Keep the role groups of decrees in memory as long as they are used.

Everything that a role group must not forget is in the store. So one that waits for nothing can be evicted, and is made
again when needed.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable

from redpaxos.actors.timers import Timers
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.paxos.storage.records import Learned, Record, Voted

# The records that have a value.
_VALUED = (Voted, Learned)
# Eviction begins above so many role groups, or above so many bytes of values in them.
_ROLE_GROUP_COUNT = 1024
_DECREE_BYTES = 64 * 1024 * 1024


class ActiveGroups:
    """The role groups in memory. Each is made when its group gets the first message."""

    def __init__(self) -> None:
        # Least recently used first. The whole state of every other decree is in the store.
        self._active_groups: OrderedDict[str, RoleGroup] = OrderedDict()
        # The bytes of the values that the role group of each decree keeps in memory.
        self._bytes: Counter[str] = Counter()
        self._all_bytes = 0

    def __len__(self) -> int:
        return len(self._active_groups)

    def __contains__(self, group: str) -> bool:
        return group in self._active_groups

    def find(self, group: str) -> RoleGroup | None:
        """Return the role group of this decree if it is in memory, and note that it is used."""
        role_group = self._active_groups.get(group)
        if role_group is not None:
            self._active_groups.move_to_end(group)
        return role_group

    def add(self, group: str, role_group: RoleGroup, records: Iterable[Record]) -> None:
        """Keep a new role group, which has these stored records in memory."""
        self._active_groups[group] = role_group
        self.count_bytes(group, records)

    def count_bytes(self, group: str, records: Iterable[Record]) -> None:
        """Count the values in these records, which the group's roles keep in memory."""
        for record in records:
            if isinstance(record, _VALUED):
                self._bytes[group] += len(record.value)
                self._all_bytes += len(record.value)

    def evict_idle(self, timers: Timers) -> None:
        """Evict the least recently used role groups without a timer, if too many or too large ones are in memory.

        The actor calls this when everything is written.
        """
        if len(self._active_groups) <= _ROLE_GROUP_COUNT and self._all_bytes <= _DECREE_BYTES:
            return
        # A quarter of the room is freed, so that the next calls need not search again.
        kept_count = _ROLE_GROUP_COUNT * 3 // 4
        kept_bytes = _DECREE_BYTES * 3 // 4
        # A role group with a running timer waits for something, so it has to stay.
        busy = timers.groups()
        for group in [group for group in self._active_groups if group not in busy]:
            if len(self._active_groups) <= kept_count and self._all_bytes <= kept_bytes:
                return
            del self._active_groups[group]
            self._all_bytes -= self._bytes.pop(group, 0)
