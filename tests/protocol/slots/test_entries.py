"""The entries of a stored slot are those that executing it has produced."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Entry
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, batch, empty_store


def test_the_entries_of_a_slot_have_consecutive_revisions_and_the_ballot_that_first_proposed_them() -> None:
    learned = Learned(
        LOG, 4, FIRST.above("p2"), batch(BLUE, GREEN), first_revision=9, command_count=2, new_ids=(("id-blue", 9),)
    )
    assert entries_of(learned, empty_store()) == (
        Entry(9, 4, FIRST, BLUE.id, BLUE.value),
        Entry(10, 4, FIRST, "", GREEN.value),
    )


def test_a_command_that_repeated_an_id_has_no_entry_when_it_is_read_back() -> None:
    store_reader = empty_store()
    store_reader.write((Learned(LOG, 0, FIRST, batch(BLUE), 1, 1, (("id-blue", 1),)),), sync=True)
    store_reader.write((Learned(LOG, 1, FIRST, batch(BLUE, RED, RED, GREEN), 2, 2, (("id-red", 2),)),), sync=True)
    (learned,) = store_reader.learned(LOG, 1, 1000)
    assert entries_of(learned, store_reader) == (
        Entry(2, 1, FIRST, RED.id, RED.value),
        Entry(3, 1, FIRST, "", GREEN.value),
    )
