"""Batches: commands are encoded as the value of a slot, and decoded unchanged."""

import pytest

from redpaxos.paxos.batch import action_size, chosen_slot, decode_batch, encode_batch, entries_of, entry_at, in_pages
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.storage.records import Learned
from redpaxos.paxos.values import Batch, ClassChange, CloseSession, Command, Entry, OpenSession, Operations
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, batch, empty_store

HUGE = Command("huge", b'"' + b"x" * 1_000_000 + b'"')


@pytest.mark.parametrize(
    "commands",
    [(), (BLUE,), (BLUE, RED, GREEN), (Command("", b"null"),), (Command("0", b""),), (Command("", b"0"),), (HUGE,)],
)
def test_commands_round_trip(commands: tuple[Command, ...]) -> None:
    assert decode_batch(encode_batch(FIRST, commands)) == Batch(FIRST, commands)


@pytest.mark.parametrize(
    "value", [b"", b"\xc0", b"\x90", batch(BLUE)[:-1], b"\x92\x92\x01\xa1\xff\x90", batch(BLUE) + b"\x00"]
)
def test_a_chosen_value_that_is_not_a_batch_stops_the_node(value: bytes) -> None:
    with pytest.raises(InvariantViolation, match="is not a batch"):
        decode_batch(value)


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


def test_the_size_of_an_action_grows_with_what_it_carries() -> None:
    assert action_size(Command("id", b"12345")) > action_size(Command("id", b"1")) > 1
    assert action_size(Operations(1, 1, 0, "kv", (b"12345",))) > action_size(Operations(1, 1, 0, "kv", (b"1",))) > 1
    assert action_size(OpenSession("c", 1, 1000)) > 1
    assert action_size(CloseSession(1)) > 1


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


def test_a_page_takes_what_fits_and_a_larger_item_gets_its_own_page():
    assert list(in_pages(["a", "bb", "c", "large", "dd", "e"], len, 3)) == [
        ("a", "bb"),
        ("c",),
        ("large",),
        ("dd", "e"),
    ]


def test_a_client_sees_a_change_of_a_class_as_the_call_that_made_it() -> None:
    call = Operations(1, 0, 0, "hotel", (b"book",))
    learned = Learned(LOG, 0, FIRST, encode_batch(FIRST, (ClassChange(call, b"change"),)), 1, 0, ())
    assert decode_batch(chosen_slot(learned, empty_store()).value).actions == (call,)
