"""A command or query is retried until it gets a response, and is reported as not done only if no attempt is open."""

import pytest

from redpaxos.errors import ForgottenError, NotDoneError, OutcomeUnknownError, RejectedError, UndecidedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.decrees import FORGOTTEN_REASON
from redpaxos.protocol.messages.wire import NO_QUORUM, Outcome, OutcomeKind, Query, Submit
from redpaxos.protocol.values import Command
from redpaxos.rpc.refusals import public_type
from redpaxos.transport.base import PayloadTooLargeError, TransportClosedError, TransportDownError, TransportError
from tests.rpc.rig import MEMBERS, SEARCH, Rig
from tests.rpc.samples import DECREE, ENTRY

BLUE = Command("r", b'"blue"')
TIMEOUT = 60.0


class Call(Rig):
    """One call, which has asked `leader`, or else looks for a proposer."""

    def __init__(self, leader="n1", command=BLUE, group=LOG, only_node=""):
        super().__init__(only_node)
        self.group, self.command = group, command
        if leader:
            self.names(leader, leader, 3, members=(leader,))
        self.begin()

    def begin(self):
        self.task = self.start(self.engine.execute(self.group, "r", self.command, TIMEOUT))

    def asked(self, node, incarnation=None):
        """Check that one attempt was sent, to this node, and return its number."""
        ((target, message),) = self.sent()
        assert (target, type(message)) == (node, Submit if self.command else Query)
        assert incarnation in (None, message.incarnation)
        return message.attempt

    def searches(self):
        """Wait until it sends, which has to be a search, and return how long that took."""
        seconds = self.wait_to_send()
        assert self.sent() == [SEARCH]
        return seconds

    def answer(self, node, kind, *attempts, reason=""):
        self.receive(
            node, Outcome("r", kind, (ENTRY,) if kind is OutcomeKind.DONE else (), reason, "", attempts), self.group
        )

    def error(self):
        """Return the class of the error that the call fails with, at the latest when it times out."""
        self.wait(TIMEOUT)
        return public_type(self.task.outcomes[0][1])


def asked_twice():
    """Return a call with an attempt at n1 and one at n2, and their numbers."""
    call = Call()
    first = call.asked("n1")
    call.searches()
    call.names("n2", "n2")
    return call, first, call.asked("n2")


def test_a_known_proposer_is_asked_immediately():
    ((target, message),) = Call().sent()
    assert (target, message) == ("n1", Submit((BLUE,), message.attempt, 3))


def test_a_query_is_sent_like_a_command():
    ((target, message),) = Call(command=None, group=DECREE).sent()
    assert (target, message) == ("n1", Query("r", message.attempt, 3))


def test_without_a_known_proposer_the_leader_is_found_and_asked():
    call = Call("")
    assert call.searches() == 0
    call.names("n2", "n1")
    assert call.sent() == []
    call.names("n1", "n1", 3)
    call.asked("n1", 3)
    call.names("n2", "n1")
    assert call.sent() == []


def test_without_a_leader_a_command_goes_to_a_node_that_knows_none():
    call = Call("")
    call.searches()
    call.names("n2", "")
    assert call.wait_to_send() == 0.25
    call.asked("n2")


def test_without_a_leader_the_last_node_is_asked_again():
    call = Call("n2")
    call.asked("n2")
    call.searches()
    call.names("n1", "")
    call.names("n2", "", 3)
    call.wait_to_send()
    call.asked("n2")


def test_the_search_is_repeated_until_the_leader_answers():
    call = Call("")
    assert [call.searches(), call.searches()] == [0, 0.25]
    call.names("n2", "n1")
    assert call.searches() == 0.25
    assert call.error() is NotDoneError


def test_any_proposer_is_asked_for_a_decree():
    call = Call("", group=DECREE)
    call.searches()
    call.names("n2", "n1")
    call.wait_to_send()
    call.asked("n2")


def test_a_decree_goes_to_another_proposer_only_if_the_first_is_silent():
    call = Call(group=DECREE)
    call.asked("n1")
    call.searches()
    call.names("n2", "n2")
    assert call.sent() == []
    call.names("n1", "n2", 3)
    call.asked("n1")
    call.searches()
    call.names("n2", "n2")
    assert call.wait_to_send() == 0.25
    call.asked("n2")


