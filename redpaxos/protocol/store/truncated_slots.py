"""Finds the slots that a page of the log lacks because they were truncated (replica/execution/truncation.py)."""

from collections.abc import Iterable, Sequence

from redpaxos.protocol.ballot import Slot
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned

SlotRange = tuple[Slot, Slot]
"""The first missing slot, and the first slot after it that is not missing."""


def find_truncated_slots(
    learned: Sequence[Learned], group: str, first_slot: int, store_reader: StoreReader
) -> tuple[SlotRange, ...]:
    """Return the slot ranges that are missing from `learned`, a page that starts at `first_slot`.

    If the page is empty, all truncated slots from `first_slot` on count as missing.
    """
    if not learned:
        truncated = store_reader.truncated(group)
        return ((first_slot, truncated),) if truncated > first_slot else ()
    truncated_slots: list[SlotRange] = []
    slot = first_slot
    for record in learned:
        if record.slot > slot:
            truncated_slots.append((slot, record.slot))
        slot = record.slot + 1
    return tuple(truncated_slots)


def assign_slots[T](
    first_slot: int, contents: Iterable[T], truncated_slots: Iterable[SlotRange]
) -> tuple[list[tuple[int, T]], int]:
    """Return each item of a page with its slot, and the slot after the page."""
    # A slot that begins a gap maps to the slot after the gap.
    ends = dict(truncated_slots)
    slot = ends.get(first_slot, first_slot)
    found: list[tuple[int, T]] = []
    for content in contents:
        found.append((slot, content))
        slot = ends.get(slot + 1, slot + 1)
    return found, slot
