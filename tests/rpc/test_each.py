"""Many appends get the outcomes that one call for each would have, whatever becomes of their chains."""

import pytest

from redpaxos.errors import IdUsedError, NotDoneError, OutcomeUnknownError
from redpaxos.protocol.messages.wire import NO_QUORUM, Outcome, OutcomeKind, Submit, SubmitAppend
from redpaxos.protocol.values import Append, Entry
from redpaxos.rpc.each import append_each
from redpaxos.support.durations import DefaultTimeout
from tests.helpers.node_context import FIRST
from tests.rpc.rig import Rig

TIMEOUT = DefaultTimeout(10)


class Call:
    """A call with one append for each id, whose leader is played by the test."""

    def __init__(self, ids, rig=None):
        self.rig = rig or Rig()
        self.entries = []
        appends = [Append(name, (b"1",)) for name in ids]
        traced = [append.values for append in appends]
        self.task = self.rig.start(append_each(self.rig.engine, appends, traced, TIMEOUT, self.entries))

    def request(self):
        """Return the ids and the number of the request that is sent once the leader is known."""
        self.rig.names("n1", "n1")
        (message,) = [each for _, each in self.rig.sent() if isinstance(each, Submit | SubmitAppend)]
        return [command.id for command in message.commands], message.attempt

    def answer(self, attempt, **values):
        """Answer each id with the value that the log has for it, or with None if it was not done."""
        self.rig.receive_together("n1", [outcome(name, value, attempt) for name, value in values.items()])

    def index_of(self, kind):
        with pytest.raises(kind):
            self.task.take()
        assert self.rig.engine.window.used_bytes == 0
        return len(self.entries)


def outcome(name, value, attempt):
    if value is None:
        return Outcome(name, OutcomeKind.NOT_DONE, (), NO_QUORUM, "n1", (attempt,))
    return Outcome(name, OutcomeKind.DONE, (Entry(1 + ord(name[0]), 1, FIRST, name, value),), "", "n1", (attempt,))


def test_without_a_leader_nothing_is_done():
    call = Call("abc")
    call.rig.wait(10)
    assert call.index_of(NotDoneError) == 0


def test_the_timeout_limits_each_wait_and_late_answers_count():
    call = Call("abc")
    _, attempt = call.request()
    for name in "abc":
        call.rig.wait(9)
        call.answer(attempt, **{name: b"1"})
    call.task.take()
    assert [(entry.id, entry.is_repeat) for entry in call.entries] == [("a", False), ("b", False), ("c", False)]


@pytest.mark.parametrize(("answers", "kind"), [({"c": None}, NotDoneError), ({}, OutcomeUnknownError)])
def test_not_done_needs_an_answer_for_every_later_append(answers, kind):
    call = Call("abc")
    call.answer(call.request()[1], a=b"1", b=None, **answers)
    call.answer(call.request()[1], b=None, c=None)
    ids, attempt = call.request()
    call.answer(attempt, b=None)
    assert (ids, call.index_of(kind)) == (["b"], 1)


@pytest.mark.parametrize(
    ("late", "kind"), [({"c": None}, IdUsedError), ({}, OutcomeUnknownError), ({"c": b"1"}, OutcomeUnknownError)]
)
def test_a_refusal_is_final_only_if_no_later_append_can_succeed(late, kind):
    call = Call("abc")
    _, attempt = call.request()
    call.answer(attempt, a=b"1", b=b"2")
    call.rig.wait(1.2)
    call.answer(attempt, **late)
    call.rig.wait(2)
    assert call.index_of(kind) == 1


def test_an_unknown_outcome_of_an_earlier_call_forbids_not_done():
    first = Call("ab")
    first.request()
    assert first.rig.engine.window.used_bytes > 0
    first.rig.wait(10)
    assert first.index_of(OutcomeUnknownError) == 0
    second = Call("xb", first.rig)
    second.rig.wait(10)
    assert second.index_of(OutcomeUnknownError) == 0


def test_closing_the_client_leaves_a_sent_chain_unknown():
    call = Call("ab")
    call.request()
    call.rig.engine.close()
    assert call.index_of(OutcomeUnknownError) == 0


def test_the_next_chain_leaves_out_the_known_repeats_and_later_reads_include_the_entries():
    call = Call("abcdbe")
    ids, attempt = call.request()
    assert ids == list("abcde")
    call.answer(attempt, a=b"1", b=None, c=b"1", d=None, e=None)
    ids, attempt = call.request()
    assert ids == list("bde")
    call.answer(attempt, b=b"1", d=b"1", e=b"1")
    assert [entry.id for entry in call.entries] == list("abcdbe")
    assert call.rig.engine.reads.seen_revision == call.entries[-1].revision


def test_chains_that_keep_stopping_cause_linear_traffic():
    call = Call([f"row{number}" for number in range(200)])
    sent_count = 0
    while not call.task.outcomes:
        (first, *others), attempt = call.request()
        sent_count += 1 + len(others)
        call.answer(attempt, **{first: b"1"}, **dict.fromkeys(others))
    assert len(call.entries) == 200
    assert sent_count <= 5 * 200
