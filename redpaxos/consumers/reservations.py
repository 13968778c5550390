"""Let a shard move while its calls run. This performs no I/O.

A call is *reserved* before its shard is released, or when it is abandoned. Each of its streams then has a key with a
Reservation, and its worker has the revisions in `Marks.hung`. Whoever owns such a stream *holds* it: it starts no call.

1. The keys precede the release, and the mark is in the same write as the release. So a new owner sees both.
2. The outcome is an edit of the keys. A commit of the owner that has missed the edit fails, and cannot overwrite it.
3. The mark goes only after that edit, or with its worker's claim. A reservation that has no mark is therefore lost.
"""

from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

from msgspec.structs import replace

from redpaxos.consumers.backlog import Call
from redpaxos.machines.kv.consumers import Failure, Marks, Straggler
from redpaxos.protocol.values import Entry


class Holds:
    """The revisions of the reserved calls of all workers."""

    def __init__(self, marks: Collection[Marks] = ()) -> None:
        self.all = {revision for each in marks for revision in each.hung}
        self.abandoned = {revision for each in marks for revision in each.abandoned}
        self.blameless = {revision for each in marks if each.is_blameless for revision in each.hung}


class Outcome(NamedTuple):
    """The end of a reserved call. One that is put back has neither a success nor a failure."""

    call: Call
    is_success: bool = False
    failure: Failure | None = None
    single_end: int = 0  # Set after a failed batch, as in Straggler.


def revisions_of(calls: Iterable[Call]) -> set[int]:
    """Return the revisions of all entries in these calls."""
    return {entry.revision for call in calls for entry in call.entries}


def by_stream(call: Call, name_of: Callable[[Entry], str]) -> dict[str, list[Entry]]:
    """Return the entries of a call, for each of its streams."""
    streams: dict[str, list[Entry]] = {}
    for entry in call.entries:
        streams.setdefault(name_of(entry), []).append(entry)
    return streams


def without_reservation(straggler: Straggler, revisions: Collection[int]) -> Straggler:
    """Return a stream that no longer waits for the call with these revisions."""
    is_own = straggler.reservation is not None and straggler.reservation.revision in revisions
    return replace(straggler, reservation=None) if is_own else straggler


def after(outcome: Outcome, straggler: Straggler, revisions: list[int]) -> Straggler:
    """Return a stream after the outcome of a call for these of its entries; idempotent."""
    if straggler.position not in revisions:  # An operator has skipped them.
        return straggler
    if outcome.is_success:
        return straggler.resumed(revisions[-1] + 1, len(revisions) - revisions.index(straggler.position))
    old = straggler.failure
    if outcome.call.has_outlasted_claim and (old is None or not old.is_abandoned):  # Its failure may be outdated.
        return straggler
    if outcome.single_end:
        return replace(straggler, failure=outcome.failure, single_end=outcome.single_end)
    return replace(straggler, failure=outcome.failure or old)
