"""A command that raises starts a consistency check. Its caller gets the result only if no replica disputes it."""

from types import SimpleNamespace

import pytest

from redpaxos.protocol.effects import NOTHING, Send, StartTimer
from redpaxos.protocol.errors import NoMajorityDigestError, StateDiffersError
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    Piggyback,
    Propose,
    SendAfterCheck,
)
from redpaxos.protocol.messages.replicas import AskCheck, StateDigest
from redpaxos.protocol.messages.wire import Result, ResultKind, Results
from redpaxos.protocol.values import DigestRequest, MajorityDigest
from redpaxos.replica.execution.consistency_check import ASK_FOR_CHECK, CONSISTENCY_CHECK, ConsistencyCheck
from tests.helpers.node_context import FIRST, MEMBERS, SETTINGS, context
from tests.replica.execution.digest_requests import PERIOD, digest_requested, executed
from tests.replica.execution.execution import new_executor

RAISED = Result(1, 1, ResultKind.REJECTED, (b"raised",))
REQUEST = Propose((DigestRequest(),))
TIME_IS_OVER = Expired(CONSISTENCY_CHECK)


class Stage:
    """The consistency check of a1, whose digest is always 77."""

    def __init__(self, members=MEMBERS, *, leads=True, is_unconfirmed=False):
        self.executor = new_executor({})
        self.check = ConsistencyCheck(
            context("a1", members), SimpleNamespace(is_unconfirmed=is_unconfirmed, executor=self.executor)
        )
        self.replied_to = []
        if leads:
            self.receive(Elected(FIRST, 0))

    def receive(self, message, source="a1"):
        """Return the local messages, and record the clients that got a reply."""
        effects = self.check.handle(source, message)
        assert all(send.message == Results((RAISED,)) for send in effects.send)
        self.replied_to += [send.target for send in effects.send]
        return effects.send_local

    def hold(self, client="c"):
        return self.receive(SendAfterCheck(((client, RAISED),)))

    def begin(self, slot=4):
        return self.receive(digest_requested(slot, 77))


def checking(members=MEMBERS, **options):
    stage = Stage(members, **options)
    assert stage.hold() == (REQUEST,)
    stage.begin()
    return stage


def test_the_caller_gets_its_reply_as_soon_as_most_members_agree():
    stage = checking()
    stage.receive(StateDigest(4, 77), "no member")
    stage.receive(StateDigest(4, 77, is_unconfirmed=True), "a3")
    assert stage.replied_to == []
    stage.receive(StateDigest(4, 77), "a2")
    assert stage.replied_to == ["c"]
    assert stage.receive(TIME_IS_OVER) == (Propose((MajorityDigest(4, 77),)),), "an idle cluster has no next batch"
    assert stage.replied_to == ["c"]


def test_a_single_member_replies_immediately():
    assert checking(("a1",)).replied_to == ["c"]


def test_a_leader_that_alone_raised_stops_immediately_without_replying():
    stage = checking()
    stage.receive(StateDigest(4, 5), "a2")
    with pytest.raises(StateDiffersError):
        stage.receive(StateDigest(4, 5), "a3")
    assert stage.replied_to == []


def test_a_tie_between_two_replicas_sends_no_reply():
    stage = checking()
    for slot in (4, 5):
        stage.receive(StateDigest(slot, 5), "a2")
        assert stage.receive(TIME_IS_OVER) == (REQUEST,)
        stage.begin(slot + 1)
    stage.receive(StateDigest(6, 5), "a2")
    with pytest.raises(NoMajorityDigestError):
        stage.receive(TIME_IS_OVER)
    assert stage.replied_to == []


@pytest.mark.parametrize(("digest", "replied_to"), [(77, ["c"]), (5, [])])
def test_with_a_member_down_a_copy_is_asked_at_the_end_of_the_check(digest, replied_to):
    for leader_is_copy in (False, True):
        stage = checking(is_unconfirmed=leader_is_copy)
        stage.receive(StateDigest(4, digest, is_unconfirmed=not leader_is_copy), "a2")
        stage.receive(TIME_IS_OVER)
        assert stage.replied_to == replied_to


def test_the_only_replica_replies_at_the_end_of_the_check():
    stage = checking()
    assert stage.receive(TIME_IS_OVER) == ()
    assert stage.replied_to == ["c"]


def test_a_check_whose_reports_are_lost_sends_no_reply():
    stage = Stage()
    stage.begin(3)
    stage.receive(StateDigest(3, 77), "a2")
    stage.hold()
    stage.begin()
    assert stage.receive(TIME_IS_OVER) == (REQUEST,)
    assert stage.replied_to == []


def test_a_check_that_began_before_an_exception_does_not_confirm_it():
    stage = checking()
    assert stage.hold("later") == ()
    assert stage.receive(StateDigest(4, 77), "a2") == (REQUEST,)
    assert stage.hold("last") == ()
    assert stage.replied_to == ["c"]
    assert stage.begin(6)[0] == Piggyback(MajorityDigest(4, 77))
    stage.receive(StateDigest(6, 77), "a3")
    assert stage.replied_to == ["c", "later", "last"]


def test_no_regular_check_ends_one_for_which_a_caller_waits():
    stage = checking()
    assert [stage.receive(executed(clock)) for clock in (0, 10 * PERIOD)] == [(), ()]


def test_a_deposed_leader_sends_no_reply():
    stage = checking()
    stage.receive(Deposed(FIRST))
    assert stage.hold() == stage.receive(AskCheck(3), "a2") == ()
    stage.receive(Elected(FIRST, 0))
    stage.begin(9)
    stage.receive(StateDigest(9, 77), "a2")
    stage.receive(TIME_IS_OVER)
    assert stage.replied_to == []


def test_a_follower_that_alone_raised_gets_the_majority_digest_immediately():
    stage = Stage()
    assert stage.receive(AskCheck(3), "a2") == (REQUEST,)
    stage.begin()
    assert stage.receive(AskCheck(3), "a2") == (), "this check covers the slot"
    stage.receive(StateDigest(4, 5), "a2")
    assert stage.receive(StateDigest(4, 77), "a3") == (Propose((MajorityDigest(4, 77),)),)
    assert stage.receive(AskCheck(3), "a2") == (REQUEST,)


def test_a_follower_asks_for_a_check_until_the_log_confirms_its_digest():
    stage = Stage(leads=False)
    stage.executor.digests.raised_slot = 3
    assert stage.check.handle("a1", Executed(3, FIRST, ())) == NOTHING, "there is no leader to ask"
    for message in (Following("a2"), Expired(ASK_FOR_CHECK)):
        effects = stage.check.handle("a1", message)
        assert (effects.send, effects.timers) == (
            (Send("a2", AskCheck(3)),),
            (StartTimer(ASK_FOR_CHECK, 2 * SETTINGS.audit_seconds),),
        )
    assert stage.check.handle("a1", Executed(4, FIRST, ())) == NOTHING
    stage.executor.digests.raised_slot = None
    assert stage.check.handle("a1", Expired(ASK_FOR_CHECK)) == NOTHING
    stage.executor.digests.raised_slot = 5
    assert stage.check.handle("a1", Executed(5, FIRST, ())).send == (Send("a2", AskCheck(5)),)


def test_a_new_leader_checks_an_unconfirmed_exception():
    stage = Stage(leads=False)
    stage.executor.digests.raised_slot = 3
    assert stage.receive(Elected(FIRST, 0)) == (REQUEST,)