def asks_the_owner(command=BLUE):
    """Return a call for a decree, and the number of its attempt at the owner n1, which follows n2."""
    call = Call("", command, DECREE)
    call.names("n1", "n2", members=MEMBERS)
    call.wait(0.25)
    _search, (target, message) = call.sent()
    assert target == "n1"
    return call, message.attempt


def test_decrees_go_to_the_leader_while_the_owner_knows_none():
    call, _ = asks_the_owner()
    call.searches()
    call.names("n2", "n2", members=MEMBERS)
    call.names("n1", "", members=MEMBERS)
    assert call.wait_to_send() == 0.25
    call.answer("n2", OutcomeKind.DONE, call.asked("n2"))
    assert call.task.take() == ENTRY
    call.begin()
    assert [target for target, message in call.sent() if isinstance(message, Submit)] == ["n2"]


def test_a_decree_stays_with_its_proposer_while_none_leads():
    call, _ = asks_the_owner()
    call.searches()
    call.names("n2", "")
    call.names("n1", "")
    call.wait_to_send()
    call.asked("n1")


def test_a_decree_goes_to_the_leader_if_a_follower_does_not_get_it_decided():
    call, _ = asks_the_owner()
    for node in ("n1", "n1", "n1", "n2"):
        call.searches()
        call.names("n1", "n2")
        call.names("n2", "n2")
        call.asked(node)


@pytest.mark.parametrize("command", [BLUE, None])
def test_a_decree_goes_to_the_leader_if_another_proposer_has_no_quorum(command):
    call, attempt = asks_the_owner(command)
    call.answer("n1", OutcomeKind.NOT_DONE, attempt, reason=NO_QUORUM)
    call.searches()
    call.names("n2", "n2")
    call.answer("n2", OutcomeKind.DONE, call.asked("n2"))
    assert call.task.take() == ENTRY


@pytest.mark.parametrize("leader", ["", "n1"])
def test_without_another_leader_a_decree_without_a_quorum_is_not_done(leader):
    call, attempt = asks_the_owner()
    call.answer("n1", OutcomeKind.NOT_DONE, attempt, reason=NO_QUORUM)
    call.searches()
    call.names("n1", leader)
    call.wait(0.25)
    assert call.sent() == []
    with pytest.raises(NotDoneError, match="no quorum"):
        call.task.take()


def test_a_node_named_by_the_caller_is_the_only_one_asked():
    call = Call(only_node="n2")
    call.searches()
    call.names("n1", "n1", 3)
    call.searches()
    call.names("n2", "n1")
    call.answer("n2", OutcomeKind.DONE, call.asked("n2"))
    call.begin()
    call.asked("n2")


def test_attempt_numbers_are_unique_and_timeouts_grow_to_a_limit():
    call, attempts, waits = Call(), set(), []
    for _ in range(6):
        attempts.add(call.asked("n1"))
        waits.append(call.searches())
        call.names("n1", "n1", 3)
    assert waits == [0.25, 0.5, 1.0, 2.0, 2.0, 2.0]
    assert len(attempts) == 6


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (OutcomeKind.DONE, type(None)),
        (OutcomeKind.REJECTED, RejectedError),
        (OutcomeKind.UNDECIDED, UndecidedError),
        (OutcomeKind.NOT_DONE, NotDoneError),
    ],
)
def test_a_definite_answer_ends_the_request(kind, error):
    call = Call()
    call.answer("n1", kind, call.asked("n1"))
    assert call.task.done()
    assert call.error() is error
    assert call.sent() == []


def test_not_done_is_reported_only_when_no_attempt_is_open():
    call, first, second = asked_twice()
    call.answer("n2", OutcomeKind.NOT_DONE, second)
    call.answer("n2", OutcomeKind.NOT_DONE, second)
    assert not call.task.done()
    call.answer("n1", OutcomeKind.NOT_DONE, first)
    assert call.task.done()
    assert call.error() is NotDoneError


def test_rejected_is_reported_only_when_no_attempt_is_open():
    call, first, second = asked_twice()
    call.answer("n2", OutcomeKind.REJECTED, second)
    assert not call.task.done()
    call.answer("n1", OutcomeKind.DONE, first)
    assert call.task.take() == ENTRY


def test_a_forgotten_decree_ends_the_request_though_an_attempt_is_open():
    call, _, second = asked_twice()
    call.answer("n2", OutcomeKind.REJECTED, second, reason=FORGOTTEN_REASON)
    assert call.error() is ForgottenError


