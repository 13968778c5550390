"""A trace shows the ids of proposals, can follow one id, and does not call a conditional append chosen."""

from redpaxos.channels.names import Channels
from redpaxos.cli.trace_printer import IdFilter
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.wire import Accept, Accepted, Decided, Nack
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Append, Command
from redpaxos.tracing.decoder import EventDecoder

BALLOT = Ballot(1, "n1")


def events_of(*messages):
    channel = Channels("test").outgoing("learners", "n1")
    envelope = Envelope("test", "n1", "log", "id", 1, 1, tuple(GroupMessage("log", each) for each in messages))
    return EventDecoder("test").decode(0.0, channel, Codec("test", b"").encode(envelope, channel))


def value_with(*ids):
    return encode_batch(BALLOT, [Command(each, b"1") for each in ids])


def test_a_line_shows_the_first_ids_as_text_and_json_has_all():
    (event,) = events_of(Decided(BALLOT, 3, value_with("a\n\x1b", "", "b", "c", "d")))
    assert event.line(shows_ids=True).endswith(r"ids 'a\n\x1b', 'b', 'c' and 1 more")
    assert " chosen " in event.line()
    assert event.as_json()["ids"] == ("a\n\x1b", "b", "c", "d")


def test_a_conditional_append_is_not_called_chosen():
    (event,) = events_of(Decided(BALLOT, 3, encode_batch(BALLOT, [Append("a", (b"1",), if_last_revision=0)])))
    assert event.line(shows_ids=True).endswith("id 'a' (appended only if its condition holds)")
    assert "chosen" not in event.line() + event.label(names_group=False)
    assert (event.as_json()["kind"], event.as_json()["conditional"]) == ("chosen", True)


def test_a_filter_selects_the_proposal_its_responses_and_its_decision():
    value = value_with("a", "b", "c", "wanted")
    events = events_of(
        Accept(BALLOT, 2, value_with("other"), 0),
        Accept(BALLOT, 3, value, 0),
        Accepted(BALLOT, 2, 2),
        Accepted(BALLOT, 2, 4),
        Accepted(Ballot(2, "n2"), 3, 3),
        Nack(BALLOT, Ballot(2, "n2")),
        Decided(BALLOT, 2, value_with("other")),
        Decided(BALLOT, 3, value),
    )
    selected = list(IdFilter("wanted").select(events))
    kinds = [(event.kind, event.last_slot or event.slot) for event in selected]
    assert kinds == [("accept", 3), ("accepted", 4), ("refused", None), ("chosen", 3)]
    assert "ids 'wanted', " in selected[0].line(shows_ids=True)
