"""The engine runs a client's sessions: it finds their leader, bounds their number, and recovers them after a pause."""

import math
from itertools import count

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.protocol.messages.wire import Call, CallDeclined, LeaderInfo, Result, ResultKind, Results
from redpaxos.protocol.values import CloseSession, OpenSession
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.leaders import leads
from redpaxos.rpc.sessions import PendingOperation
from tests.rpc.rig import SEARCH, Rig


class Served(Rig):
    """A client, and a leader that answers when the test says so."""

    def __init__(self):
        super().__init__()
        self.open, self.executed, self._sessions = set(), [], count(1)

    def submit(self, body=b"x", *, ttl=60.0, timeout=10.0, keeps=False):
        reply = Reply()
        self.run_pass(
            lambda: self.engine.sessions.submit(ttl, PendingOperation("kv", body, bytes, reply, timeout, keeps))
        )
        return reply

    def serve(self):
        """Answer as the leader n1, until the client has sent nothing more."""
        while sent := self.sent():
            for _, message in sent:
                if not isinstance(message, Call):
                    self.names("n1", "n1")
                elif results := tuple(filter(None, map(self._execute, message.actions))):
                    self.receive("n1", Results(results))

    def _execute(self, action):
        if isinstance(action, CloseSession):
            return self.open.discard(action.session)
        if isinstance(action, OpenSession):
            self.open.add(number := next(self._sessions))
            return Result(number, action.nonce, ResultKind.OPENED, (b"",))
        if action.session not in self.open:
            return Result(action.session, action.number, ResultKind.EXPIRED, (b"",) * len(action.bodies))
        self.executed += filter(None, action.bodies)
        return Result(action.session, action.number, ResultKind.DONE, action.bodies)


@pytest.fixture
def rig():
    return Served()


def test_the_search_is_repeated_while_there_is_no_leader(rig):
    reply, waits = rig.submit(timeout=4.0), []
    for _ in range(6):
        rig.names("n1", "")
        waits.append(rig.wait_to_send())
        assert rig.sent() == [SEARCH]
    assert waits == [0, 0.1, 0.2, 0.4, 0.8, 1.0]
    rig.wait(1.6)
    assert type(reply.outcomes[0][1]) is NotDoneError
    rig.sent()
    rig.wait(10.0)
    assert (rig.sent(), rig.due) == ([], math.inf)
    rig.submit()
    assert rig.sent() == [SEARCH]


def test_open_operations_are_resent_immediately_only_to_a_leader_that_announces_itself(rig):
    rig.names("n1", "n1", 3)
    rig.submit()
    rig.sent()
    for news in (("n3", "n2", 1), ("n1", "n1", 3), ("n1", "n1", 2)):
        rig.names(*news)
    assert rig.sent() == []
    rig.names("n2", "n2")
    assert [(target, type(message)) for target, message in rig.sent()] == [("n2", Call)]


def test_a_declined_session_pauses_before_it_searches_unless_a_leader_announces_itself(rig):
    rig.names("n1", "n1")
    rig.submit()
    for leader, other in (("n1", "n2"), ("n2", "n3")):
        ((_, call),) = rig.sent()
        rig.receive(leader, CallDeclined(call.attempt, "nobody leads", ""))
        if leader == "n1":
            assert (rig.wait_to_send(), rig.sent()) == (0.02, [SEARCH])
        rig.names(other, other)
    rig.wait(0.2)
    assert [target for target, _ in rig.sent()] == ["n3"]


def test_sessions_stay_few_for_any_number_of_ttls_and_one_that_keeps_something_stays(rig):
    rig.submit(ttl=5.0, keeps=True)
    rig.serve()
    for number in range(100):
        reply = rig.submit(ttl=100.0 + number)
        rig.serve()
        assert reply.take() == b"x"
        assert len(rig.open) <= 10
    assert 1 in rig.open
    rig.run_pass(rig.engine.close)
    rig.serve()
    assert (rig.open, rig.due) == (set(), math.inf)


def test_a_ttl_below_the_resolution_of_the_clock_does_not_stop_time(rig):
    rig.submit(ttl=1e-20, timeout=0.1)
    rig.names("n1", "n1")
    *_, (_, call) = rig.sent()
    rig.receive("n1", Results((Result(1, call.actions[0].nonce, ResultKind.OPENED, (b"",)),)))
    assert rig.due > rig.now


def test_what_waits_in_one_session_still_counts_after_an_iteration_for_another(rig):
    rig.submit(b"abc", ttl=1.0)
    rig.submit(b"de", ttl=2.0, timeout=1.0)
    sessions = rig.engine.sessions
    assert (sessions.open_count, sessions.open_bytes) == (2, 5)
    rig.wait(1.0)
    assert (sessions.open_count, sessions.open_bytes) == (1, 3)
    rig.wait(10.0)
    assert (sessions.open_count, sessions.open_bytes) == (0, 0)


@pytest.mark.parametrize("keeps", [False, True])
@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize("lost_seconds", [0.0, 0.1, 1.5])
def test_the_first_operation_after_a_pause_is_done_once_though_messages_are_lost_at_first(
    rig, keeps, has_ended, lost_seconds
):
    rig.submit(b"before", keeps=keeps)
    rig.serve()
    rig.now += 70.0 if has_ended else 30.0
    if has_ended:
        rig.open.clear()
    reply = rig.submit(b"after")
    if lost_seconds:
        rig.wait(lost_seconds)
        rig.sent()
    while not reply.done():
        rig.wait_to_send()
        rig.serve()
    assert reply.take() == b"after"
    assert rig.executed == [b"before", b"after"]


def targets_of(rig, action):
    """Return the nodes to which the client has sent this kind of action since the last call."""
    return [node for node, message in rig.sent() if isinstance(message, Call) and type(message.actions[0]) is action]


def test_sessions_and_searches_follow_the_later_of_two_claims_that_arrive_together(rig):
    rig.submit()
    search = rig.start(rig.engine.leaders.search(leads, rig.now + 1))
    rig.run_pass(*(rig.delivery(node, [LeaderInfo(node, 1)]) for node in ("n1", "n2")))
    assert targets_of(rig, OpenSession) == ["n1", "n2"]
    assert search.take() == rig.engine.leaders.leader == ("n2", 1)


def test_a_late_claim_of_a_deposed_leader_does_not_divert_the_close(rig):
    rig.submit()
    rig.serve()
    rig.names("n2", "n2")
    rig.names("n3", "n1")
    rig.run_pass(rig.engine.close)
    assert targets_of(rig, CloseSession) == ["n1", "n2"]


def test_a_session_is_closed_on_a_leader_that_is_suspected_for_being_slow(rig):
    rig.submit()
    rig.serve()
    rig.submit(timeout=2.0)
    rig.wait(3.0)
    assert rig.engine.leaders.leader is None
    rig.run_pass(rig.engine.close)
    assert targets_of(rig, CloseSession) == ["n1"]


@pytest.mark.parametrize("opener", ["n1", "n2"], ids=["a suspected leader", "its unannounced successor"])
def test_a_surplus_session_is_closed_on_the_node_that_opened_it(rig, opener):
    rig.submit()
    rig.names("n2", "n1")
    rig.names("n1", "n1")
    *_, (_, call) = rig.sent()
    rig.wait(2.0)
    opened = [Result(session, call.actions[0].nonce, ResultKind.OPENED, (b"",)) for session in (1, 2)]
    rig.receive(opener, Results(tuple(opened)))
    assert (opener, (CloseSession(2),)) in [(node, getattr(message, "actions", ())) for node, message in rig.sent()]
