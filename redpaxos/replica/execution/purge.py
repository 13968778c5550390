"""Reclaim the space of trimmed entries in this node's store, one page at a time (replica/requests/retention.py).

A slot goes through up to three steps. A purged slot is never proposed or sent as a decision.

1. Its trimmed values are dropped, or replaced by digests if they have an id. A lagging replica can still execute such a
   slot, and derives the same revisions and ids.
2. Once the slot is truncated, snapshots contain its other effects. The slot is then compacted to the tombstones of its
   ids (slots/tombstones.py), or removed if it has no ids. There are too many ids to fit in a snapshot, so the ids stay
   in their slots. The last slot with entries is not compacted, because restarts and other nodes derive the next
   revision from it.
3. The slot and its ids are removed once the ids have expired.

A truncated slot that is not trimmed is reduced to its entries (reducer.py). A wipe comes last (wiper.py).

A slot is never removed while it has the last version of a stream, or the log's last entry with a time. A *stub* then
takes its place: a compacted value without tombstones, and the notes that still matter. Catch-up transfers stubs like
other slots, so snapshots need no versions. A background sweep removes the stubs that later slots have superseded.

A replica that encounters a removed or compacted slot loses its state, and copies a snapshot. It cannot compute the
revisions of the removed slots. It also lacks their ids, so it cannot detect duplicates in later slots until those ids
have expired. The replica therefore learns only from pages, which include the revisions (`Numbering`), until it has
passed both the gap and the slot at which ids last expired. The same holds for the versions and the time of a removed
slot, so each removal also moves that slot, the horizon's `end_slot`, past the slots that may have superseded them.

The store keeps the maximum ever written for each field of a `Horizon`, so a record may omit the fields that do not
advance.

A slot that holds a stream's last version, or the last time, becomes a *stub* instead of being removed. A stub has only
those notes. Catch-up transfers stubs like other slots, so snapshots need no versions. A version is dropped only when a
later slot has superseded it, and each removal raises the horizon past that slot. A replica that has skipped the removed
slot takes its revisions and notes from a peer up to the horizon, and so never derives a version from a stale one.

A backup reads the log with the horizon of its moment, and its node pauses the purge meanwhile. The pause is not
durable, so the node checks each page that a trim has overtaken, and the command checks the horizon of every page.
"""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import takewhile
from typing import get_args

from msgspec.structs import replace

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Begin, Expired, Trimmed, Wipe
from redpaxos.protocol.messages.replicas import SnapshotSaved
from redpaxos.protocol.notes import decode_notes, encode_notes
from redpaxos.protocol.slots.batch import commands_in, decode_skeleton
from redpaxos.protocol.slots.entries import time_in
from redpaxos.protocol.slots.forms import is_kept_for_notes, keeps_commands
from redpaxos.protocol.slots.reading import learned_page
from redpaxos.protocol.slots.rewriting import compacted, stub, without_values
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon, Learned, Purged, Record, Removed
from redpaxos.replica.execution.reducer import Reducer
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.wiper import Wiper

PurgeMessage = Begin | Trimmed | SnapshotSaved | Expired | Wipe

PURGE = "purge"


