"""Remove erased values from the stored slots, as the last step of the purge (purge.py).

Only truncated slots are rewritten, and they become reduced slots, which are never executed or voted for.

Each wipe reads all slots, and keeps no progress on disk. The other steps of the purge visit a slot only once, so they
miss a row that a repair has brought back, and a refused command in any slot may hold a copy of an erased value. Reading
also reveals a damaged row, which cannot be rewritten until it is repaired.

The slots include the compaction that the wipe has requested, so a pass begins by wiping the compacted changes of keys.
"""

from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Wipe
from redpaxos.protocol.slots.forms import keeps_commands
from redpaxos.protocol.slots.reading import learned_page
from redpaxos.protocol.slots.rewriting import reduced, without_erased, without_values
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned, Purged, Record
from redpaxos.replica.execution.replica import Replica

# Most slots are only read, so a step covers several pages.
_PAGE_COUNT = 4


class Wiper:
    """Makes one pass over the log for each `Wipe` that differs from the previous one."""

    def __init__(self, store_reader: StoreReader, replica: Replica, page_bytes: int) -> None:
        self._store_reader = store_reader
        self._replica = replica
        self._step_bytes = _PAGE_COUNT * page_bytes
        self._wipe = Wipe(0, 0)
        self._next_slot = 0
        self.rewritten_count = 0

    @property
    def is_active(self) -> bool:
        """Whether a pass is in progress."""
        return self._next_slot < self._wipe.end_slot

    def has_finished(self, wipe: Wipe) -> bool:
        """Return whether all records of this pass have been returned."""
        return wipe == self._wipe and not self.is_active

    def begin(self, wipe: Wipe) -> bool:
        """Begin a new pass if its slots are executed and truncated. Return whether it has begun."""
        ready_end = min(self._replica.next_slot, self._store_reader.truncated(LOG))
        if wipe == self._wipe or ready_end < wipe.end_slot:
            return False
        self._wipe = wipe
        self._next_slot = 0
        store = self._replica.executor.key_value or KeyValue()
        store.wipe_history()
        return True

    def next_records(self) -> list[Record]:
        """Return the records for the next slots. At a damaged row, this raises and makes no progress."""
        if not self.is_active:
            return []
        end_slot = self._wipe.end_slot
        first_revision = self._store_reader.horizon(LOG).first_revision
        page = learned_page(LOG, self._next_slot, self._step_bytes, self._store_reader)
        slots = [slot for slot in page if slot.slot < end_slot and keeps_commands(slot.value)]
        values = [(slot, self._cleaned(slot, first_revision)) for slot in slots]
        self._next_slot = page[-1].slot + 1 if page else end_slot
        records: list[Record] = [Purged(LOG, slot.slot, value) for slot, value in values if value != slot.value]
        self.rewritten_count += len(records)
        return records

    def _cleaned(self, slot: Learned, first_revision: int) -> bytes:
        """Return a slot's value with no other values than those of its readable entries."""
        store_reader = self._store_reader
        if slot.first_revision < first_revision or not slot.command_count:
            value = without_values(slot, first_revision, store_reader)
        else:
            value = reduced(slot, store_reader) or slot.value
        # The revisions of trimmed entries are unreliable once their ids have expired.
        untrimmed = range(max(slot.first_revision, first_revision), slot.first_revision + slot.command_count)
        erasures = self._replica.executor.erasures
        erased = {revision for revision in untrimmed if revision in erasures}
        return without_erased(replace(slot, value=value), erased, store_reader) if erased else value
