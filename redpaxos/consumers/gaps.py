"""Choose how to read the gaps of backlogs, at a cost that depends on their own entries. This performs no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from redpaxos.consumers.backlog import Backlog
from redpaxos.machines.kv.consumers import Kind

_NEAR_COUNT = 500  # Streams share a page if their entries are within this many revisions.


class Read(NamedTuple):
    """A page that some backlogs wait for. It begins at the revision `start`."""

    tickets: dict[Backlog, int]
    start: int
    limit: int  # The most entries that it needs.
    stream: str | None = None  # If set, the page needs only this stream's entries.
    version: int = 0  # If set, that stream has this version at or before `start`.


def read_for(backlogs: Sequence[Backlog], kind: Kind) -> Read:
    """Return the next page for the first of these backlogs. Streams that fail together wake together, and share one."""
    first, *others = backlogs
    if first.wanted_end - first.end > _NEAR_COUNT:
        return _long_read(first, kind)
    # Parked entries must not get ahead of their turn by sharing the page of another stream.
    others = [each for each in others if each.is_parked == first.is_parked]
    # The page begins with the stream whose turn it is, because a page of large entries ends early.
    span = range(first.end, first.end + _NEAR_COUNT)
    group = [first, *(each for each in others if each.end in span and each.wanted_end in span)]
    return Read({each: each.ticket for each in group}, first.end, max(each.wanted_end for each in group) - first.end)


def _long_read(backlog: Backlog, kind: Kind) -> Read:
    """Return a page for one backlog. If each stream searched its range of the log, many would take quadratic time."""
    read = Read({backlog: backlog.ticket}, backlog.end, backlog.wanted_end - backlog.end)
    if kind is not Kind.ORDERED:
        return read
    if not backlog.name:  # The entries without a stream have no versions.
        return read._replace(stream="")
    if not backlog.version:  # The next entry tells its version.
        return read._replace(stream=backlog.name, limit=1)
    return read._replace(stream=backlog.name, version=backlog.version, limit=(backlog.count or read.limit) + 1)
