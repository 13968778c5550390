"""Choose the entries of the next call, so that each stream stays in order while others pass it. This performs no I/O.

An unhandled entry is always in the feed or in its stream's backlog. It enters the backlog before it leaves the feed, so
the positions are right even after Ctrl-C. Each backlog is running, paused, due, or held. The oldest
due entry starts first. If streams may pass each other, those whose pause has ended wait in a queue of their own.

Late streams have a feed and a heap of due backlogs of their own, and their calls alternate with the others.
"""

import math
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Container
from heapq import heappop, heappush
from itertools import islice, takewhile
from operator import attrgetter
from typing import TypeAlias

from msgspec import Struct

from redpaxos.paxos.values import Entry

COMMIT_COUNT = 1000
"""The most entries that a worker handles or passes beyond its committed positions, apart from running calls."""
WAITING_BYTES = 32 * 1024 * 1024
_PAUSED_COUNT = 100
_ENTRY_OVERHEAD_BYTES = 400


def bytes_of(entry: Entry) -> int:
    """Estimate the memory that an entry occupies."""
    return len(entry.value) + _ENTRY_OVERHEAD_BYTES


_Heap: TypeAlias = list[tuple[int, str]]
"""The first revisions of due backlogs, with their streams."""


class _LateStreams(Struct):
    """The streams of the late feed."""

    fresh: deque[Entry]
    selects: Callable[[str], bool]
    due: _Heap = []
    go_next: bool = False


