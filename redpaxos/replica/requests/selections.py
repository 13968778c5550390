"""Reads one page of the log's entries from a store: all entries, those of one stream, or those with a prefix.

A page ends when it is full, or when reading it has cost so much that writes should not wait any longer. So a page may
be short, and a filtered page may be empty. Its `next_position` says where to continue.

The cost of a stream's page depends only on the entries in it. The store maps each version to its revision, and the
notes of that slot say which of its appends to read. A read by prefix, or by one of a consumer's workers, searches the
notes, and skips the slots without a match. For a rare prefix, the store's index of names says which notes to read.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence

from redpaxos.machines.kv.consumers import SHARD_COUNT, shard_of
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.log import PackedSlot, SelectedPage, Selection
from redpaxos.protocol.notes import Run, decode_notes, decode_times
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.slots.packed_entries import skeletons_of, with_values
from redpaxos.protocol.slots.packed_pages import for_page, has_only_entries
from redpaxos.protocol.slots.whole_slot import WholeSlot
from redpaxos.protocol.store.reader import NotesPage, SlotView, StoreReader
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Entry, unpacked_size
from redpaxos.replica.execution.erasures import Erasures

# The number of entries in a page without a `limit`.
_PAGE_ENTRY_COUNT = 1000
# The store is read in steps of this size.
_SCAN_BYTES = 32 * 1024
# The steps through the notes grow between these sizes, because a frequent prefix fills its page early.
_FIRST_NOTES_BYTES = 4 * 1024
_MOST_NOTES_BYTES = 128 * 1024
# Looking up a slot costs about as much as reading this many in order.
_SLOTS_PER_LOOKUP = 4
# The components of a page's estimated cost to the node.
_READ_SECONDS = 500e-6
_SLOT_SECONDS = 12e-6
_LOOKUP_SECONDS = 24e-6
_NOTES_SECONDS = 2e-6
_INDEX_SECONDS = 100e-6
_ENTRY_SECONDS = 1e-6
_SEARCHED_BYTE_SECONDS = 2e-9
_BYTE_SECONDS = 8e-9
# A page ends with the slot that reaches this cost, which bounds how long a write waits behind it. Each read also waits
# for the writes in flight, so with much smaller pages a consumer could not catch up with a busy publisher.
_PAGE_SECONDS = 0.02


class PageReader:
    """Reads one page, and estimates what that has cost."""

    def __init__(self, selection: Selection, limit_bytes: int, store_reader: StoreReader) -> None:
        self.cost_seconds = _READ_SECONDS
        self._selection = selection
        self._unwanted_shards = frozenset(() if selection.shards_by_revision else selection.unwanted_shards)
        self._store_reader = store_reader
        self._limit_count = selection.limit or _PAGE_ENTRY_COUNT
        self._left_bytes = limit_bytes
        self._entries: list[Entry] = []
        self._slots: list[PackedSlot] = []
        self._erasures = Erasures()
        self._first_revision = store_reader.horizon(LOG).first_revision
        self._end_revision = max(store_reader.learned_end(LOG)[1], self._first_revision)

    def read(self, erasures: Erasures, number: int = 0) -> SelectedPage:
        """Return the page. `number` is the number of the request."""
        return self._read_stream(number, erasures) if self._selection.stream else self._read_log(number, erasures)

    def interim_page(self, number: int) -> SelectedPage | None:
        """Return a page that continues at the requested position, or None if the request is for the oldest entry.

        The page does not say what is trimmed, because a client would compare that with the entries that it lacks.
        """
        selection = self._selection
        position = selection.position
        if not position and not selection.is_backwards:
            return None
        if not selection.stream:
            return SelectedPage(number, (), 0, self._end_revision, position)
        last = self._store_reader.last_version(selection.stream)
        if selection.is_backwards:
            position = min(position or last, last)
        return SelectedPage(number, (), 0, self._end_revision, position if position <= last else 0, 0, last)

    @property
    def _is_full(self) -> bool:
        return self.cost_seconds >= _PAGE_SECONDS or self._left_bytes <= 0 or len(self._entries) >= self._limit_count

    def _charge(self, read_bytes: int, entry_count: int) -> None:
        self.cost_seconds += _SLOT_SECONDS + entry_count * _ENTRY_SECONDS + read_bytes * _BYTE_SECONDS

    def _add(self, entries: list[Entry]) -> None:
        self._entries += entries
        for entry in entries:
            self._left_bytes -= len(entry.value) + len(entry.id) + len(entry.stream)

    # ---- the log -----------------------------------------------------------------------------------------------------

    def _read_log(self, number: int, erasures: Erasures) -> SelectedPage:
        self._erasures = erasures
        first = self._first_revision
        end = self._end_revision
        start = self._selection.position or first
        if start < first:
            return SelectedPage(number, (), first, end, is_trimmed=True)
        if self._selection.since:
            # Times never decrease, so a binary search works.
            start += bisect_left(range(start, end), self._selection.since, key=self._time_at)
        next_revision = self._select(start, end) if start < end else start
        if len(self._entries) > self._limit_count:
            next_revision = self._entries[self._limit_count].revision
        entries = self._entries[: self._limit_count]
        if self._selection.shards_by_revision:
            unwanted = frozenset(self._selection.unwanted_shards)
            entries = [entry for entry in entries if entry.revision % SHARD_COUNT not in unwanted]
        return SelectedPage(number, erasures.hide(tuple(entries)), first, end, next_revision, slots=tuple(self._slots))

    def _time_at(self, revision: int) -> int:
        self.cost_seconds += _LOOKUP_SECONDS
        return self._view_of(revision).time_of(revision)

    def _select(self, start: int, end: int) -> int:
        """Like _scan(), but in the cheapest way for the selection."""
        if self._selection.prefix:
            return self._find(start, end)
        # The notes omit the entries without a stream, so the worker that wants those has to read every slot.
        if shard_of("") in self._unwanted_shards:
            return self._search(start, end)
        return self._scan(start, end)

    def _find(self, start: int, end: int) -> int:
        """Like _search(), but skip the notes in which the store's index has no stream with the prefix."""
        while True:
            matches = self._store_reader.find_prefix(self._selection.prefix, range(start, end), self._limit_count)
            if matches.revisions is None:
                start = self._search(start, matches.end_revision)
            else:
                start = self._read_matches(matches.revisions, start, matches.end_revision)
            if start >= end or self._is_full:
                return start
            self.cost_seconds += _INDEX_SECONDS

    def _read_matches(self, revisions: list[int], start: int, end: int) -> int:
        """Like _scan(), but read only from the slots with these revisions."""
        for revision in revisions:
            if revision < start:
                continue
            page = self._store_reader.notes_from(revision, 1)
            self.cost_seconds += _LOOKUP_SECONDS
            start = self._look_up(page.notes, start, page.end_revision)
            if self._is_full:
                return start
        return max(start, end)

    def _search(self, start: int, end: int) -> int:
        """Like _scan(), but skip the slots whose notes have no selected stream."""
        # A name is part of the encoded notes, so most of them need no decoding.
        encoded_prefix = self._selection.prefix.encode()
        step_bytes = _FIRST_NOTES_BYTES
        while True:
            page = self._store_reader.notes_from(start, step_bytes)
            candidates = [notes for notes in page.notes if encoded_prefix in notes]
            if self._is_dense(page, candidates, start):
                start = self._scan(start, page.end_revision)
            else:
                start = self._look_up(candidates, start, page.end_revision)
            self.cost_seconds += len(page.notes) * _NOTES_SECONDS + page.plain_count * _SLOT_SECONDS
            self.cost_seconds += sum(map(len, page.notes)) * _SEARCHED_BYTE_SECONDS
            if start >= end or self._is_full:
                return start
            step_bytes = min(2 * step_bytes, _MOST_NOTES_BYTES)

    def _is_dense(self, page: NotesPage, candidates: list[bytes], start: int) -> bool:
        """Return whether so much of a page is selected that reading its slots in order costs less than lookups."""
        entry_count = page.end_revision - start
        if prefix := self._selection.prefix.encode():
            is_frequent = 2 * sum([notes.count(prefix) for notes in candidates]) > entry_count
        else:
            is_frequent = len(candidates) > page.plain_count
        # One of many workers wants nothing from most small slots.
        wanted_count = entry_count * (1 - len(self._unwanted_shards) / SHARD_COUNT)
        return is_frequent and _SLOTS_PER_LOOKUP * wanted_count > len(page.notes)

    def _look_up(self, candidates: list[bytes], start: int, end: int) -> int:
        """Like _scan(), but read only from the slots with these notes."""
        for notes in candidates:
            self.cost_seconds += len(notes) * _BYTE_SECONDS
            if runs := self._selected(decode_notes(notes).runs, start):
                self._add(self._entries_in(self._view_of(runs[0].revision), runs))
                if self._is_full:
                    return runs[-1].revision + runs[-1].count
        return end

    def _selected(self, runs: Sequence[Run], start: int) -> list[Run]:
        """Return the runs of the entries that have the prefix and a wanted shard, from this revision on."""
        prefix = self._selection.prefix
        if unwanted := self._unwanted_shards:
            runs = [run for run in runs if shard_of(run.stream) not in unwanted]
        runs = [run for run in runs if run.stream.startswith(prefix)]
        if not runs or runs[0].revision >= start:
            return runs
        return [run.part(start - run.revision, run.count) for run in runs if run.revision + run.count > start]

    def _scan(self, start: int, end: int) -> int:
        """Add the selected entries between these revisions, and return the first revision that was not scanned."""
        next_revision = start
        for slot in self._slots_from(start):
            self._charge(unpacked_size(slot.value), slot.command_count)
            runs = self._filtered(slot, start)
            wanted = self._wanted_revisions(slot, start, runs) if self._may_carry(slot) else ()
            packed = for_page(slot, wanted)
            if packed and len(self._entries) + len(wanted) <= self._limit_count:
                self._slots.append(packed)
                self._limit_count -= len(wanted)
                self._left_bytes -= unpacked_size(slot.value)
            elif packed and (self._entries or self._slots):
                self._limit_count = len(self._entries)  # The page is full, and the next one can carry this slot.
                return next_revision
            elif runs is None:
                self._add_all(slot, start)
            elif runs:
                self._add(WholeSlot(slot, decode_times(slot.notes)).entries(runs))
            next_revision = max(next_revision, slot.first_revision + slot.command_count)
            if self._is_full or next_revision >= end:
                return next_revision
        raise _missing(next_revision)

    def _add_all(self, slot: Learned, start: int) -> None:
        """Add a slot's entries from this revision on, up to the first one that exceeds the page's limit."""
        self._left_bytes -= unpacked_size(slot.value)
        entries = entries_of(slot, self._store_reader) if slot.command_count else ()
        later = [entry for entry in skeletons_of(entries) if entry.revision >= start]
        self._entries += with_values(later[: self._limit_count - len(self._entries) + 1], entries)

    def _may_carry(self, slot: Learned) -> bool:
        """Return whether the client takes this slot as it is stored, and may read every value in it."""
        if not self._selection.takes_slots or slot.first_revision < self._first_revision or not has_only_entries(slot):
            return False
        return not self._erasures.has_any(range(slot.first_revision, slot.first_revision + slot.command_count))

    def _wanted_revisions(self, slot: Learned, start: int, runs: list[Run] | None) -> Sequence[int]:
        """Return a slot's selected revisions from this one on. `runs` is the result of _filtered()."""
        revisions: Sequence[int] = range(max(start, slot.first_revision), slot.first_revision + slot.command_count)
        if runs is not None and sum([run.count for run in runs]) < len(revisions):
            revisions = [revision for run in runs for revision in range(run.revision, run.revision + run.count)]
        if self._selection.shards_by_revision and self._selection.unwanted_shards:
            unwanted = frozenset(self._selection.unwanted_shards)
            revisions = [revision for revision in revisions if revision % SHARD_COUNT not in unwanted]
        return revisions

    def _filtered(self, slot: Learned, start: int) -> list[Run] | None:
        """Return a slot's selected runs from this revision on, or None if the page gets all its entries."""
        if not self._selection.prefix and not self._unwanted_shards:
            return None
        runs = decode_notes(slot.notes).runs
        wants_plain = not self._selection.prefix and shard_of("") not in self._unwanted_shards
        if wants_plain and sum([run.count for run in runs]) < slot.command_count:
            return None  # Entries without a stream have no runs.
        return self._selected(runs, start)

    def _slots_from(self, revision: int) -> Iterator[Learned]:
        """Yield the stored slots, starting at the slot of this revision."""
        first = self._store_reader.learned_at_revision(LOG, revision)
        slots = [first] if first else []
        while slots:
            yield from slots
            slots = self._store_reader.learned(LOG, slots[-1].slot + 1, _SCAN_BYTES)

    def _view_of(self, revision: int) -> SlotView:
        view = self._store_reader.view_at_revision(revision)
        if view is None:
            raise _missing(revision)
        return view

    def _entries_in(self, view: SlotView, runs: list[Run]) -> list[Entry]:
        entries = view.entries(runs)
        self.cost_seconds += _LOOKUP_SECONDS
        self._charge(view.read_bytes, len(entries))
        return entries

    # ---- one stream --------------------------------------------------------------------------------------------------

    def _read_stream(self, number: int, erasures: Erasures) -> SelectedPage:
        selection = self._selection
        last = self._store_reader.last_version(selection.stream)
        first = self._first_kept(1, last)
        if selection.is_backwards:
            versions = range(min(selection.position or last, last), first - 1, -1)
        else:
            versions = range(selection.position or first, last + 1)
        # An unfinished restore has not trimmed the log yet, and may have skipped versions between those that it has.
        if versions and not self._revision_of(versions.start):
            first = self._first_kept(versions.start, last)
        is_trimmed = selection.position > 0 and versions.start in range(1, first)
        while versions and not is_trimmed and not self._is_full:
            revision = self._revision_of(versions.start)
            if not revision:
                break
            versions = versions[self._add_from_slot(revision, versions[: self._limit_count - len(self._entries)]) :]
        next_version = versions.start if versions and not is_trimmed else 0
        revisions = self._first_revision, self._end_revision
        return SelectedPage(
            number, erasures.hide(tuple(self._entries)), *revisions, next_version, first, last, is_trimmed
        )

    def _first_kept(self, version: int, last: int) -> int:
        """Return this version if the store has its entry, or else the end of the trimmed versions around it."""
        if self._revision_of(version) >= self._first_revision:
            return version
        # Revisions increase with versions, and a version whose revision the store has dropped gives 0.
        return version + bisect_left(range(version, last + 1), self._first_revision, key=self._revision_of)

    def _revision_of(self, version: int) -> int:
        return self._store_reader.revision_of_version(self._selection.stream, version)

    def _add_from_slot(self, revision: int, versions: range) -> int:
        """Add the first of these versions, which has this revision, and those near it. Return their number."""
        stream = self._selection.stream
        view = self._view_of(revision)
        ascending = versions[:: versions.step]
        runs = [
            run.part(ascending.start - run.version, ascending.stop - run.version)
            for run in view.runs_around(revision)
            if run.stream == stream and ascending.start - run.count < run.version < ascending.stop
        ]
        entries = self._entries_in(view, runs)[:: versions.step]
        if not entries or entries[0].version != versions.start:
            raise InvariantViolation(f"version {versions.start} of stream {stream!r} is not in slot {view.slot}")
        self._add(entries)
        return len(entries)


def _missing(revision: int) -> InvariantViolation:
    return InvariantViolation(f"revision {revision} is neither trimmed nor in the store")
