"""A leader accepts operations and returns their results. A declined call has no effect."""

from collections.abc import Callable

import pytest
from msgspec.msgpack import encode

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import Append, CompareAndSet, Expiring, Get, Put, Transaction
from redpaxos.protocol.messages.local import Deposed, Elected, Executed, Following, KeepAlive, Propose, SendAfterCheck
from redpaxos.protocol.messages.wire import Call, CallDeclined, LeaderInfo, Result, ResultKind, Results
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import (
    MAX_OPERATION_COUNT,
    Action,
    Batch,
    CloseSession,
    ExpireSession,
    OpenSession,
    Operations,
)
from redpaxos.replica.execution.sessions import KEPT_RESULT_COUNT
from redpaxos.replica.requests.operations import OperationHandler
from tests.helpers.node_context import FIRST, Unsaved, context, empty_store
from tests.replica.execution.execution import new_executor

OPEN = OpenSession("c1", 7, 1000)
LATER = Ballot(3, "p1")
UNKNOWN_SESSION = "the leader does not know a session with this number"
SETTINGS = Settings(value_bytes=10, waiting_bytes=100)


class Void(Unsaved):
    """A machine without state."""

    def execute(self, command: bytes) -> bytes:
        return b""

    def query(self, question: bytes) -> bytes:
        return b""

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        return lambda: b""


class Stage:
    """An operation handler with its proposer and executor."""

    def __init__(self, *, leads: bool = True) -> None:
        members = context(settings=SETTINGS)
        self.time = members.time
        # Tests set the log clock themselves, so the proposer's time is frozen.
        self.proposer = LogProposer(LOG, context(settings=SETTINGS), empty_store())
        self.executor = new_executor({"void": Void(), "kv": Void()})
        self.handler = OperationHandler(members, self.proposer, self.executor)
        if leads:
            self.handler.handle("p1", Elected(FIRST, 0))

    def execute(self, slot: int, *actions: Action, ballot: Ballot = FIRST) -> None:
        """Execute a slot, and report it to the handler."""
        replies = self.executor.execute(slot, Batch(ballot, actions))
        self.handler.handle("p1", Executed(slot, ballot, (), replies))

    def open(self) -> None:
        """Open session 1 of client c1, and send the result."""
        self.execute(0, OPEN)
        self.handler.flush()

    def call(self, *actions: OpenSession | Operations | CloseSession, incarnation: int = 1) -> Effects:
        """Return the effects of a Call from client c1, with attempt number 3."""
        return self.handler.handle("c1", Call(actions, 3, incarnation))

    def cycle(self, *actions: OpenSession | Operations | CloseSession) -> Effects:
        """The effects at the end of a cycle with a Call that is not declined."""
        assert self.call(*actions) == NOTHING
        return self.handler.flush()


def operation(number: int, body: bytes = b"x") -> Operations:
    """An operation of session 1."""
    return Operations(1, number, 0, "void", (body,))


def done(number: int) -> Result:
    """Return the result of that operation."""
    return Result(1, number, ResultKind.DONE, (b"",))


def test_a_leader_proposes_the_actions_of_a_call() -> None:
    stage = Stage()
    assert stage.cycle(OPEN) == sending_local(Propose((OPEN,)))
    stage.open()
    assert stage.cycle(OPEN, operation(1)) == sending_local(Propose((OPEN, operation(1))))
    assert stage.handler.flush() == NOTHING


def test_the_actions_of_one_cycle_are_proposed_together_with_consecutive_operations_merged() -> None:
    stage = Stage()
    stage.open()
    for action in (operation(1), operation(2, b"y"), OPEN, operation(4)):
        assert stage.call(action) == NOTHING
    assert stage.handler.flush() == sending_local(
        Propose((Operations(1, 1, 0, "void", (b"x", b"y")), OPEN, operation(4)))
    )