class Backlogs:
    """A worker's backlogs. With `keeps_log_order`, no entry passes a paused one."""

    def __init__(self, *, keeps_log_order: bool) -> None:
        self.fresh: deque[Entry] = deque()  # The main feed's entries.
        self.open: dict[str, Entry] = {}  # The first entry of each backlog.
        self.retries: deque[Entry] = deque()  # The entries whose pauses have ended, unless the log's order is kept.
        self.capacity = 1  # How many backlogs fit into the record.
        # The revisions that count towards COMMIT_COUNT, each with the start of its successful call, or infinity.
        self.uncommitted: dict[int, float] = {}
        self._keeps_log_order = keeps_log_order
        self._due: _Heap = []
        self._late: _LateStreams | None = None
        self._paused: list[tuple[float, str]] = []  # A heap of the times at which pauses end, with their streams.
        self._failed: set[int] = set()  # The revisions of failed calls, which are not batched again.
        self._waiting: defaultdict[str, deque[Entry]] = defaultdict(deque)  # The later entries, if a backlog has any.
        self._waiting_bytes = 0

    @property
    def wake_time(self) -> float:
        """When the next pause ends, or infinity."""
        return self._paused[0][0] if self._paused else math.inf

    @property
    def failing_count(self) -> int:
        """How many backlogs wait for their next attempt."""
        return len(self._paused) + len(self.retries)

    @property
    def is_full(self) -> bool:
        """Whether the backlogs fill their part of the record, or of the memory."""
        return len(self.open) >= self.capacity or self._waiting_bytes >= WAITING_BYTES

    def is_blocked_by(self, paused_count: int) -> bool:
        """Return whether this many paused backlogs keep all fresh entries waiting."""
        return paused_count > 0 and (self._keeps_log_order or paused_count >= _PAUSED_COUNT or self.is_full)

    def positions(self) -> dict[str, int]:
        """Return the position of each stream that has a backlog."""
        return {stream: first.revision for stream, first in self.open.items()}

    def barrier(self) -> float:
        """Return the revision from which on all entries must wait, or infinity."""
        if self._keeps_log_order and self._paused:
            return min(self.open[stream].revision for _, stream in self._paused)
        return math.inf

    def peek(self) -> Entry | None:
        """Return the oldest entry that may start, or else a retry. Fresh entries that must wait move to backlogs."""
        fresh = self.fresh
        late = self._late
        is_simple = late is None and not self._due and not self._paused
        if is_simple and fresh and fresh[0].stream not in self.open and (not self.open or self._has_room()):
            return fresh[0]  # The fast path.
        if late is not None:
            # A long late stream must leave memory for the others.
            feeds = [(fresh, self._due, WAITING_BYTES), (late.fresh, late.due, WAITING_BYTES // 2)]
            first, second = reversed(feeds) if late.go_next else feeds
            entry = self._oldest(*first) or self._oldest(*second)
        elif not self.open:
            return fresh[0] if fresh else None
        else:
            entry = self._oldest(fresh, self._due, WAITING_BYTES)
        return self.retries[0] if entry is None and self.retries else entry

    def start(self, first: Entry, size: int, end: float = math.inf, excluded: Container[str] = ()) -> list[Entry]:
        """Return up to `size` entries in log order, given that of peek() or the first retry. Their backlogs run.

        A batch ends before the revision `end`, and before an entry of an `excluded` stream.
        """
        fresh = self.fresh
        due = self._due
        if (late := self._late) is not None:
            late.go_next = not late.selects(first.stream)
            if not late.go_next:
                fresh = late.fresh
                due = late.due
        if size > 1 and first.revision not in self._failed:
            return self._start_batch(fresh, due, size, min(end, self.barrier()), excluded, first=first)
        if first.stream not in self.open:
            self.open[first.stream] = first
            fresh.popleft()
        elif self.retries and first is self.retries[0]:
            self.retries.popleft()
        else:
            heappop(due)
        return [first]

    def finish(self, entries: list[Entry], started_at: float = 0.0) -> None:
        """Remove the entries of a successful call. An interrupted removal may be repeated."""
        backlogs = self.open
        unfinished = set()
        for entry in entries:
            stream = entry.stream
            if backlogs.get(stream) is not entry:
                continue
            self.uncommitted[entry.revision] = started_at
            if self._waiting.get(stream):
                self._advance(stream)
                unfinished.add(stream)
            else:
                del backlogs[stream]
        if self._failed:
            self._failed.discard(entries[0].revision)
        for stream in unfinished:
            self._schedule(stream)

    def split(self, entries: list[Entry]) -> None:
        """Have the entries of a failed call passed to one call each, without a pause."""
        self._failed.update(entry.revision for entry in entries)
        self.put_back(entries)

    def put_back(self, entries: list[Entry]) -> None:
        """Make the backlogs of a call due again."""
        for stream in {entry.stream for entry in entries}:
            self._schedule(stream)

    def pause(self, entry: Entry, until: float) -> None:
        """Pause the backlog of a failed entry."""
        self._failed.add(entry.revision)
        heappush(self._paused, (until, entry.stream))

    def end_pause(self, stream: str) -> None:
        """Have the next wake() end a stream's pause."""
        self._paused = sorted((0.0 if name == stream else until, name) for until, name in self._paused)

    def wake(self, now: float) -> None:
        """End the pauses that are over."""
        while self.wake_time <= now:
            _, stream = heappop(self._paused)
            if self._keeps_log_order:
                self._schedule(stream)
            elif stream in self.open:
                self.retries.append(self.open[stream])

    def keep(self, streams: Collection[str]) -> None:
        """Close the backlogs of all other streams."""
        self._due = sorted(each for each in self._due if each[1] in streams)
        if self._late is not None:
            self._late.due = sorted(each for each in self._late.due if each[1] in streams)
        self._paused = sorted(each for each in self._paused if each[1] in streams)
        self.retries = deque(entry for entry in self.retries if entry.stream in streams)
        for stream in self.open.keys() - streams:
            first = self.open.pop(stream)
            waiting = self._waiting.pop(stream, ())
            self._waiting_bytes -= sum(map(bytes_of, waiting))
            self._failed.difference_update(entry.revision for entry in (first, *waiting))

    def read_from(self, fresh: deque[Entry], late: tuple[deque[Entry], Callable[[str], bool]] | None) -> None:
        """Take entries from new feeds. `late` has the entries of the late feed, and a test for its streams."""
        due = self._due + (self._late.due if self._late else [])
        self.fresh = fresh
        self._due = []
        self._late = None if late is None else _LateStreams(*late)
        for _, stream in due:
            self._schedule(stream)

    def _oldest(self, fresh: deque[Entry], heap: _Heap, waiting_bytes: int) -> Entry | None:
        """Return the oldest entry of one feed that may start. Up to `waiting_bytes` may wait in the backlogs."""
        barrier = self.barrier()
        due = heap[0][0] if heap else math.inf
        while fresh and fresh[0].revision < min(due, barrier) and self._has_room():
            if fresh[0].stream not in self.open:
                return fresh[0]
            if self._waiting_bytes >= waiting_bytes:
                break
            self._defer(fresh)
        return self.open[heap[0][1]] if due < barrier else None

    def _has_room(self) -> bool:
        """Return whether another entry may leave the feed. If not, the open backlogs must drain first."""
        return (
            len(self.open) < self.capacity
            and len(self._paused) + len(self.retries) < _PAUSED_COUNT
            and self._waiting_bytes < WAITING_BYTES
            and len(self.uncommitted) < COMMIT_COUNT
        )

    def _start_batch(
        self, fresh: deque[Entry], due: _Heap, size: int, end: float, excluded: Container[str], *, first: Entry
    ) -> list[Entry]:
        entries = [] if first.stream in self.open else self.start(first, 1)
        while due and len(entries) < size and due[0][0] < end:
            if due[0][0] in self._failed or due[0][1] in excluded:
                break
            _, stream = heappop(due)
            entries.append(self.open[stream])
            waiting = takewhile(lambda entry: entry.revision < end, self._waiting.get(stream, ()))
            entries += islice(waiting, size - len(entries))
        streams = {entry.stream for entry in entries}
        fresh_end = min(end, due[0][0] if due else math.inf)
        waiting_bytes = WAITING_BYTES if fresh is self.fresh else WAITING_BYTES // 2
        while fresh and len(entries) < size and fresh[0].revision < fresh_end and self._has_room():
            entry = fresh[0]
            if entry.stream in excluded or self._waiting_bytes >= waiting_bytes:
                break
            if entry.stream not in self.open:
                self.open[entry.stream] = entry
                fresh.popleft()
                streams.add(entry.stream)
            elif entry.stream in streams:
                self._enqueue(fresh)
            else:
                self._defer(fresh)
                continue
            entries.append(entry)
        return sorted(entries, key=attrgetter("revision"))

    def _advance(self, stream: str) -> None:
        """Replace the first entry of a backlog with the next."""
        waiting = self._waiting[stream]
        self.open[stream] = waiting[0]
        self._waiting_bytes -= bytes_of(waiting[0])
        if len(waiting) > 1:
            waiting.popleft()
        else:
            del self._waiting[stream]

    def _defer(self, fresh: deque[Entry]) -> None:
        """Pass the next fresh entry, whose stream is busy."""
        self.uncommitted[fresh[0].revision] = math.inf
        self._enqueue(fresh)

    def _enqueue(self, fresh: deque[Entry]) -> None:
        entry = fresh[0]
        self._waiting[entry.stream].append(entry)
        fresh.popleft()
        self._waiting_bytes += bytes_of(entry)

    def _schedule(self, stream: str) -> None:
        if (first := self.open.get(stream)) is not None:
            late = self._late
            heappush(late.due if late is not None and late.selects(stream) else self._due, (first.revision, stream))
