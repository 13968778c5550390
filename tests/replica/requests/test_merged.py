"""A leader answers the new entries of a merged request together, and every other command with its own outcome."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.messages.wire import Appended, Outcome, Submit, SubmitMerged
from redpaxos.protocol.values import Command
from tests.replica.requests.append_leader import published
from tests.replica.requests.stream_leader import StreamLeader, entries_of, to

A = Command("a", b"1")
B = to("order", 2, if_version=0, id="b")
C = Command("c", b"3")


def summary(sent):
    """Return each id's revision if Appended has it, and otherwise the kind of its outcome."""
    together = {entry.id: entry.revision for each in sent if isinstance(each, Appended) for entry in each.entries}
    return together | {each.id: each.kind.name for each in sent if isinstance(each, Outcome)}


def merged(node, *commands):
    return summary(node.receive(SubmitMerged(commands, 7, 1), "c"))


def test_new_entries_share_one_slot_and_one_response_without_their_values():
    node = StreamLeader()
    sent = node.receive(SubmitMerged((A, B, C), 7, 1), "c")
    entries = entries_of(node)
    assert [(entry.slot, entry.value) for entry in entries] == [(1, b"1"), (1, b"2"), (1, b"3")]
    responses = [each for each in sent if isinstance(each, Appended | Outcome)]
    assert responses == [Appended(7, tuple(replace(entry, value=b"") for entry in entries))]


@pytest.mark.parametrize(
    ("second", "kind"),
    [(B, "CONFLICT"), (Command("b", b"{"), "REJECTED"), (Command("", b"2"), "REJECTED"), (Command("x", b"9"), "DONE")],
)
def test_a_command_that_adds_no_entry_does_not_affect_the_others(second, kind):
    node = StreamLeader()
    node.write(to("order", 0, id="x"))
    assert merged(node, A, second, C) == {"a": 2, second.id: kind, "c": 3}


def test_a_command_that_joins_another_with_its_id_gets_that_entry_with_its_value():
    node = StreamLeader()
    waiting = node.roles.handle("other", Submit((Command("a", b"9"),), 1, 1))
    sent = node.receive(SubmitMerged((A,), 7, 1), "c")
    assert not waiting.send
    assert [each.entries[0].value for each in sent if isinstance(each, Outcome)] == [b"9", b"9"]
    assert not any(isinstance(each, Appended) for each in sent)


@pytest.mark.parametrize("value", [1, 9])
def test_a_publisher_that_waits_for_the_same_id_is_answered_too(value):
    node = StreamLeader()
    node.roles.handle("c", SubmitMerged((A,), 7, 1))
    node.announced = []
    assert summary(node.receive(published({"id": "a", "value": value}))) == {"a": "DONE"}
    assert [text["id"] for channel, text in node.announced if channel == "reply:me"] == ["a"]


def test_the_reported_repeats_have_a_limited_size():
    node = StreamLeader()
    for name in "ab":
        node.write(Command(name, b'"%b"' % (b"x" * 600_000)))
    assert merged(node, A, Command("b", b"2"), C) == {"a": "DONE", "b": "DONE", "c": "REDIRECT"}
    assert len(entries_of(node, 3)) == 0


def test_what_does_not_fit_the_memory_is_not_done():
    node = StreamLeader(waiting_bytes=3000, value_bytes=2000)
    large = [Command(name, b'"%b"' % (b"x" * 1800)) for name in "ab"]
    assert merged(node, *large) == {"a": 1, "b": "NOT_DONE"}
