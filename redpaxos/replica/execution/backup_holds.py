"""Keep the log of a backup's moment readable in this node's store, while the cluster continues to trim it.

A trim only raises the horizon. The values, and the notes with a stream's superseded last version, stay in the store
until the purge reaches them. So a backup pauses the purge, and reads the log with the horizon of its moment.

A pause ends if its client stays silent. Nor does it stop ids from expiring, or a repair from copying a purged slot.
Completeness therefore never rests on the pause: is_intact() checks each page that a trim has overtaken.
"""

from collections.abc import Sequence
from typing import NamedTuple

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Entry

# The bounds outlast the pause, so that a client that returns late learns whether the purge has overtaken it.
_REMEMBERED_COUNT = 256


class HeldLog(NamedTuple):
    """The bounds of the log at a backup's moment."""

    horizon: Horizon
    end_revision: int

    def is_intact(self, page: Sequence[Entry], first: int, store_reader: StoreReader) -> bool:
        """Return whether a page that was read from revision `first` still has the entries of the moment."""
        current = store_reader.horizon(LOG)
        if first >= min(self.end_revision, current.first_revision):
            return True
        entries = page[: self.end_revision - first]
        if not entries or any(entry.revision != revision for revision, entry in enumerate(entries, first)):
            return False
        if first < current.first_id_revision:
            # Without its id, a command counts as a duplicate, which renumbers the slot's earlier entries. In the page's
            # other slots, that has left a gap.
            slot = store_reader.learned_at_revision(LOG, first)
            if slot is not None and len(entries_of(slot, store_reader)) != slot.command_count:
                return False
        overtaken = range(self.horizon.first_revision, current.first_revision)
        values = (entry.value for entry in entries if entry.revision in overtaken)
        return all(value and value != trimmed_value(value) for value in values)


class BackupHolds:
    """The logs and pauses of backups, by each backup's number. Times are milliseconds on the node's clock."""

    def __init__(self) -> None:
        self.logs: dict[int, HeldLog] = {}
        self._pause_ends: dict[int, int] = {}

    def remember(self, backup: int, log: HeldLog) -> None:
        """Record the bounds of a backup's log, and forget the oldest bounds if there are too many."""
        self.logs[backup] = log
        if len(self.logs) > _REMEMBERED_COUNT:
            del self.logs[min(self.logs, key=lambda number: number in self._pause_ends)]

    def pause(self, backup: int, now: int, seconds: int) -> None:
        """Set for how long this backup pauses the purge from now on."""
        ends = self._pause_ends | {backup: now + seconds * 1000}
        self._pause_ends = {number: end for number, end in ends.items() if end > now}

    def renew(self, backup: int, now: int, seconds: int) -> bool:
        """Like pause(), unless the backup's pause has ended. Return whether the pause was still in effect."""
        is_in_effect = now < self._pause_ends.get(backup, 0)
        if is_in_effect:
            self.pause(backup, now, seconds)
        return is_in_effect

    def is_purge_paused(self, now: int) -> bool:
        """Return whether any backup pauses the purge."""
        return now < max(self._pause_ends.values(), default=0)
