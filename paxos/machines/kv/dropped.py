"""Remember roughly which keys had the changes that the history has dropped.

A watch that is behind the history has missed nothing if none of those changes concerns its prefix. Keeping every key
would be a second history, so neighbouring keys are joined into a *span*. A span may cover keys that never changed. So a
watch may be told in vain that changes are lost, but is never told wrongly that none are.

No command reads the spans, and no snapshot has them, so replicas need not agree on them.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter, itemgetter

from msgspec import Struct

from redpaxos.paxos.machines.kv.keys import Runs
from redpaxos.paxos.machines.kv.messages import Change, Item
from redpaxos.paxos.prefixes import common_prefix

_BATCH_COUNT = 256
"""Changes that are dropped together become about this many spans."""
_SPAN_COUNT = 16_384
"""This many spans are kept, plus those of the last batch."""
_revision_of = attrgetter("revision")


class _Span(Struct, frozen=True, gc=False):
    """Keys from `first` to `last`, inclusive, had dropped changes up to this revision."""

    first: str
    last: str
    revision: int


class DroppedKeys:
    """The spans of one history."""

    def __init__(self) -> None:
        # The prefixes of the watches that wait. No new span covers one of them in vain.
        self.watched: Collection[str] = ()
        self._spans: list[_Span] = []  # In the order of their revisions.
        self._start = 1  # Changes below this revision may have had any key.

    def forget(self, start: int) -> None:
        """Know nothing of the changes below this revision, as after a snapshot was loaded."""
        self._spans = []
        self._start = start

    def copy(self) -> "DroppedKeys":
        """Return the spans so far, which later drops do not change."""
        other = DroppedKeys()
        other._spans = self._spans.copy()
        other._start = self._start
        return other

    def note_changes(self, changes: Sequence[Item | Change]) -> None:
        """Remember the oldest changes of the history, which it drops now."""
        revisions = dict(zip(map(attrgetter("key"), changes), map(_revision_of, changes), strict=True))
        groups = _groups(sorted(revisions), _BATCH_COUNT, sorted(self.watched))
        spans = [_Span(keys[0], keys[-1], max(map(revisions.__getitem__, keys))) for keys in groups]
        self._add(sorted(spans, key=_revision_of))

    def note_deletions(self, revision: int, removed: Runs) -> None:
        """Remember the deletions of the latest revision, which are more than the history keeps."""
        watched = sorted(self.watched)
        count = _BATCH_COUNT // len(removed.lists)
        groups = [keys for run in removed.lists for keys in _groups(run, count, watched)]
        self._add([_Span(keys[0], keys[-1], revision) for keys in groups])

    def may_concern(self, prefix: str, revision: int) -> bool:
        """Return whether a key with this prefix may have had a dropped change, from this revision on."""
        if revision < self._start:
            return True
        later = self._spans[bisect_left(self._spans, revision, key=_revision_of) :]
        # A key with the prefix lies in a span if the prefix itself does, or if the span begins with such a key.
        return any(span.first <= prefix <= span.last or span.first.startswith(prefix) for span in later)

    def _add(self, spans: list[_Span]) -> None:
        """Add later spans, and forget the oldest ones beyond the limit."""
        excess = len(self._spans) - _SPAN_COUNT
        if excess > 0:
            self._start = max(self._start, self._spans[excess - 1].revision + 1)
            del self._spans[:excess]
        self._spans += spans


def _groups(keys: list[str], count: int, watched: list[str]) -> list[list[str]]:
    """Divide sorted keys into groups of neighbours: at each `watched` prefix, and then into about `count` groups.

    Keys that differ early are parted first, so `app/settings/rate` leaves the group of `app/cache/…` before that is
    divided.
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
    """Divide sorted keys by the first character in which any of them differ."""
    length = len(common_prefix([keys[0], keys[-1]])) + 1
    head_of = itemgetter(slice(length))
    begin = 0
    while begin < len(keys):
        end = bisect_right(keys, head_of(keys[begin]), begin, key=head_of)
        yield keys[begin:end]
        begin = end
