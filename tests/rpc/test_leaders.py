"""Clients first ask the leader for the log, and the owner of first ballots for decrees. Their calls search together."""

import pytest

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import (
    FindLeader,
    LeadershipTransferred,
    Outcome,
    OutcomeKind,
    Query,
    TransferLeadership,
)
from redpaxos.rpc.leaders import leads
from tests.rpc.rig import MEMBERS, SEARCH, Rig
from tests.rpc.samples import DECREE, ENTRY

OWNER, LEADER = ("n1", 4), ("n2", 7)


def known():
    """Return a client that knows three proposers, of which n2 leads."""
    rig = Rig()
    for node, incarnation in (LEADER, OWNER, ("n3", 1)):
        rig.names(node, "n2", incarnation, MEMBERS)
    return rig


def ask(rig, group, timeout=10.0, request_id="r"):
    return rig.start(rig.engine.execute(group, request_id, None, timeout))


def finish(rig, group, request_id="r"):
    rig.receive("n2", Outcome(request_id, OutcomeKind.DONE, (ENTRY,), "", "", ()), group)


def first(rig, group):
    """Return the proposer that a new call uses immediately, or None. The call gets a response."""
    rig.sent()
    ask(rig, group)
    finish(rig, group)
    return next(((target, message.incarnation) for target, message in rig.sent() if isinstance(message, Query)), None)


def test_a_new_client_knows_no_proposer():
    assert [first(Rig(), group) for group in (LOG, DECREE)] == [None, None]


def test_the_leader_is_asked_for_the_log_and_the_owner_for_a_decree():
    rig = known()
    assert [first(rig, group) for group in (LOG, DECREE, LOG, DECREE)] == [LEADER, OWNER, LEADER, OWNER]


@pytest.mark.parametrize("timeout", [0.1, 1.0])
def test_an_owner_that_did_not_answer_is_skipped_until_it_responds_again(timeout):
    rig = known()
    ask(rig, DECREE, timeout)
    rig.wait(timeout)
    assert first(rig, DECREE) == LEADER
    rig.names("n1", "n2", 5, MEMBERS)
    assert first(rig, DECREE) == ("n1", 5)


def test_an_owner_that_restarted_is_asked_under_its_new_incarnation():
    rig = known()
    ask(rig, DECREE)
    rig.names("n1", "n2", 5, MEMBERS)
    rig.wait(10.0)
    assert first(rig, DECREE) == ("n1", 5)


@pytest.mark.parametrize("timeout", [0.1, 1.0])
def test_a_leader_that_did_not_answer_is_forgotten(timeout):
    rig = known()
    ask(rig, LOG, timeout)
    rig.wait(timeout)
    assert first(rig, LOG) is None


def test_an_owner_that_led_and_does_not_answer_is_skipped_for_the_log_too():
    rig = Rig()
    rig.names("n1", "n1", 4, MEMBERS)
    assert [first(rig, group) for group in (LOG, DECREE)] == [OWNER, OWNER]
    ask(rig, DECREE)
    rig.wait(10.0)
    assert [first(rig, group) for group in (LOG, DECREE)] == [None, None]


def test_a_message_without_members_keeps_the_known_owner():
    rig = known()
    rig.names("n3", "n3")
    assert first(rig, DECREE) == OWNER


def test_second_hand_and_stale_reports_do_not_change_the_leader():
    rig = known()
    rig.names("n3", "n1")
    rig.names("n2", "n2", 6)
    assert first(rig, LOG) == LEADER


def test_a_leader_that_names_another_is_forgotten():
    rig = known()
    rig.names("n2", "n3", 7)
    assert first(rig, LOG) is None


def test_a_request_that_waits_long_goes_to_the_same_proposer_while_that_answers_others():
    rig = known()
    ask(rig, DECREE, request_id="slow")
    rig.wait(0.1)
    assert first(rig, DECREE) == OWNER
    rig.wait_to_send()
    assert [(target, message.id) for target, message in rig.sent()] == [("n1", "slow")]
    rig.wait_to_send()
    assert rig.sent() == [SEARCH]


def test_requests_that_look_for_the_leader_together_ask_once():
    rig = Rig()

    def search():
        return rig.start(rig.engine.leaders.search(leads, rig.now + 0.25))

    searches = [search() for _ in range(3)]
    rig.names("n1", "n1")
    searches.append(search())
    assert [each.take().node for each in searches] == ["n1"] * 4, "the last gets the answer that it has just missed"
    assert rig.sent() == [SEARCH]
    rig.wait(0.06)
    assert not search().done()
    assert rig.sent() == [SEARCH]


def test_the_client_periodically_searches_for_a_missing_owner():
    rig = known()

    def searches(group):
        rig.wait(1.0)
        ask(rig, group)
        finish(rig, group)
        return any(isinstance(message, FindLeader) for _, message in rig.sent())

    assert [searches(group) for group in (LOG, DECREE)] == [False, False]
    ask(rig, DECREE, 0.1)
    assert [searches(DECREE), searches(DECREE)] == [True, False]
    rig.wait(10.0)
    assert [searches(LOG), searches(DECREE)] == [False, True]


def transfer(rig, leader, transferee):
    """Start a transfer, and return its reply and the request that the leader gets."""
    task = rig.start(rig.engine.leaders.transfer(transferee, 10.0))
    assert rig.sent() == [SEARCH]
    rig.names(leader, leader)
    ((target, request),) = rig.sent()
    assert (target, request) == (leader, TransferLeadership(transferee, request.attempt, 1))
    return task, request


def transferred(request, kind):
    return LeadershipTransferred(attempt=request.attempt, kind=kind, reason="a reason", leader="")


def test_a_transfer_back_does_not_trust_what_the_former_leader_has_just_said():
    rig = Rig()
    for leader, transferee in (("n1", "n2"), ("n2", "n1")):
        task, request = transfer(rig, leader, transferee)
        rig.receive(leader, transferred(request, OutcomeKind.DONE))
        assert task.take() is None
    rig.wait(0.1)
    assert first(rig, LOG) is None


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (OutcomeKind.NOT_DONE, NotDoneError),
        (OutcomeKind.REDIRECT, NotDoneError),
        (OutcomeKind.UNKNOWN, OutcomeUnknownError),
        (None, OutcomeUnknownError),
    ],
)
def test_a_transfer_is_unknown_while_a_leader_may_act_on_it(kind, error):
    rig = Rig()
    task, request = transfer(rig, "n1", "n2")
    if kind is not None:
        rig.receive("n1", transferred(request, kind))
    rig.names("n1", "")
    rig.wait(10.0)
    assert type(task.outcomes[0][1]) is error
