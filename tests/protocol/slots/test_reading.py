"""Entries and slots are read back from a store."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.reading import chosen_slot, entry_at
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import ClassChange, Entry, Operations
from tests.helpers.node_context import BLUE, FIRST, RED, batch, empty_store


def test_an_entry_is_found_by_its_revision() -> None:
    store_reader = empty_store()
    store_reader.write(
        (Learned(LOG, 0, FIRST, batch(), 1, 0, ()), Learned(LOG, 1, FIRST, batch(BLUE, RED), 1, 2, (("id-blue", 1),))),
        sync=True,
    )
    assert entry_at(LOG, 2, store_reader) == Entry(2, 1, FIRST, RED.id, RED.value)
    assert entry_at(LOG, 3, store_reader) is None
    assert entry_at(LOG, 0, store_reader) is None


def test_an_entry_after_a_repeated_command_is_found_by_its_revision() -> None:
    store_reader = empty_store()
    store_reader.write((Learned(LOG, 0, FIRST, batch(BLUE), 1, 1, (("id-blue", 1),)),), sync=True)
    store_reader.write((Learned(LOG, 1, FIRST, batch(BLUE, RED), 2, 1, (("id-red", 2),)),), sync=True)
    assert entry_at(LOG, 2, store_reader) == Entry(2, 1, FIRST, RED.id, RED.value)


def test_a_client_sees_a_change_of_a_class_as_the_call_that_made_it() -> None:
    call = Operations(1, 0, 0, "hotel", (b"book",))
    learned = Learned(LOG, 0, FIRST, encode_batch(FIRST, (ClassChange(call, b"change"),)), 1, 0, ())
    assert decode_batch(chosen_slot(learned, empty_store(), ()).value).actions == (call,)
