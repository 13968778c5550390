"""What executing a slot decides about its entries besides their revisions: their versions, and corrections of times.

A chosen value cannot hold these *notes*, because the leader does not know which appends in flight will succeed. Every
replica derives the same notes, and stores them with the slot. They are sent with the slot to a replica that cannot
derive them, and the log's hash covers them. Most slots without streams have no notes. Since release 8.
"""

from bisect import bisect_right
from collections.abc import Sequence
from operator import itemgetter

import msgspec
from msgspec import Raw, Struct

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.values import Entry


class Run(Struct, frozen=True, array_like=True, gc=False):
    """The `count` consecutive entries that one part of an append became, from this version and revision on."""

    stream: str
    version: int
    revision: int
    count: int
    # The index of the append among the slot's actions, and of the part's first value in the append. Neither applies to
    # a compacted slot.
    action_index: int
    value_index: int

    @property
    def last_version(self) -> int:
        """The version of the run's last entry."""
        return self.version + self.count - 1

    @property
    def last_revision(self) -> int:
        """The revision of the run's last entry."""
        return self.revision + self.count - 1

    def part(self, first: int, end: int) -> Run:
        """Return the run of the entries between these offsets. They may lie outside this run, but must overlap it."""
        if first <= 0 and end >= self.count:
            return self
        first = max(first, 0)
        count = min(end, self.count) - first
        return Run(
            self.stream, self.version + first, self.revision + first, count, self.action_index, self.value_index + first
        )

    def entries(
        self, slot: int, ballot: Ballot, head: tuple[str, int, int], values: Sequence[bytes], time: int
    ) -> list[Entry]:
        """Return the run's entries, given its append's values. `head` is the append's `id`, `count` and `due`."""
        values = values[self.value_index : self.value_index + self.count]
        entry_id, count, due = ("", 0, 0) if self.value_index else head
        entries = [Entry(self.revision, slot, ballot, entry_id, values[0], count, time, self.stream, self.version, due)]
        if self.count > 1:
            entries += [
                Entry(self.revision + offset, slot, ballot, "", value, 0, time, self.stream, self.version + offset)
                for offset, value in enumerate(values[1:], 1)
            ]
        return entries


class Notes(Struct, frozen=True, array_like=True, gc=False):
    """The notes of one slot. Both sequences are in the order of their revisions."""

    runs: Sequence[Run] = ()
    # Each revision at which the time of the entries changes, with the new time. It starts as the batch's time.
    times: Sequence[tuple[int, int]] = ()

    def time_of(self, revision: int, batch_time: int) -> int:
        """Return the time of the slot's entry with this revision."""
        index = bisect_right(self.times, revision, key=itemgetter(0)) if self.times else 0
        return self.times[index - 1][1] if index else batch_time


class _Times(Struct, array_like=True, gc=False):
    """Notes whose runs are not decoded."""

    runs: Raw
    times: list[tuple[int, int]]


NO_NOTES = Notes()

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Notes).decode
_decode_times = msgspec.msgpack.Decoder(_Times).decode
# How encoded notes begin if their runs are empty. The last byte of the empty notes stands for their times.
_WITHOUT_RUNS = _encode(NO_NOTES)[:-1]


def encode_notes(runs: Sequence[Run], times: Sequence[tuple[int, int]]) -> bytes:
    """Return notes as records and messages carry them. A slot without notes has an empty string."""
    return _encode(Notes(runs, times)) if runs or times else b""


def decode_notes(content: bytes) -> Notes:
    """Decode a result of encode_notes()."""
    return _decode(content) if content else NO_NOTES


def decode_times(content: bytes) -> Notes:
    """Like decode_notes(), but skip the runs, which take most of the time."""
    return Notes((), _decode_times(content).times) if content else NO_NOTES


def has_runs(content: bytes) -> bool:
    """Return whether these encoded notes have any run, without decoding them."""
    return bool(content) and not content.startswith(_WITHOUT_RUNS)


def noted_columns(content: bytes, revisions: range, batch_time: int) -> tuple[list[int], list[str], list[int]]:
    """Return the time, the stream and the version of each of these entries of a slot with these notes."""
    notes = decode_notes(content)
    times = [batch_time] * len(revisions)
    streams = [""] * len(revisions)
    versions = [0] * len(revisions)
    if notes.times:
        times = [notes.time_of(revision, batch_time) for revision in revisions]
    for run in notes.runs:
        first = run.revision - revisions.start
        if run.count == 1 and first >= 0:  # The usual case needs no loop.
            streams[first] = run.stream
            versions[first] = run.version
            continue
        for index in range(max(first, 0), first + run.count):
            streams[index] = run.stream
            versions[index] = run.version + index - first
    return times, streams, versions
