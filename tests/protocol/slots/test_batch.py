"""Batches: commands are encoded as the value of a slot, and decoded unchanged."""

import pytest

from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.slots.batch import action_size, decode_batch, encode_batch, in_pages
from redpaxos.protocol.values import Append, Batch, CloseSession, Command, OpenSession, Operations, Part
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, batch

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


def test_the_size_of_an_action_grows_with_what_it_carries() -> None:
    assert action_size(Command("id", b"12345")) > action_size(Command("id", b"1")) > 1
    assert action_size(Operations(1, 1, 0, "kv", (b"12345",))) > action_size(Operations(1, 1, 0, "kv", (b"1",))) > 1
    assert action_size(Append("id", (b"1",) * 1000, parts=(Part("s" * 256, 1000),))) > 256_000
    assert action_size(OpenSession("c", 1, 1000)) > 1
    assert action_size(CloseSession(1)) > 1


def test_a_page_takes_what_fits_and_a_larger_item_gets_its_own_page():
    assert list(in_pages(["a", "bb", "c", "large", "dd", "e"], len, 3)) == [
        ("a", "bb"),
        ("c",),
        ("large",),
        ("dd", "e"),
    ]