def test_all_results_of_a_cycle_for_one_client_are_sent_together() -> None:
    stage = Stage()
    stage.execute(0, OPEN, OpenSession("c2", 8, 1000))
    stage.execute(1, operation(1))
    opened = [Result(session, nonce, ResultKind.OPENED, (b"",)) for session, nonce in ((1, 7), (2, 8))]
    assert stage.handler.flush() == Effects(
        send=(Send("c1", Results((opened[0], done(1)), 2)), Send("c2", Results((opened[1],), 2)))
    )
    assert stage.handler.flush() == NOTHING


def test_results_that_do_not_fit_one_page_are_sent_in_several() -> None:
    stage = Stage()
    big, small = (
        Result(1, number, ResultKind.DONE, (b"x" * size,)) for number, size in ((1, SETTINGS.page_bytes), (2, 1))
    )
    stage.handler.handle("p1", Executed(0, FIRST, (), (("c1", small), ("c1", big), ("c1", small))))
    assert stage.handler.flush().send == (Send("c1", Results((small, big))), Send("c1", Results((small,))))
    stage.handler.handle("p1", Executed(1, FIRST, (), (("c1", big),)))
    assert stage.handler.flush() == sending("c1", Results((big,)))


def test_results_of_one_range_of_operations_may_fill_several_pages() -> None:
    stage = Stage()
    bodies = (b"a", b"x" * SETTINGS.page_bytes, b"b", b"c")
    stage.handler.handle("p1", Executed(0, FIRST, (), (("c1", Result(1, 5, ResultKind.DONE, bodies)),)))
    parts = (Result(1, 5, ResultKind.DONE, bodies[:2]), Result(1, 7, ResultKind.DONE, bodies[2:]))
    assert stage.handler.flush().send == tuple(Send("c1", Results((part,))) for part in parts)


def test_a_page_ends_with_the_result_that_fills_it() -> None:
    stage = Stage()
    # Each takes 25 bytes without its body.
    sizes = (SETTINGS.page_bytes - 51, 1, SETTINGS.page_bytes - 51, 1, 1)
    found = tuple(Result(1, number, ResultKind.DONE, (b"x" * size,)) for number, size in enumerate(sizes))
    stage.handler.handle("p1", Executed(0, FIRST, (), tuple(("c1", result) for result in found)))
    assert stage.handler.flush().send == tuple(Send("c1", Results(page)) for page in (found[:2], found[2:4], found[4:]))


def test_a_kept_result_is_sent_without_the_log() -> None:
    stage = Stage()
    stage.execute(0, OPEN, operation(1))
    stage.handler.flush()
    assert stage.cycle(operation(1), operation(2)) == sending_local(Propose((operation(2),))) + sending(
        "c1", Results((done(1),), 1)
    )
    assert stage.cycle(Operations(1, 1, 0, "void", (b"x", b"x"))) == sending("c1", Results((done(1),), 1))


def test_an_operation_in_flight_is_proposed_once_however_often_it_is_sent() -> None:
    stage = Stage()
    stage.open()
    run = Operations(1, 1, 0, "void", (b"x", b"x"))
    assert stage.cycle(run) == sending_local(Propose((run,)))
    assert stage.cycle(run) == NOTHING
    stage.execute(1, operation(1))
    assert stage.handler.flush() == sending("c1", Results((done(1),), 2))
    assert stage.cycle(operation(2), operation(3)) == sending_local(Propose((operation(3),)))
    # Only what is in the log survives from an earlier term.
    stage.handler.handle("p1", Elected(LATER, 2))
    assert stage.cycle(operation(2)) == sending_local(Propose((operation(2),)))


def test_operations_in_flight_are_forgotten_when_their_session_ends() -> None:
    stage = Stage()
    stage.open()
    stage.cycle(operation(1))
    stage.execute(1, CloseSession(1), OpenSession("c2", 8, 1000))
    stage.handler.flush()
    other = Operations(2, 1, 0, "void", (b"x",))
    assert stage.handler.handle("c2", Call((other,), 3, 1)) == NOTHING
    assert stage.handler.flush() == sending_local(Propose((other,)))
    assert len(stage.handler._in_flight) == 1  # noqa: SLF001 - the size of its memory has no public name.


