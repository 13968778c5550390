"""An approximate record of the keys whose changes have been dropped from the history.

A watch that has fallen behind the history has missed nothing if no dropped change matches its prefix. Storing every key
would duplicate the history, so adjacent keys are merged into a *span*, which may also cover keys that never changed. A
watch may therefore get a false report of lost changes, but a real loss is always reported.

Commands never read the spans and snapshots do not include them, so replicas need not agree on them.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter, itemgetter

from msgspec import Struct

from redpaxos.machines.kv.hidden import HIDDEN_PREFIXES
from redpaxos.machines.kv.keys import Runs
from redpaxos.protocol.messages.keys import Change, Item
from redpaxos.protocol.prefixes import common_prefix

_BATCH_COUNT = 256
"""The approximate number of spans for one batch of dropped changes."""
_SPAN_COUNT = 16_384
"""This many spans are kept, plus those of the last batch."""
_revision_of = attrgetter("revision")


class _Span(Struct, frozen=True, gc=False):
    """A range of keys, `first` to `last` inclusive, whose changes up to `revision` may have been dropped."""

    first: str
    last: str
    revision: int


class DroppedKeys:
    """The spans of one history."""

    def __init__(self) -> None:
        # The prefixes of the active watches. A new span covers one of them only if a key with that prefix changed.
        self.watched: Collection[str] = ()
        self._spans: list[_Span] = []  # In the order of their revisions.
        self._start = 1  # Changes below this revision may have affected any key.
        # The latest dropped change to a producer's record. It is in no span, because most watches skip records.
        self._record_revision = 0

    def forget(self, start: int) -> None:
        """Discard all information about changes below this revision, for example after loading a snapshot."""
        self._spans = []
        self._start = start

    def copy(self) -> DroppedKeys:
        """Return an independent copy of the current spans."""
        other = DroppedKeys()
        other._spans = self._spans.copy()
        other._start = self._start
        other._record_revision = self._record_revision
        return other

    def record_changes(self, changes: Sequence[Item | Change]) -> None:
        """Record the keys of the changes that the history is about to drop."""
        revisions = dict(zip(map(attrgetter("key"), changes), map(_revision_of, changes), strict=True))
        for key in [key for key in revisions if key.startswith(HIDDEN_PREFIXES)]:
            self._record_revision = max(self._record_revision, revisions.pop(key))
        groups = _groups(sorted(revisions), _BATCH_COUNT, sorted(self.watched)) if revisions else []
        spans = [_Span(keys[0], keys[-1], max(map(revisions.__getitem__, keys))) for keys in groups]
        self._add(sorted(spans, key=_revision_of))

    def record_deletions(self, revision: int, removed: Runs) -> None:
        """Record the deletions of the latest revision when there are too many for the history to keep."""
        watched = sorted(self.watched)
        count = _BATCH_COUNT // len(removed.lists)
        groups = [keys for run in removed.lists for keys in _groups(run, count, watched)]
        self._add([_Span(keys[0], keys[-1], revision) for keys in groups])

    def may_affect(self, prefix: str, revision: int) -> bool:
        """Return whether a change to a key with this prefix may have been dropped at or after this revision."""
        if revision < self._start or (prefix.startswith(HIDDEN_PREFIXES) and revision <= self._record_revision):
            return True
        later = self._spans[bisect_left(self._spans, revision, key=_revision_of) :]
        # A key with the prefix lies in a span if the prefix itself does, or if the span begins with such a key.
        return any(span.first <= prefix <= span.last or span.first.startswith(prefix) for span in later)

    def _add(self, spans: list[_Span]) -> None:
        """Append newer spans, and evict the oldest ones that exceed the limit."""
        excess = len(self._spans) - _SPAN_COUNT
        if excess > 0:
            self._start = max(self._start, self._spans[excess - 1].revision + 1)
            del self._spans[:excess]
        self._spans += spans


def _groups(keys: list[str], count: int, watched: list[str]) -> list[list[str]]:
    """Split sorted keys into groups of adjacent keys: first at each `watched` prefix, then into about `count` groups.

    Keys with a shorter common prefix are separated first, so `app/settings/rate` is split from `app/cache/…` before
    that group is split further.
    """
    within = watched[bisect_right(watched, keys[0]) : bisect_right(watched, keys[-1])]
    cuts = sorted({0, len(keys), *(bisect_left(keys, prefix) for prefix in within)})
    undivided = deque(keys[begin:end] for begin, end in pairwise(cuts))
    single: list[list[str]] = []
    while undivided and len(undivided) + len(single) < count:
        group = undivided.popleft()
        if len(group) == 1:
            single.append(group)
        else:
            undivided += _branches(group)
    return [*single, *undivided]


def _branches(keys: list[str]) -> Iterator[list[str]]:
    """Split sorted keys by the first character position at which they differ."""
    length = len(common_prefix([keys[0], keys[-1]])) + 1
    head_of = itemgetter(slice(length))
    begin = 0
    while begin < len(keys):
        end = bisect_right(keys, head_of(keys[begin]), begin, key=head_of)
        yield keys[begin:end]
        begin = end
