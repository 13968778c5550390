"""Cache decoded log slots, so that a burst of duplicate proposals reads and decodes each slot only once."""

from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict

from redpaxos.paxos.storage.reader import DecodedSlot

# About how much memory the cache may take: enough for 100,000 small entries.
_LIMIT_BYTES = 32 * 1024 * 1024
# The memory overhead of a slot and of a command, in addition to their content.
_SLOT_BYTES = 500
_COMMAND_BYTES = 135


class SlotCache:
    """A size-bounded cache of the most recently added slots."""

    def __init__(self) -> None:
        # Each slot and its size, keyed by first revision, in insertion order.
        self._slots: OrderedDict[int, tuple[DecodedSlot, int]] = OrderedDict()
        self._first_revisions: list[int] = []
        self._bytes = 0

    def get(self, revision: int) -> DecodedSlot | None:
        """Return the slot that has this revision, or None."""
        index = bisect_right(self._first_revisions, revision)
        if not index:
            return None
        slot, _ = self._slots[self._first_revisions[index - 1]]
        return slot if revision < slot.first_revision + len(slot.ids) else None

    def add(self, slot: DecodedSlot, value_bytes: int) -> None:
        """Add a slot whose encoded value has this size, and evict the oldest ones that no longer fit."""
        if slot.first_revision in self._slots:
            return
        size = _SLOT_BYTES + value_bytes + _COMMAND_BYTES * len(slot.ids)
        self._slots[slot.first_revision] = slot, size
        insort(self._first_revisions, slot.first_revision)
        self._bytes += size
        while self._bytes > _LIMIT_BYTES:
            first_revision, (_, size) = self._slots.popitem(last=False)
            del self._first_revisions[bisect_left(self._first_revisions, first_revision)]
            self._bytes -= size
