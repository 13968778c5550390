"""An append ends as committed, not done or unknown, whichever of its attempts a conflict answers."""

import pytest

from redpaxos.errors import ConflictError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import OVERLOADED, LeaderInfo, Outcome, OutcomeKind, SubmitAppend
from redpaxos.protocol.values import Append, Entry
from redpaxos.rpc.connection import PAUSE_SECONDS
from redpaxos.transport.base import TransportDownError
from tests.rpc.rig import Rig

PAIR = Append("r", (b"1", b"2"), is_batch=True, if_last_revision=5)
ENTRIES = (Entry(6, 3, Ballot(1, "n1"), "r", b"1", 2), Entry(7, 3, Ballot(1, "n1"), "", b"2"))
TIMEOUT = 60.0


class Call(Rig):
    """One append, which has sent its first attempt to n1."""

    def __init__(self, **options):
        super().__init__()
        self.begin(**options)

    def begin(self, **options):
        self.names("n1", "n1")
        self.sent()
        self.task = self.start(self.engine.append(PAIR, TIMEOUT, **options))
        self.first = self.asked()

    def asked(self):
        ((_, message),) = self.sent()
        assert message == SubmitAppend(PAIR, message.attempt, 1)
        return message.attempt

    def retry(self):
        """Wait for the search, name a leader, and return the number of the attempt that follows."""
        self.wait_to_send()
        self.sent()
        self.names("n2", "n2")
        return self.asked()

    def answer(self, kind, attempt, entries=(), reason="", last_revision=0):
        self.receive("n1", Outcome("r", kind, entries, reason, "", (attempt,), last_revision))


def test_an_append_returns_all_entries_and_later_reads_include_the_last():
    call = Call()
    call.answer(OutcomeKind.DONE, call.first, ENTRIES)
    assert call.task.take() == ENTRIES
    assert call.engine.reads.seen_revision == 7


def test_the_response_to_a_plain_proposal_with_the_same_id_is_not_mistaken_for_the_whole_batch():
    call = Call()
    call.answer(OutcomeKind.DONE, call.first + 100, ENTRIES[:1])
    assert not call.task.done()


@pytest.mark.parametrize("last_revision", [0, 4, 6])
def test_a_conflict_of_the_only_attempt_is_final(last_revision):
    call = Call()
    call.answer(OutcomeKind.CONFLICT, call.first, last_revision=last_revision)
    with pytest.raises(ConflictError, match=f"last revision is {last_revision}, not 5") as raised:
        call.task.take()
    assert raised.value.last_revision == last_revision


def test_a_conflict_above_the_revision_settles_all_attempts():
    call = Call()
    call.answer(OutcomeKind.CONFLICT, call.retry(), last_revision=6)
    with pytest.raises(ConflictError):
        call.task.take()


def test_a_conflict_below_the_revision_leaves_other_attempts_open():
    call = Call()
    call.answer(OutcomeKind.CONFLICT, call.retry(), last_revision=4)
    call.wait(TIMEOUT)
    with pytest.raises(OutcomeUnknownError):
        call.task.take()


def test_an_open_attempt_can_succeed_after_a_conflict_below_the_revision():
    call = Call()
    call.answer(OutcomeKind.CONFLICT, call.retry(), last_revision=4)
    call.answer(OutcomeKind.DONE, call.first, ENTRIES)
    assert call.task.take() == ENTRIES


@pytest.mark.parametrize(("last_revision", "error"), [(4, OutcomeUnknownError), (6, ConflictError)])
def test_only_a_conflict_above_the_revision_settles_an_earlier_call(last_revision, error):
    call = Call()
    call.wait(TIMEOUT)
    call.begin()
    call.answer(OutcomeKind.CONFLICT, call.first, last_revision=last_revision)
    with pytest.raises(error):
        call.task.take()


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (OutcomeKind.CONFLICT, ConflictError),
        (OutcomeKind.REJECTED, RejectedError),
        (OutcomeKind.NOT_DONE, NotDoneError),
    ],
)
def test_a_frame_that_ends_the_search_and_settles_the_call_causes_no_retry(kind, error):
    call = Call()
    call.wait_to_send()
    call.sent()
    call.receive_together("n1", [LeaderInfo("n1", 1, ()), Outcome("r", kind, (), "no", "", (call.first,), 4)])
    assert call.sent() == []
    with pytest.raises(error):
        call.task.take()


def test_a_retry_that_could_not_be_sent_is_dropped_when_a_conflict_settles_the_call():
    call = Call()
    call.wait_to_send()
    call.sent()
    call.failure = TransportDownError("no connection")
    call.names("n2", "n2")
    call.failure = None
    # The conflict arrives just when the send is due again.
    call.now += PAUSE_SECONDS
    call.answer(OutcomeKind.CONFLICT, call.first, last_revision=4)
    assert call.sent() == []
    with pytest.raises(ConflictError):
        call.task.take()


def test_an_overloaded_leader_ends_an_append_unless_it_retries():
    call = Call()
    call.answer(OutcomeKind.NOT_DONE, call.first, reason=OVERLOADED)
    with pytest.raises(NotDoneError, match=OVERLOADED):
        call.task.take()
    call = Call(retries_not_done=True)
    call.answer(OutcomeKind.NOT_DONE, call.first, reason=OVERLOADED)
    call.wait(0.1)
    call.answer(OutcomeKind.DONE, call.retry(), ENTRIES)
    assert call.task.take() == ENTRIES


@pytest.mark.parametrize(
    ("is_node_repeat", "answered", "is_repeat"),
    [
        (False, ["first", "second"], False),
        (True, ["first", "second"], True),
        (True, ["second"], False),  # The first attempt may have appended the entries.
        (False, ["other", "first", "second"], True),  # Another call of this client has proposed them.
    ],
)
def test_a_call_is_a_repeat_only_if_none_of_its_attempts_can_have_appended(is_node_repeat, answered, is_repeat):
    call = Call()
    call.engine.loop.cancel(call.task)
    task = call.start(call.engine.commit_append(PAIR, TIMEOUT))
    numbers = {"other": call.first, "first": call.asked(), "second": call.retry()}
    attempts = tuple(numbers[name] for name in answered)
    call.receive("n2", Outcome("r", OutcomeKind.DONE, ENTRIES, "", "", attempts, is_repeat=is_node_repeat))
    assert task.take() == (ENTRIES, is_repeat)
