"""Decodes some entries of a slot that has been read whole."""

from collections.abc import Sequence

import msgspec

from redpaxos.protocol.notes import Notes, Run, decode_notes
from redpaxos.protocol.slots.entries import decode_lazily
from redpaxos.protocol.slots.packs import packs_of
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Append, Entry, unpacked_size

_decode_append = msgspec.msgpack.Decoder(Append).decode


class WholeSlot:
    """A SlotView (store/reader.py) of a slot in memory. It decodes only the appends that are asked for."""

    def __init__(self, learned: Learned, notes: Notes | None = None) -> None:
        """`notes` are the slot's notes, if the caller has already decoded them."""
        self.slot = learned.slot
        self.read_bytes = unpacked_size(learned.value) + len(learned.notes)
        self._batch = decode_lazily(learned.value)
        self._packs = packs_of(learned.value, learned.slot)
        self._notes = notes or decode_notes(learned.notes)

    def runs_around(self, revision: int) -> Sequence[Run]:
        """Return all runs."""
        return self._notes.runs

    def time_of(self, revision: int) -> int:
        """Return the time of the entry with this revision."""
        return self._notes.time_of(revision, self._batch.time)

    def entries(self, runs: Sequence[Run]) -> list[Entry]:
        """Return the entries of these runs."""
        batch = self._batch
        entries: list[Entry] = []
        action_index = -1
        for run in runs:
            # The runs of one append are adjacent.
            if run.action_index != action_index:
                action_index = run.action_index
                append = _decode_append(batch.actions[action_index])
            time = self._notes.time_of(run.revision, batch.time)
            head = append.id, append.count, append.due
            entries += run.entries(self.slot, batch.ballot, head, append.values, time)
        return self._packs.entries(entries) if self._packs else entries