def test_the_end_of_a_session_is_proposed_and_not_answered() -> None:
    stage = Stage()
    stage.execute(0, OPEN)
    stage.handler.flush()
    assert stage.cycle(CloseSession(1)) == sending_local(Propose((CloseSession(1),)))
    stage.execute(1, CloseSession(1))
    assert stage.handler.flush() == NOTHING


def test_a_call_for_another_incarnation_of_the_node_is_ignored() -> None:
    stage = Stage()
    assert stage.call(OPEN, incarnation=2) == NOTHING
    assert stage.handler.flush() == NOTHING


def test_a_follower_declines_a_call_and_names_the_leader() -> None:
    stage = Stage(leads=False)
    assert stage.call(OPEN) == sending("c1", CallDeclined(3, "nobody leads", ""))
    stage.handler.handle("p1", Following("p2"))
    assert stage.call(OPEN) == sending("c1", CallDeclined(3, "another node leads", "p2"))


def test_a_deposed_leader_declines_calls_and_sends_no_results() -> None:
    stage = Stage()
    stage.handler.handle("p1", Deposed(Ballot(2, "p2")))
    stage.execute(0, OPEN)
    assert stage.handler.flush() == NOTHING
    assert stage.call(OPEN) == sending("c1", CallDeclined(3, "nobody leads", ""))


def test_an_overloaded_leader_declines_calls() -> None:
    stage = Stage()
    stage.proposer.queue.size_bytes = 100
    assert stage.cycle(OPEN) == sending_local(Propose((OPEN,)))
    stage.proposer.queue.size_bytes = 101
    assert stage.call(OPEN) == sending("c1", CallDeclined(3, "overloaded, try later", ""))


def test_an_overloaded_leader_still_renews_sessions() -> None:
    stage = Stage()
    stage.open()
    stage.proposer.queue.size_bytes = 101
    assert stage.call(keep_alive(1)) == sending_local(KeepAlive("c1", keep_alive(1)))
    assert (
        stage.call(OPEN, operation(1))
        == stage.call(operation(1))
        == sending("c1", CallDeclined(3, "overloaded, try later", ""))
    )
    stage.time.milliseconds = 1200
    assert stage.handler.flush() == NOTHING
    # The operations of another client do not renew the session.
    stage.handler.handle("c2", Call((OPEN, operation(1)), 3, 1))
    stage.time.milliseconds = 1300
    stage.handler.flush()
    stage.proposer.clock = 2000
    stage.time.milliseconds = 2199
    assert stage.handler.flush() == NOTHING
    stage.time.milliseconds = 2200
    assert stage.handler.flush() == sending_local(Propose((ExpireSession(1, 1000),)))


@pytest.mark.parametrize(
    "write",
    [
        lambda value: Put("😀" * 1024, value),
        lambda value: Append("jobs/", value),
        lambda value: Expiring(CompareAndSet("key", 7, value), 60),
        lambda value: Transaction((), (Get("key"), Put("key", value[:4])), (Put("key", value[4:]),)),
    ],
)
def test_the_key_of_a_value_does_not_count_against_the_limit(write) -> None:
    stage = Stage()
    stage.open()
    too_large, largest = (
        Operations(1, number, 0, "kv", (encode(write(b"x" * size)),)) for number, size in ((1, 11), (2, 10))
    )
    reason = b"the value has 11 bytes, at most 10 are allowed"
    rejected = sending("c1", Results((Result(1, 1, ResultKind.REJECTED, (reason,)),), 1))
    assert stage.cycle(too_large, largest) == sending_local(Propose((largest,))) + rejected


