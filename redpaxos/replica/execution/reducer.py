"""Reduce each truncated slot to the commands that became entries, as a step of the purge (purge.py).

A slot with entries outlasts truncation, but its other contents are then useless: refused and duplicate commands changed
nothing, and snapshots contain the effects of its operations. A *reduced* slot lacks those contents. It keeps its
revisions, its notes and the checksum of its chosen value, so reads, backups and the log's hash are unaffected.

Like a compacted slot, a reduced slot is never executed or voted for, and a store holds one only below its truncation.

The reducer passes over the log once, and the store records how far it has come. On its way it has the store repack the
slots that were already trimmed when the node started, because release 8 left their pages almost empty.

About 3 bytes remain of each dropped request. A node does not rewrite a slot for key-value writes that take less than an
eighth of it.
"""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.reading import learned_page
from redpaxos.protocol.slots.rewriting import reduced
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon, Purged, Record, ReducedThrough

# Each trimmed slot may occupy a whole page of the database, so a step repacks only about a hundred.
_REPACKED_BYTES = 16 * 1024


class Reducer:
    """Reduces the truncated slots of one node's log."""

    def __init__(self, store_reader: StoreReader, page_bytes: int) -> None:
        self._store_reader = store_reader
        self._page_bytes = page_bytes
        # An earlier release may have trimmed the slots below this one.
        self._sparse_end = store_reader.horizon(LOG).purged_slot

    def next_records(self, horizon: Horizon) -> list[Record]:
        """Return the records for the next page, or none if every truncated slot has been visited."""
        first_slot = self._store_reader.reduced_end(LOG)
        if first_slot < self._sparse_end:
            page = self._store_reader.learned(LOG, first_slot, _REPACKED_BYTES)
            end_slot = min(page[-1].slot + 1, self._sparse_end) if page else self._sparse_end
            return [ReducedThrough(LOG, end_slot, repacks=True)]
        truncated = self._store_reader.truncated(LOG)
        if first_slot >= truncated:
            return []
        page = learned_page(LOG, max(first_slot, horizon.purged_slot), self._page_bytes, self._store_reader)
        end_slot = min(page[-1].slot + 1, truncated) if page else truncated
        # The other steps of the purge rewrite the slots with trimmed entries, whose ids may have expired.
        untrimmed = [slot for slot in page if slot.slot < end_slot and slot.first_revision >= horizon.first_revision]
        purged = [Purged(LOG, slot.slot, value) for slot in untrimmed if (value := reduced(slot, self._store_reader))]
        return [*purged, ReducedThrough(LOG, end_slot)]
