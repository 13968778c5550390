"""Put a packed slot into a page as it is stored, and unpack such a page at the client.

That saves the node from decompressing the slot, and Redis from carrying its values uncompressed. The client can read
every value in such a slot, so the caller must know that none is erased or trimmed.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import cast

from msgspec import MsgspecError
from msgspec.structs import replace

from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.errors import InvariantViolation, MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.messages.log import PackedSlot, SelectedPage
from redpaxos.protocol.slots.entries import all_entries_of
from redpaxos.protocol.slots.packs import value_count
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Entry, VisibleEntry, unpacked_size


def has_only_entries(learned: Learned) -> bool:
    """Return whether a slot is packed, and has no value of a refused or duplicate command."""
    return learned.command_count > 0 and value_count(learned.value) == learned.command_count


def for_page(learned: Learned, wanted: Sequence[int]) -> PackedSlot | None:
    """Return the slot for a reader that wants these of its revisions, or None if the reader must get entries."""
    if 2 * len(wanted) <= learned.command_count or not has_only_entries(learned):
        return None
    revisions = range(learned.first_revision, learned.first_revision + learned.command_count)
    omitted = sorted(set(revisions).difference(wanted)) if len(wanted) < len(revisions) else ()
    return PackedSlot(learned.slot, learned.first_revision, learned.value, learned.notes, tuple(omitted))


def unpacked(page: SelectedPage) -> SelectedPage:
    """Return a page with entries in place of its slots. Raise MalformedError if a slot is invalid."""
    if not page.slots:
        return page
    if sum([unpacked_size(slot.value) for slot in page.slots]) > FRAME_BYTES:
        raise MalformedError("bad page", f"the slots of a page have more than {FRAME_BYTES} bytes")
    entries: list[Entry] = list(page.entries)
    for slot in page.slots:
        own = _entries_in(slot)
        omitted = frozenset(slot.omitted)
        entries += [entry for entry in own if entry.revision not in omitted] if omitted else own
    if page.entries:
        entries.sort(key=attrgetter("revision"))
    return replace(page, entries=cast("tuple[VisibleEntry, ...]", tuple(entries)), slots=())


def _entries_in(slot: PackedSlot) -> tuple[Entry, ...]:
    count = value_count(slot.value)
    try:
        learned = Learned(LOG, slot.slot, ZERO, slot.value, slot.first_revision, count, (), slot.notes)
        entries = tuple(all_entries_of(learned))
    except (DamagedValueError, InvariantViolation, MsgspecError, LookupError, UnicodeDecodeError) as error:
        raise MalformedError("bad page", f"slot {slot.slot} of a page is damaged") from error
    if not entries or len(entries) != count:
        raise MalformedError("bad page", f"slot {slot.slot} of a page has {len(entries)} entries instead of {count}")
    return entries
