"""Each page of a truncated log names exactly the slots that are missing from it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.store.records import Learned, Truncated
from redpaxos.protocol.store.truncated_slots import assign_slots, find_truncated_slots
from tests.helpers.node_context import FIRST, batch, empty_store


@given(slots=st.sets(st.integers(0, 20), min_size=1), first_slot=st.integers(0, 20))
def test_each_item_of_a_page_gets_its_slot(slots: set[int], first_slot: int) -> None:
    found = [Learned(LOG, slot, FIRST, b"", 1, 1, ()) for slot in sorted(slots) if slot >= first_slot]
    truncated_slots = find_truncated_slots(found, LOG, first_slot, empty_store())
    end = found[-1].slot + 1 if found else first_slot
    assert assign_slots(first_slot, found, truncated_slots) == ([(learned.slot, learned) for learned in found], end)


@pytest.mark.parametrize(("first_slot", "truncated_slots"), [(0, ((0, 3),)), (2, ((2, 3),)), (3, ()), (9, ())])
def test_an_empty_page_misses_all_truncated_slots(
    first_slot: int, truncated_slots: tuple[tuple[int, int], ...]
) -> None:
    store_reader = empty_store()
    store_reader.write([Learned(LOG, slot, FIRST, batch(), 1, 0, ()) for slot in range(3)], sync=True)
    store_reader.write([Truncated(LOG, 3)], sync=True)
    found = store_reader.learned(LOG, first_slot, 1)
    assert found == []
    assert find_truncated_slots(found, LOG, first_slot, store_reader) == truncated_slots
    assert assign_slots(first_slot, (), truncated_slots) == ([], max(first_slot, 3))
