"""Cache slots of the log, so that a burst of duplicate proposals or of reads fetches each slot only once."""

from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict

# About how much memory a cache may take: enough for 100,000 small entries.
_LIMIT_BYTES = 32 * 1024 * 1024
# The memory overhead of a slot and of a command, in addition to their content.
_SLOT_BYTES = 500
_COMMAND_BYTES = 135


class SlotCache[T]:
    """A size-bounded cache of the most recently added slots, in any form. It takes this share of the memory limit."""

    def __init__(self, share: float = 1.0) -> None:
        self._share = share
        # Each slot with its end revision and its size, keyed by first revision, in insertion order.
        self._slots: OrderedDict[int, tuple[T, int, int]] = OrderedDict()
        self._first_revisions: list[int] = []
        self._bytes = 0

    def get(self, revision: int) -> T | None:
        """Return the slot that has this revision, or None."""
        index = bisect_right(self._first_revisions, revision)
        if not index:
            return None
        slot, end_revision, _ = self._slots[self._first_revisions[index - 1]]
        return slot if revision < end_revision else None

    def add(self, slot: T, revisions: range, content_bytes: int) -> None:
        """Add a slot whose encoded content has this size, and evict the oldest ones that no longer fit."""
        if revisions.start in self._slots:
            return
        size = _SLOT_BYTES + content_bytes + _COMMAND_BYTES * len(revisions)
        self._slots[revisions.start] = slot, revisions.stop, size
        insort(self._first_revisions, revisions.start)
        self._bytes += size
        while self._bytes > self._share * _LIMIT_BYTES:
            first_revision, (_, _, size) = self._slots.popitem(last=False)
            del self._first_revisions[bisect_left(self._first_revisions, first_revision)]
            self._bytes -= size

    def clear(self) -> None:
        """Drop all slots."""
        self._slots.clear()
        self._first_revisions.clear()
        self._bytes = 0