@pytest.mark.parametrize("kind", [kind for kind in OutcomeKind if kind != OutcomeKind.DONE])
def test_an_answer_to_none_of_its_attempts_is_ignored(kind):
    call = Call("")
    call.searches()
    call.answer("n1", kind, 99)
    assert not call.task.done()
    call.names("n1", "n1")
    call.asked("n1")
    call.wait(0.1)
    call.answer("n1", kind, 99)
    assert call.sent() == []
    assert call.error() is OutcomeUnknownError


@pytest.mark.parametrize(
    ("kind", "error"), [(OutcomeKind.UNKNOWN, OutcomeUnknownError), (OutcomeKind.REDIRECT, NotDoneError)]
)
def test_an_unknown_attempt_stays_open_and_a_redirected_one_does_not(kind, error):
    call = Call()
    call.answer("n1", kind, call.asked("n1"))
    assert call.searches() == 0
    assert call.error() is error


@pytest.mark.parametrize(
    ("failure", "error"),
    [
        (TransportDownError, NotDoneError),
        (TransportClosedError, NotDoneError),
        (PayloadTooLargeError, NotDoneError),
        (TransportError, OutcomeUnknownError),
    ],
)
def test_an_attempt_is_open_only_if_it_may_have_been_sent(failure, error):
    call = Call("")
    call.failure = failure("no way")
    call.names("n1", "n1")
    assert call.error() is error


def test_a_query_without_an_answer_is_not_done():
    assert Call(command=None, group=DECREE).error() is NotDoneError


@pytest.mark.parametrize("kind", [OutcomeKind.REDIRECT, OutcomeKind.UNKNOWN])
def test_a_request_that_is_redirected_again_and_again_pauses_longer(kind):
    call = Call()
    attempt = call.asked("n1")
    # After the first redirect the new leader is found without a pause.
    for longest_seconds in (0, 0.02, 0.04, 0.08, 0.16, 0.25, 0.25):
        call.wait(0.06)
        call.answer("n1", kind, attempt)
        assert longest_seconds / 2 <= call.searches() <= longest_seconds
        call.names("n1", "n1", 3)
        attempt = call.asked("n1")


def test_an_answer_during_a_search_ends_the_request():
    call = Call()
    first = call.asked("n1")
    call.answer("n1", OutcomeKind.UNKNOWN, first)
    call.answer("n1", OutcomeKind.DONE, first)
    assert call.task.take() == ENTRY


@pytest.mark.parametrize("ending", ["timeout", "cancel"])
def test_a_retry_is_not_reported_as_not_done_while_an_earlier_call_is_unknown(ending):
    call = Call()
    call.wait(TIMEOUT) if ending == "timeout" else call.run_pass(lambda: call.engine.loop.cancel(call.task))
    call.failure = TransportDownError("no way")
    call.begin()
    assert call.error() is OutcomeUnknownError
    assert "an earlier request with id r may have succeeded" in str(call.task.outcomes[0][1])


def test_an_unknown_outcome_is_remembered_after_any_number_of_others(monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.commands._EXACT_COUNT", 2)
    call = Call()

    def error_of(name):
        call.task = call.start(call.engine.execute(LOG, name, Command(name, b"1"), TIMEOUT))
        return call.error()

    assert call.error() is OutcomeUnknownError
    for name in "abc":
        call.names("n1", "n1", 3, members=("n1",))
        assert error_of(name) is OutcomeUnknownError
    call.failure = TransportDownError("no way")
    assert error_of("r") is OutcomeUnknownError
    assert error_of("new") is NotDoneError


def test_a_retry_is_not_reported_as_not_done_while_an_earlier_call_still_runs():
    call = Call()
    call.failure = TransportDownError("no way")
    repetition = call.start(call.engine.execute(LOG, "r", BLUE, 1.0))
    call.wait(1.0)
    assert not call.task.done()
    assert type(repetition.outcomes[0][1]) is OutcomeUnknownError


@pytest.mark.parametrize(("leader", "error"), [("n1", OutcomeUnknownError), ("", NotDoneError)])
def test_closing_ends_a_request_as_unknown_if_it_was_sent(leader, error):
    call = Call(leader)
    call.run_pass(call.engine.close)
    assert call.task.done()
    assert call.error() is error