class Purge:
    """Purges one node's log. Progress is recorded in the store, so purging resumes after a restart."""

    handles = get_args(PurgeMessage)

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._store_reader = store_reader
        self._replica = replica
        self._time = context.time
        self._room = context.room
        self._page_bytes = context.settings.page_bytes
        self._timers = (StartTimer(PURGE, context.settings.snapshot_pause_seconds),)
        # Slots below this one are compacted; None until the value is read from the store.
        self._compacted_end: int | None = None
        # Slots below this one precede the latest trim or this node's startup.
        self._trim_end = 0
        # The slot at which the sweep of the stubs continues.
        self._swept_end = 0
        # The store's truncation when the last snapshot report arrived.
        self._truncated_end = 0
        self._reducer = Reducer(store_reader, self._page_bytes)
        self.wiper = Wiper(store_reader, replica, self._page_bytes)

    def handle(self, source: str, message: PurgeMessage) -> Effects:
        """Purge the next page when the timer expires. Start the timer whenever there may be more to purge."""
        if self._replica.is_without_state and (isinstance(message, Wipe) or not self._room.is_short):
            return NOTHING
        if isinstance(message, Wipe):
            return Effects(timers=self._timers) if self.wiper.begin(message) else NOTHING
        if isinstance(message, SnapshotSaved) and not self._note_truncation():
            return NOTHING
        if isinstance(message, Begin | Trimmed):
            self._trim_end = self._replica.next_slot
        if not isinstance(message, Expired):
            return Effects(timers=self._timers)
        if message.timer != PURGE:
            return NOTHING
        if self._replica.backup_holds.is_purge_paused(self._time.milliseconds):
            return Effects(timers=self._timers)
        horizon = self._store_reader.horizon(LOG)
        if self._replica.is_without_state:
            # The other steps need a snapshot. This one makes room for the rest of the log, which precedes the snapshot.
            return self._write(self._replace_values(horizon))
        # Revisions begin at 1, so no entry is trimmed.
        if horizon.first_revision == 1:
            return self._write(self._reducer.next_records(horizon))
        # This may hit a corrupt row, so it must run before any progress is recorded.
        removed = self._remove_slots(horizon)
        # Compact first, so that an already truncated slot is written only once.
        purged = self._compact_slots(horizon) or self._replace_values(horizon)
        records = [*purged, *removed]
        removals = [record for record in records if isinstance(record, Removed)]
        # The sweep keeps pace with the new stubs, because a page holds more stubs than slots of any other form.
        if any(removal.stub for removal in removals):
            records += self._sweep_stubs(horizon)
        if removals and self._store_reader.last_time():
            records.append(Horizon(LOG, end_slot=self._store_reader.learned_end(LOG)[0]))
        # Trimmed slots come first, because they free more space, and a corrupt row elsewhere must not delay them.
        return self._write(records or self._reducer.next_records(horizon))

    def _note_truncation(self) -> bool:
        """Return whether the store was truncated since the last call.

        A report follows each truncation, but non-members also repeat their reports every second.
        """
        former_end = self._truncated_end
        self._truncated_end = self._store_reader.truncated(LOG)
        return self._truncated_end > former_end

    def _write(self, records: list[Record]) -> Effects:
        """Write a page's records and continue after a pause, or stop if there are none."""
        records = records or self.wiper.next_records()
        return Effects(persist=tuple(records), timers=self._timers) if records or self.wiper.is_active else NOTHING

    def _page_from(self, slot: int, revision: int) -> list[Learned]:
        """Return the next page, or only its first slot if that has an entry at or after `revision`.

        Each truncation starts the purge again, which then usually stops at the same slot as before.
        """
        first = self._store_reader.learned(LOG, slot, 0)
        return (
            learned_page(LOG, slot, self._page_bytes, self._store_reader) if _ending_before(first, revision) else first
        )

    def _replace_values(self, horizon: Horizon) -> list[Record]:
        """Return the records that drop the trimmed values of the next page."""

        def is_affected(slot: Learned) -> bool:
            # Refused and duplicate commands have no revision, so only a later trim drops them.
            is_trimmed_whole = slot.first_revision + slot.command_count <= horizon.first_revision
            return slot.first_revision < horizon.first_revision or (is_trimmed_whole and slot.slot < self._trim_end)

        affected = list(takewhile(is_affected, self._page_from(horizon.purged_slot, horizon.first_revision)))
        records = [record for slot in affected for record in self._without_values(slot, horizon)]
        # A slot that is only partly trimmed has to be purged again later, so the horizon does not pass it.
        done = _ending_before(affected, horizon.first_revision)
        # The store keeps the maximum of each horizon field, so the other fields are unaffected.
        return [*records, Horizon(LOG, purged_slot=done[-1].slot + 1)] if done else records

    def _without_values(self, slot: Learned, horizon: Horizon) -> list[Record]:
        """Return the record that drops a slot's trimmed values, if there are any."""
        if not keeps_commands(slot.value):
            return []
        value = without_values(slot, horizon.first_revision, self._store_reader)
        # The value is unchanged if the slot was already purged to the same revision.
        return [] if value == slot.value else [Purged(LOG, slot.slot, value)]

    def _compact_slots(self, horizon: Horizon) -> list[Record]:
        """Return the records that reduce the next truncated and trimmed slots to their tombstones."""
        truncated = self._store_reader.truncated(LOG)
        if self._compacted_end is None:
            self._compacted_end = self._find_compacted_end(truncated, horizon)
        last_revision = self._store_reader.learned_end(LOG)[1] - 1
        end_revision = min(horizon.first_revision, last_revision)
        page = [slot for slot in self._page_from(self._compacted_end, end_revision) if slot.slot < truncated]
        done = _ending_before(page, end_revision)
        if not done:
            return []
        self._compacted_end = done[-1].slot + 1
        records = [record for slot in done for record in self._compact(slot, horizon)]
        return [*records, Horizon(LOG, purged_slot=self._compacted_end)]

    def _compact(self, slot: Learned, horizon: Horizon) -> list[Record]:
        """Return the record that reduces a slot to its tombstones. A slot without tombstones is removed instead."""
        # _remove_slots() handles slots whose ids have all expired.
        if slot.first_revision + slot.command_count <= horizon.first_id_revision:
            return []
        if not _may_be_compacted(slot, horizon):
            return self._without_values(slot, horizon)
        value = compacted(slot, self._store_reader)
        if value is None:
            return [self._removal(slot, ids=())]
        return [Purged(LOG, slot.slot, value)]

    def _find_compacted_end(self, truncated: int, horizon: Horizon) -> int:
        """Return the slot at which compaction resumes after a restart. Compaction goes in order, so this bisects."""

        def is_uncompacted(first_slot: int) -> bool:
            # A page of 0 bytes has one record: the first at or after this slot.
            return all(_may_be_compacted(slot, horizon) for slot in self._store_reader.learned(LOG, first_slot, 0))

        # Compaction also advances `purged_slot`, so it must not skip a slot that still has its values.
        return bisect_left(range(min(truncated, horizon.purged_slot)), True, key=is_uncompacted)

    def _remove_slots(self, horizon: Horizon) -> list[Record]:
        """Return the records that remove the next truncated slots whose ids have all expired."""
        # No id has expired yet.
        if horizon.first_id_revision <= 1:
            return []
        truncated = self._store_reader.truncated(LOG)
        page = self._page_from(horizon.removed_slot, horizon.first_id_revision)
        done = _ending_before([slot for slot in page if slot.slot < truncated], horizon.first_id_revision)
        removals = [self._removal(slot, _ids_in(slot)) for slot in done]
        return [*removals, Horizon(LOG, removed_slot=done[-1].slot + 1)] if done else []

    def _sweep_stubs(self, horizon: Horizon) -> list[Record]:
        """Return the records that remove or shorten the superseded stubs in the next page, going round the log."""
        end_slot = max(horizon.removed_slot, self._compacted_end or 0)
        page = self._store_reader.learned(LOG, self._swept_end, self._page_bytes)
        has_more = bool(page) and page[-1].slot + 1 < end_slot
        self._swept_end = page[-1].slot + 1 if has_more else 0
        removals = [(slot, self._removal(slot, ids=())) for slot in page if is_kept_for_notes(slot.value)]
        return [removal for slot, removal in removals if not removal.stub or removal.notes != slot.notes]

    def _removal(self, slot: Learned, ids: tuple[str, ...]) -> Removed:
        """Return the record that removes a slot and these ids. It leaves a stub if later entries need the slot."""
        store_reader = self._store_reader
        end_revision = slot.first_revision + slot.command_count
        removal = Removed(LOG, slot.slot, slot.first_revision, end_revision, ids)
        notes = decode_notes(slot.notes)
        heads = [run for run in notes.runs if run.last_version >= store_reader.last_version(run.stream)]
        is_last = end_revision == store_reader.learned_end(LOG)[1]
        has_last_time = is_last and time_in(slot, end_revision - 1) > 0
        if not heads and not has_last_time:
            return removal
        return replace(removal, stub=stub(slot), notes=encode_notes(heads, notes.times[-1:]))


def _may_be_compacted(slot: Learned, horizon: Horizon) -> bool:
    """Return whether a slot can be compacted: it is not compacted yet, and none of its ids has expired.

    The store might no longer know the revision of an expired id.
    """
    return slot.first_revision >= horizon.first_id_revision and keeps_commands(slot.value)


def _ending_before(slots: Sequence[Learned], revision: int) -> list[Learned]:
    """Return the leading slots whose entries are all below this revision."""
    return list(takewhile(lambda slot: slot.first_revision + slot.command_count <= revision, slots))


def _ids_in(slot: Learned) -> tuple[str, ...]:
    """Return the ids of a slot's commands."""
    return tuple(command.id for command in commands_in(decode_skeleton(slot.value)))
