"""Describes a damaged row by the revisions or the decree that it holds, because users do not know slots."""

from bisect import bisect_left, bisect_right
from functools import partial

from redpaxos.protocol.groups import LOG, decree_name
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.reader import StoreReader

DAMAGED_COPY = "a damaged copy of"
"""Every description begins with these words, by which a backup's client recognizes it."""


def describe_damage(damage: Damage, store_reader: StoreReader) -> str:
    """Return a phrase such as "a damaged copy of revision 7 of the log"."""
    if damage.group != LOG:
        return f"{DAMAGED_COPY} decree {decree_name(damage.group)!r}"
    if damage.kind == "vote":
        return f"{DAMAGED_COPY} its vote in slot {damage.slot} of the log"
    # The row's own columns cannot be trusted, so search the index of revisions.
    revisions = range(1, store_reader.learned_end(LOG)[1])
    slot_of = partial(_slot_of, store_reader)
    first = bisect_left(revisions, damage.slot, key=slot_of) + 1
    last = bisect_right(revisions, damage.slot, key=slot_of)
    if last < first:
        return f"{DAMAGED_COPY} slot {damage.slot} of the log, which has no entries and follows revision {last}"
    held = f"revision {first}" if first == last else f"revisions {first} to {last}"
    return f"{DAMAGED_COPY} {held} of the log"


def _slot_of(store_reader: StoreReader, revision: int) -> int:
    """Return the last stored slot whose entries begin at or before this revision, or -1."""
    try:
        found = store_reader.learned_at_revision(LOG, revision)
    except DamagedValueError as error:
        return error.damage.slot
    return -1 if found is None else found.slot
