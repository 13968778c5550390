"""Answer reads from the log's newest slots, which are in the journal but not yet in the database."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from operator import attrgetter

from msgspec.structs import replace

from redpaxos.protocol.store.records import Learned

_SLOT = attrgetter("slot")
_FIRST_REVISION = attrgetter("first_revision")


class LogTail:
    """The buffered slots that follow all slots in the database, in order."""

    def __init__(self) -> None:
        self.slots: list[Learned] = []
        self._with_entries: list[Learned] = []

    def append(self, record: Learned, stored_end: tuple[int, int]) -> bool:
        """Add a slot if it follows all others, and return whether it does.

        `stored_end` is the slot and the revision at which an empty tail begins.
        """
        if self.slots:
            last = self.slots[-1]
            stored_end = last.slot + 1, last.first_revision + last.command_count
        if record.slot < stored_end[0] or record.first_revision < stored_end[1]:
            return False
        self.slots.append(record)
        if record.command_count:
            self._with_entries.append(record)
        return True

    def covers(self, first_slot: int) -> bool:
        """Return whether the database is known to have no slot from this one on."""
        return bool(self.slots) and self.slots[0].slot <= first_slot

    def slots_from(self, first_slot: int) -> Iterator[Learned]:
        """Yield the slots from this one on."""
        for index in range(bisect_left(self.slots, first_slot, key=_SLOT), len(self.slots)):
            yield _as_stored(self.slots[index])

    def at_revision(self, revision: int) -> Learned | None:
        """Return the last slot with entries that begins at or before this revision, or None."""
        index = bisect_right(self._with_entries, revision, key=_FIRST_REVISION)
        return _as_stored(self._with_entries[index - 1]) if index else None

    @property
    def first_revision(self) -> int | None:
        """The revision of the first entry, or None if no slot has entries."""
        return self._with_entries[0].first_revision if self._with_entries else None


def _as_stored(record: Learned) -> Learned:
    """Return the record without the fields that the database does not return."""
    return replace(record, new_ids=(), last_time=0)
