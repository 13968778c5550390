"""Traces and sequence diagrams show appends with their conditions, and the answers to them."""

import pytest

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import Accept, Outcome, OutcomeKind, SubmitAppend
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Append, Command, Entry
from redpaxos.tracing.ladder import describe

BALLOT = Ballot(1, "n1")


@pytest.mark.parametrize(
    ("append", "text"),
    [
        (Append("a", (b"1",), if_last_revision=0), "1 if last revision 0"),
        (Append("b", (b"1",), after="a"), "1 after a"),
        (Append("", (b"1",), is_batch=True), "batch(1)"),
        (Append("b", (b"1", b"2"), True, 7, "a"), "batch(1, 2) if last revision 7 after a"),
        (Append("a", (b"1",) * 1000, is_batch=True), "batch(1, 1, 1 and 997 more)"),
    ],
)
def test_an_append_is_shown_with_its_conditions(append, text):
    assert describe(SubmitAppend(append, 1, 1)) == f"SubmitAppend {text}"
    value = encode_batch(BALLOT, (Command("c", b"5"), append))
    assert describe(Accept(BALLOT, 3, value, 0)) == f"Accept 1.n1 slot 3 5 + {text}"


def test_an_outcome_shows_its_entries_or_the_revision_of_its_conflict():
    entries = (Entry(1, 0, BALLOT, "a", b"1", 2), Entry(2, 0, BALLOT, "", b"2"))
    assert describe(Outcome("a", OutcomeKind.DONE, entries, "", "n1", (1,))) == "Outcome DONE 1, 2"
    assert describe(Outcome("a", OutcomeKind.CONFLICT, (), "", "n1", (1,), 7)) == "Outcome CONFLICT last revision 7"
    assert describe(Outcome("a", OutcomeKind.NOT_DONE, (), "", "n1", (1,))) == "Outcome NOT_DONE"