@pytest.mark.parametrize(
    "body",
    [b"no command at all", encode(Transaction((), (Put("k" * 1024, b"x"),) + (Get("k" * 1024),) * 20, ()))],
    ids=len,
)
def test_the_allowance_for_keys_and_conditions_is_limited(body: bytes) -> None:
    stage = Stage()
    stage.open()
    reason = f"the operation has {len(body)} bytes, at most 10 are allowed".encode()
    assert stage.cycle(Operations(1, 1, 0, "kv", (body,))) == sending(
        "c1", Results((Result(1, 1, ResultKind.REJECTED, (reason,)),), 1)
    )


def test_an_operation_that_is_too_large_is_rejected() -> None:
    stage = Stage()
    stage.open()
    largest = operation(2, b"x" * 10)
    reason = b"the operation has 11 bytes, at most 10 are allowed"
    rejected = sending("c1", Results((Result(1, 1, ResultKind.REJECTED, (reason,)),), 1))
    assert stage.cycle(operation(1, b"x" * 11), largest) == sending_local(Propose((largest,))) + rejected
    another = Operations(1, 3, 0, "void", (b"x" * 11, b"x" * 10))
    rejected = sending("c1", Results((Result(1, 3, ResultKind.REJECTED, (reason,)),), 1))
    assert stage.cycle(another) == sending_local(Propose((operation(4, b"x" * 10),))) + rejected


def test_a_command_over_the_limit_is_done_if_a_former_leader_had_it_executed() -> None:
    stage = Stage()
    stage.execute(0, OPEN)
    stage.execute(1, operation(1, b"x" * 11))
    stage.handler.flush()
    assert stage.call(operation(1, b"x" * 11)) == NOTHING
    assert stage.handler.flush() == sending("c1", Results((done(1),), 2))


@pytest.mark.parametrize(
    "runs",
    [
        (Operations(1, END_SLOT - 1, 0, "void", (b"", b"")),),
        tuple(
            Operations(1, 1 + number * MAX_OPERATION_COUNT, 0, "void", (b"",) * MAX_OPERATION_COUNT)
            for number in range(KEPT_RESULT_COUNT // MAX_OPERATION_COUNT + 1)
        ),
    ],
    ids=["numbered too high", "more than may be unsettled"],
)
def test_too_many_operations_are_declined(runs: tuple[Operations, ...]) -> None:
    stage = Stage()
    stage.open()
    assert stage.call(*runs) == sending("c1", CallDeclined(3, "too many operations", ""))
    assert stage.handler.flush() == NOTHING


@pytest.mark.parametrize(
    "runs",
    [
        (Operations(1, END_SLOT - 1, 0, "void", (b"",)),),
        tuple(
            Operations(1, 1 + number * MAX_OPERATION_COUNT, 0, "void", (b"",) * MAX_OPERATION_COUNT)
            for number in range(KEPT_RESULT_COUNT // MAX_OPERATION_COUNT)
        ),
    ],
    ids=["numbered highest", "all that may be unsettled"],
)
def test_the_maximum_number_of_operations_is_accepted(runs: tuple[Operations, ...]) -> None:
    stage = Stage()
    stage.open()
    assert not any(isinstance(send.message, CallDeclined) for send in stage.call(*runs).send)


def test_operations_of_an_ended_session_are_answered_with_one_result() -> None:
    stage = Stage()
    stage.open()
    stage.execute(1, CloseSession(1))
    assert stage.cycle(Operations(1, 1, 0, "void", (b"x",) * 3)) == sending(
        "c1", Results((Result(1, 1, ResultKind.EXPIRED, (b"",) * 3),), 2)
    )


def test_each_operation_is_answered_if_one_of_them_is_invalid() -> None:
    stage = Stage()
    stage.open()
    run = Operations(1, 1, 0, "void", (b"x" * 11, b"x"))
    assert stage.handler.handle("c2", Call((run,), 3, 1)) == NOTHING
    expired = [Result(1, number, ResultKind.EXPIRED, (b"",)) for number in (1, 2)]
    assert stage.handler.flush() == sending("c2", Results(tuple(expired), 1))
    stage.execute(1, CloseSession(1))
    reason = b"the operation has 11 bytes, at most 10 are allowed"
    assert stage.cycle(run) == sending("c1", Results((Result(1, 1, ResultKind.REJECTED, (reason,)), expired[1]), 2))


def test_results_without_a_body_also_fill_a_page() -> None:
    stage = Stage()
    found = tuple(("c1", done(number)) for number in range(SETTINGS.page_bytes // 20))
    stage.handler.handle("p1", Executed(0, FIRST, (), found))
    assert len(stage.handler.flush().send) == 2


def test_operations_in_the_session_of_another_client_are_answered_as_expired() -> None:
    stage = Stage()
    stage.execute(0, OPEN)
    stage.handler.flush()
    assert stage.handler.handle("c2", Call((operation(1),), 3, 1)) == NOTHING
    assert stage.handler.flush() == sending("c2", Results((Result(1, 1, ResultKind.EXPIRED, (b"",)),), 1))


@pytest.mark.parametrize("number", [1, 2])
def test_a_client_cannot_end_the_session_of_another_client(number: int) -> None:
    stage = Stage()
    stage.open()
    assert stage.handler.handle("c2", Call((CloseSession(number),), 3, 1)) == NOTHING
    assert stage.handler.flush() == NOTHING


def test_operations_of_a_session_that_is_not_open_yet_are_declined() -> None:
    stage = Stage()
    assert stage.cycle(OPEN) == sending_local(Propose((OPEN,)))
    assert stage.handler.handle("c2", Call((operation(1),), 3, 1)) == sending(
        "c2", CallDeclined(3, UNKNOWN_SESSION, "")
    )


def test_a_leader_declines_operations_of_a_session_that_it_may_not_know_yet() -> None:
    stage = Stage(leads=False)
    stage.open()
    stage.handler.handle("p1", Elected(FIRST, 2))
    to_come = Operations(2, 1, 0, "void", (b"x",))
    assert stage.cycle(operation(1)) == sending_local(Propose((operation(1),)))
    assert stage.call(operation(1), to_come) == sending("c1", CallDeclined(3, UNKNOWN_SESSION, ""))
    assert stage.handler.flush() == NOTHING
    stage.execute(1, OpenSession("c1", 8, 1000))
    stage.handler.flush()
    assert stage.cycle(to_come) == sending_local(Propose((to_come,)))


def test_operations_of_an_ended_session_are_expired_even_at_a_leader_that_is_behind() -> None:
    stage = Stage(leads=False)
    stage.executor.sessions.open(OPEN)
    stage.executor.sessions.close(1)
    stage.handler.handle("p1", Elected(FIRST, 1))
    assert stage.call(operation(1)) == NOTHING
    assert stage.handler.flush() == sending("c1", Results((Result(1, 1, ResultKind.EXPIRED, (b"",)),)))


def test_a_new_leader_notifies_the_clients_of_open_sessions() -> None:
    stage = Stage(leads=False)
    stage.execute(0, OPEN, OpenSession("c2", 8, 1000), OpenSession("c1", 9, 1000))
    leader_info = LeaderInfo("p1", 1)
    assert stage.handler.handle("p1", Elected(FIRST, 1)) == Effects(
        send=(Send("c1", leader_info), Send("c2", leader_info))
    )


def test_a_new_leader_notifies_only_the_latest_clients_if_there_are_very_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.operations._CLIENT_COUNT", 1)
    stage = Stage(leads=False)
    stage.execute(0, OPEN, OpenSession("c2", 8, 1000))
    assert stage.handler.handle("p1", Elected(FIRST, 1)) == sending("c2", LeaderInfo("p1", 1))


def test_an_operation_for_an_unknown_machine_is_rejected_without_the_log() -> None:
    stage = Stage()
    stage.execute(0, OPEN)
    stage.handler.flush()
    assert stage.call(Operations(1, 1, 0, "no", (b"x",))) == NOTHING
    rejected = Result(1, 1, ResultKind.REJECTED, (b"no state machine is called 'no'",))
    assert stage.handler.flush() == sending("c1", Results((rejected,), 1))


def test_a_session_lasts_at_most_one_day_without_its_client() -> None:
    day = 24 * 60 * 60 * 1000
    assert Stage().cycle(OpenSession("c1", 7, END_SLOT)) == sending_local(Propose((OpenSession("c1", 7, day),)))


def test_a_leader_declines_to_open_too_many_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.operations.SESSION_COUNT", 1)
    stage = Stage()
    stage.open()
    assert stage.call(OPEN) == sending("c1", CallDeclined(3, "overloaded, try later", ""))
    stage.execute(1, CloseSession(1))
    stage.handler.flush()
    assert stage.cycle(OPEN) == sending_local(Propose((OPEN,)))


def with_silent_session(*, leads: bool = True) -> Stage:
    """Return a stage in which session 1 has been inactive for its whole timeout, and the log has been idle."""
    stage = Stage(leads=leads)
    stage.open()
    stage.time.milliseconds = 1000
    stage.proposer.clock = 1000
    return stage


def test_a_silent_session_expires_even_if_nothing_else_goes_through_the_log() -> None:
    stage = with_silent_session()
    stage.time.milliseconds = 999
    assert stage.handler.flush() == NOTHING
    stage.time.milliseconds = 1000
    assert stage.handler.flush() == sending_local(Propose((ExpireSession(1, 1000),)))
    stage.execute(1, ExpireSession(1, 1000))
    assert (len(stage.executor.sessions), stage.handler.flush()) == (0, NOTHING)


def test_only_a_leader_ends_sessions_and_after_their_new_operations() -> None:
    assert with_silent_session(leads=False).handler.flush() == NOTHING
    assert with_silent_session().cycle(operation(1)) == sending_local(Propose((operation(1), ExpireSession(1, 1000))))


def test_a_new_leader_counts_all_sessions_as_renewed_when_its_term_begins() -> None:
    stage = with_silent_session()
    stage.handler.handle("p1", Elected(LATER, 1))
    assert stage.handler.flush() == NOTHING
    stage.time.milliseconds = 2000
    assert stage.handler.flush() == sending_local(Propose((ExpireSession(1, 1000),)))


def keep_alive(number: int, count: int = 1) -> Operations:
    """Operations of session 1 that only keep it alive."""
    return Operations(1, number, number, "", (b"",) * count)


def test_keep_alives_do_not_go_through_the_log() -> None:
    stage = Stage()
    stage.open()
    assert stage.call(keep_alive(1, 2)) == sending_local(KeepAlive("c1", keep_alive(1, 2)))
    stage.time.milliseconds = 600
    assert stage.handler.flush() == NOTHING
    stage.proposer.clock = 1599
    stage.time.milliseconds = 1599
    assert stage.handler.flush() == NOTHING
    stage.time.milliseconds = 1600
    assert stage.handler.flush() == sending_local(Propose((ExpireSession(1, 1000),)))


def test_keep_alives_of_a_session_that_is_proposed_to_end_go_through_the_log() -> None:
    stage = with_silent_session()
    stage.handler.flush()
    assert stage.cycle(keep_alive(1)) == sending_local(Propose((keep_alive(1),)))


def test_keep_alives_go_through_the_log_until_a_batch_of_this_term_is_executed() -> None:
    stage = Stage()
    stage.open()
    stage.handler.handle("p1", Elected(LATER, 1))
    assert stage.cycle(keep_alive(1)) == sending_local(Propose((keep_alive(1),)))
    stage.execute(1, keep_alive(1), ballot=LATER)
    assert stage.call(keep_alive(2)) == sending_local(KeepAlive("c1", keep_alive(2)))


def test_a_keep_alive_goes_through_the_log_if_the_session_has_many_settled_results() -> None:
    stage = Stage()
    stage.open()
    stage.execute(1, *map(operation, range(1, 9)))
    stage.handler.flush()
    assert stage.call(keep_alive(9)) == sending_local(KeepAlive("c1", keep_alive(9)))
    stage.execute(2, operation(10))
    stage.handler.flush()
    assert stage.cycle(keep_alive(11)) == sending_local(Propose((keep_alive(11),)))
    stage.execute(3, keep_alive(11))
    stage.handler.flush()
    assert stage.call(keep_alive(12)) == sending_local(KeepAlive("c1", keep_alive(12)))


def test_a_client_cannot_renew_the_session_of_another_client() -> None:
    stage = Stage()
    stage.open()
    assert stage.handler.handle("c2", Call((keep_alive(1),), 3, 1)) == NOTHING
    stage.time.milliseconds = 1000
    stage.proposer.clock = 1000
    assert stage.handler.flush().send_local == (Propose((ExpireSession(1, 1000),)),)


@pytest.mark.parametrize(
    ("client", "next_call"),
    [
        ("c2", Call((operation(2),), 3, 1)),
        ("c1", Call((operation(2),), 3, 2)),
        ("c1", Call((operation(1),), 3, 1)),
        ("c1", Call((operation(2, b"x" * 11),), 3, 1)),
        ("c1", Call((Operations(1, 2, 0, "no", (b"x",)),), 3, 1)),
        ("c1", Call((Operations(2, 2, 0, "void", (b"x",)),), 3, 1)),
        ("c1", Call((CloseSession(2),), 3, 1)),
    ],
    ids=[
        "another client",
        "for another incarnation",
        "sent twice",
        "too large",
        "no such machine",
        "no such session",
        "no operation",
    ],
)
def test_a_following_operation_is_checked_as_if_it_came_alone(client: str, next_call: Call) -> None:
    stage = Stage()
    stage.open()
    stage.call(operation(1))
    stage.handler.handle(client, next_call)
    assert stage.handler.flush().send_local == (Propose((operation(1),)),)


def test_a_following_operation_that_is_already_in_flight_is_not_proposed_again() -> None:
    stage = Stage()
    stage.open()
    stage.cycle(operation(2))
    stage.call(operation(1))
    assert stage.cycle(operation(2)) == sending_local(Propose((operation(1),)))


def test_an_operation_after_the_highest_number_is_declined() -> None:
    stage = Stage()
    stage.open()
    stage.call(Operations(1, END_SLOT - 1, 0, "void", (b"x",)))
    assert stage.call(Operations(1, END_SLOT, 0, "void", (b"x",))) == sending(
        "c1", CallDeclined(3, "too many operations", "")
    )


def test_an_operation_after_the_end_of_its_session_is_expired() -> None:
    stage = Stage()
    stage.open()
    stage.call(operation(1))
    stage.execute(1, CloseSession(1))
    stage.call(operation(2))
    assert stage.handler.flush().send == (Send("c1", Results((Result(1, 2, ResultKind.EXPIRED, (b"",)),), 2)),)


def test_operations_count_as_waiting_until_they_are_executed() -> None:
    stage, run = Stage(), Operations(1, 1, 1, "void", (b"a", b"b"))
    stage.open()
    stage.cycle(run)
    assert stage.handler.waiting_count == 2
    stage.execute(1, run)
    assert stage.handler.waiting_count == 0


def test_an_exception_is_sent_only_after_a_check_also_to_a_client_that_asks_again(monkeypatch) -> None:
    monkeypatch.setattr(Void, "execute", lambda _, command: b"%d" % int(command))
    stage = Stage()
    stage.open()
    stage.execute(1, operation(1, b"x"), operation(2, b"2"))
    raised = stage.executor.sessions.find(1).result_of(operation(1))
    held = sending_local(SendAfterCheck((("c1", raised),)))
    assert stage.handler.flush() == sending("c1", Results((Result(1, 2, ResultKind.DONE, (b"2",)),), 2)) + held
    assert stage.cycle(operation(1, b"x")) == held
