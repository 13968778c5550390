"""Client sessions: operations are sent together and repeated until answered.

Each ends once, as done, not done or unknown.
"""

from functools import partial
from math import inf

from redpaxos.errors import CommandRaisedError
from redpaxos.machines.raised import Raised
from redpaxos.protocol.messages.wire import Result, ResultKind, Results
from redpaxos.protocol.values import CloseSession, OpenSession, Operations
from tests.rpc.session_rig import (
    DONE,
    NOT_DONE,
    REJECTED,
    SESSION,
    UNKNOWN,
    SessionRig,
    actions_in,
    idle,
    located,
    numbers_in,
    opened,
)

EXPIRED = ResultKind.EXPIRED


def runs_in(calls):
    (call,) = calls
    return [(run.machine, run.number, len(run.bodies)) for run in call.actions]


def test_nothing_is_sent_before_the_first_operation():
    rig = SessionRig()
    rig.wait(100.0)
    assert (rig.sent(), rig.lead(), rig.session.is_idle) == ([], [], True)


def test_the_first_operation_finds_the_leader_and_opens_a_session():
    rig = SessionRig()
    assert rig.submit(1) == []
    (call,) = rig.lead()
    assert (rig.targets, call.actions, call.incarnation) == (["p1"], (OpenSession("client-1", rig.nonce, 60_000),), 3)
    assert actions_in(rig.open()) == [Operations(SESSION, 1, 1, "kv", (b"x",))]
    rig.answer(1)
    assert (rig.operations[1].reply.take(), rig.session.is_idle, rig.engine.sessions.open_count) == (b"r", True, 0)


def test_waiting_operations_are_sent_together_with_the_first_unanswered_number():
    rig = idle()
    assert numbers_in(rig.submit(2, 3, 4)) == [[2, 3, 4]]
    rig.answer(2, 4)
    assert actions_in(rig.submit(5)) == [Operations(SESSION, 5, 3, "kv", (b"x",))]
    assert rig.outcomes() == [(2, DONE), (4, DONE)]


def test_operations_for_another_machine_begin_another_run():
    assert runs_in(idle().submit(2, 3, 4, 5, machines=("kv", "kv", "counter", "kv"))) == [
        ("kv", 2, 2),
        ("counter", 4, 1),
        ("kv", 5, 1),
    ]


def test_operations_that_are_sent_again_leave_out_those_that_have_an_answer():
    rig = idle()
    assert runs_in(rig.submit(2, 3, 4, 5)) == [("kv", 2, 4)]
    rig.answer(3)
    assert runs_in(rig.lead("p2")) == [("kv", 2, 1), ("kv", 4, 2)]


def test_an_answer_counts_once():
    rig = opened()
    rig.answer(1, 1)
    rig.answer(1)
    assert (rig.outcomes(), rig.engine.sessions.open_count) == ([(1, DONE)], 0)


def test_an_answer_of_another_session_is_ignored():
    rig = opened()
    rig.receive("p1", Results((Result(9, 1, ResultKind.DONE, (b"r",)), Result(SESSION, 7, ResultKind.DONE, (b"r",)))))
    assert rig.outcomes() == []


def test_an_invalid_operation_is_rejected_with_the_reason():
    rig = opened()
    rig.answer(1, kind=ResultKind.REJECTED)
    assert (rig.outcomes(), str(rig.error(1))) == ([(1, REJECTED)], "r")


def test_an_operation_that_another_leader_may_have_accepted_is_not_rejected():
    rig = opened(timeout=5.0)
    rig.lead("p2")
    rig.answer(1, kind=ResultKind.REJECTED)
    assert rig.outcomes() == []
    rig.after(5.0)
    assert rig.outcomes() == [(1, UNKNOWN)]


def test_an_exception_of_the_machine_ends_an_operation_that_was_sent_twice():
    rig = opened()
    rig.lead("p2")
    rig.receive("p2", Results((Result(SESSION, 1, ResultKind.REJECTED, (Raised("ValueError", "no").reason,)),)))
    assert rig.outcomes() == [(1, CommandRaisedError)]


def test_an_operation_that_the_leader_refuses_is_not_done():
    rig = opened()
    rig.answer(1, kind=ResultKind.REFUSED)
    assert (rig.outcomes(), str(rig.error(1)), rig.session.is_idle) == ([(1, NOT_DONE)], "r", True)


def test_numbers_stay_close_to_the_first_unanswered_one():
    rig = opened(span_count=3)
    assert numbers_in(rig.submit(2, 3, 4)) == [[2, 3]]
    assert numbers_in(rig.answer(2, 3)) == []
    assert numbers_in(rig.answer(1)) == [[4]]


def test_a_call_is_split_at_its_size_limit():
    assert numbers_in(opened(call_bytes=2).submit(2, 3, 4, 5, 6)) == [[2, 3], [4, 5], [6]]


def test_the_window_bounds_how_many_are_in_flight():
    rig = opened(window_count=2)
    assert (numbers_in(rig.submit(2, 3)), rig.unended()) == ([[2]], (3, 3))
    assert (numbers_in(rig.answer(1)), rig.unended()) == ([[3]], (2, 2))


def test_a_response_frees_space_in_the_window():
    rig = opened(window_bytes=3)
    assert numbers_in(rig.submit(2, 3)) == [[2, 3]]
    rig.answer(1)
    assert numbers_in(rig.submit(4, 5)) == [[4]]


def test_the_window_bounds_bytes_but_lets_a_single_larger_operation_pass():
    rig = opened(window_bytes=2)
    assert numbers_in(rig.submit(2, 3)) == [[2]]
    rig.submit(4, body=b"xxxxx")
    assert [numbers_in(rig.answer(number)) for number in (1, 2, 3)] == [[[3]], [], [[4]]]


# ---- no answers ------------------------------------------------------------------------------------------------------


def test_without_any_answer_everything_is_sent_again_to_the_new_leader():
    rig = idle()
    rig.submit(2, 3)
    assert rig.seconds_to_search() == 0.25
    assert (numbers_in(rig.lead("p2")), rig.targets) == ([[2, 3]], ["p2"])


def test_the_resend_time_grows_without_answers_and_shrinks_with_them():
    rig, resend_seconds = located(), []
    for _ in range(6):
        resend_seconds.append(rig.seconds_to_search())
        rig.lead()
    assert resend_seconds == [0.25, 0.5, 1.0, 2.0, 2.0, 2.0]
    rig.open()
    rig.answer(1)
    resend_seconds = []
    for number in range(2, 11):
        rig.after(2.0)
        rig.submit(number)
        resend_seconds.append(round(rig.due - rig.now, 4))
        rig.answer(number)
    assert resend_seconds == [1.5, 1.125, 0.8438, 0.6328, 0.4746, 0.356, 0.267, 0.25, 0.25]


def test_only_late_operations_are_sent_again_while_others_are_answered():
    rig = idle()
    rig.submit(2, 3)
    rig.answer(3)
    rig.submit(4)
    assert numbers_in(rig.after(0.25)) == [[2]]
    # A later operation was answered, so this one was lost, and the client waits no longer than before.
    assert rig.due == rig.now + 0.25


def test_operations_that_may_be_queued_are_resent_less_and_less_often():
    rig = idle()
    rig.submit(2, 3)
    rig.answer(2)
    assert (numbers_in(rig.after(0.25)), rig.due - rig.now) == ([[3]], 0.5)


def test_a_duplicate_answer_postpones_the_resend_by_one_round():
    rig = idle()
    rig.submit(2)
    rig.after(0.125)
    rig.answer(1)
    assert rig.after(0.125) == []
    assert rig.seconds_to_search() == 0.5


def test_the_answer_to_a_later_operation_that_has_timed_out_shows_a_loss():
    rig = idle()
    rig.submit(2)
    rig.submit(3, timeout=0.0625)
    rig.after(0.125)
    rig.answer(3)
    assert (rig.outcomes(), numbers_in(rig.after(0.125))) == ([(3, UNKNOWN)], [[2]])


def test_an_operation_that_was_just_sent_is_not_late():
    assert opened().seconds_to_search() == 0.5


def test_the_resend_timer_stops_when_nothing_is_in_flight():
    rig = idle()
    assert rig.due == rig.now + 19.0
    rig.submit(2)
    assert rig.due == rig.now + 0.25


def test_nothing_is_resent_to_a_leader_that_already_has_it():
    assert opened().lead() == idle().lead("p2") == []


def test_an_operation_given_up_during_the_search_is_not_sent():
    rig = SessionRig()
    rig.submit(1, timeout=1.0)
    rig.after(1.0)
    assert (rig.outcomes(), rig.lead()) == ([(1, NOT_DONE)], [])


def test_an_operation_without_any_time_is_not_sent():
    rig = idle()
    assert (rig.submit(2, timeout=0.0), rig.outcomes()) == ([], [(2, NOT_DONE)])


def test_each_operation_ends_at_its_own_deadline():
    rig = idle()
    for ticket, timeout in ((2, 3.0), (3, 1.0), (4, 2.0), (5, 0.5)):
        rig.submit(ticket, timeout=timeout)
    rig.answer(5)
    assert rig.outcomes() == [(5, DONE)]
    for ticket in (3, 4, 2):
        rig.after(0.75)
        assert rig.outcomes() == []
        rig.after(0.25)
        assert rig.outcomes() == [(ticket, UNKNOWN)]


def test_an_operation_is_withdrawn_only_if_it_was_certainly_not_executed():
    rig = opened(window_count=1)
    rig.submit(2)
    rig.run_pass(*(partial(rig.session.withdraw, rig.operations[ticket]) for ticket in (1, 2, 2)))
    assert (rig.outcomes(), rig.engine.sessions.open_count) == ([(2, NOT_DONE)], 1)


def test_a_leader_that_announces_itself_gets_the_open_operations_immediately():
    rig = opened()
    assert (numbers_in(rig.lead("p2")), rig.targets) == ([[1]], ["p2"])


def test_an_operation_with_an_open_attempt_ends_as_unknown():
    rig = idle()
    rig.submit(2, timeout=1.0)
    rig.decline(rig.lead("p2"), "p2")
    rig.after(1.0)
    assert rig.outcomes() == [(2, UNKNOWN)]


def test_not_done_has_the_reason_for_which_the_leader_declined():
    rig = idle()
    rig.decline(rig.submit(2, timeout=1.0), reason="overloaded, try later", leader="p1")
    rig.after(1.0)
    assert (rig.outcomes(), str(rig.error(2))) == (
        [(2, NOT_DONE)],
        "the last answer was: overloaded, try later (cluster 'test')",
    )


def test_not_done_has_no_reason_of_nodes_that_do_not_lead():
    rig = idle()
    rig.decline(rig.submit(2, timeout=1.0))
    rig.after(1.0)
    assert str(rig.error(2)).startswith("no leader accepted it within 1.0 s")


# ---- the session -----------------------------------------------------------------------------------------------------


def test_close_ends_the_session_if_there_is_one():
    for rig, actions in ((idle(), [CloseSession(SESSION)]), (located(), [])):
        rig.run_pass(rig.session.close, rig.session.close)
        assert (actions_in(rig.calls()), rig.due) == (actions, inf)


def test_without_a_leader_close_leaves_the_session_to_expire():
    rig = idle()
    rig.submit(2)
    rig.seconds_to_search()
    rig.names("p1", "", 3)
    rig.run_pass(rig.session.close)
    assert (rig.calls(), rig.outcomes()) == ([], [(2, UNKNOWN)])


def test_an_idle_session_that_is_one_too_many_is_closed_when_a_leader_is_known_again():
    rig = idle()
    rig.decline(rig.submit(2, timeout=0.125))
    rig.after(0.125)
    rig.names("p1", "", 3)
    rig.run_pass(*(partial(rig.engine.sessions.use, ttl) for ttl in range(1, 10)))
    assert rig.calls() == rig.lead("p2") == []
    assert actions_in(rig.after(1.0)) == [CloseSession(SESSION)]


def test_an_idle_session_is_not_kept_alive():
    rig = idle()
    assert (rig.after(58.0), rig.session.number) == ([], SESSION)
    assert (rig.after(1.0), rig.due) == ([], inf)
    assert list(map(type, actions_in(rig.submit(2)))) == [OpenSession]


def test_a_session_that_is_used_now_and_then_stays_open():
    rig = idle()
    for ticket in range(2, 8):
        rig.after(38.0)
        assert numbers_in(rig.submit(ticket)) == [[ticket]]
        rig.answer(ticket)


def test_a_session_with_ephemerals_is_kept_alive_by_an_empty_operation():
    rig = idle(keeps=True)
    assert actions_in(rig.after(19.0)) == [Operations(SESSION, 2, 2, "", (b"",))]
    rig.answer(2)
    rig.after(19.875)
    rig.submit(2)
    assert rig.after(0.125) == [], "something is under way"


def test_a_slow_call_of_a_users_machine_does_not_hold_back_the_keep_alive():
    rig = idle(keeps=True)
    rig.after(18.875)
    rig.submit(2, machines=("counter",))
    assert actions_in(rig.after(0.125)) == [Operations(SESSION, 3, 2, "", (b"",))]


def test_without_a_leader_only_one_keep_alive_waits():
    rig = idle(keeps=True)
    rig.submit(2, timeout=1.0)
    rig.after(100.0)
    assert len(rig.session._backlog.waiting) == 1  # noqa: SLF001 - nothing else shows a keep-alive that was not sent.


def test_operations_that_an_ended_session_did_not_execute_move_to_the_next():
    rig = idle()
    rig.submit(2, 3)
    assert list(map(type, actions_in(rig.answer(2, 3, kind=EXPIRED)))) == [OpenSession]
    assert [(run.session, run.bodies) for run in actions_in(rig.open(8))] == [(8, (b"x", b"x"))]
    assert rig.outcomes() == []


def test_operations_that_an_ended_session_may_have_executed_are_unknown():
    rig = idle()
    rig.submit(2)
    rig.lead("p2")
    rig.submit(3)
    rig.submit(4)
    rig.answer(2, 3, kind=EXPIRED)
    assert rig.outcomes() == [(2, UNKNOWN), (4, UNKNOWN)]


def test_an_expired_answer_says_nothing_of_earlier_operations():
    rig = idle()
    rig.submit(2)
    rig.submit(3)
    rig.answer(3, kind=EXPIRED)
    assert rig.outcomes() == [(2, UNKNOWN)]


def test_a_result_ends_only_the_operations_that_are_open():
    rig = idle()
    rig.submit(2, 3)
    rig.answer(2)
    rig.receive("p1", Results((Result(SESSION, 2, ResultKind.DONE, (b"s", b"t")),)))
    assert [rig.operations[ticket].reply.take() for ticket in (2, 3)] == [b"r", b"t"]


def test_operations_that_move_to_the_next_session_come_first_and_count_for_its_window():
    rig = opened(window_bytes=2)
    rig.submit(2)
    rig.submit(3, body=b"y")
    rig.answer(1, 2, kind=EXPIRED)
    assert rig.unended() == (3, 3)
    assert actions_in(rig.open(8)) == [Operations(8, 3, 3, "kv", (b"x", b"x"))]


def test_an_operation_given_up_before_the_next_session_is_not_done():
    rig = opened(timeout=1.0)
    rig.answer(1, kind=EXPIRED)
    rig.after(1.0)
    assert rig.outcomes() == [(1, NOT_DONE)]


def test_a_session_with_another_nonce_is_closed():
    rig = located()
    rig.nonce += 1
    assert actions_in(rig.open()) == [CloseSession(SESSION)]


def test_a_session_that_opens_after_its_operation_was_given_up_is_kept_alive():
    rig = located(timeout=0.125)
    rig.session.ephemerals.add("key")
    rig.after(0.125)
    rig.open()
    assert numbers_in(rig.after(20.0)) == [[1]]


def test_a_new_session_is_opened_only_when_needed():
    rig = idle(keeps=True)
    rig.after(19.0)
    assert rig.answer(2, kind=EXPIRED) == rig.after(100.0) == []


def test_a_second_session_opened_by_a_repeated_request_is_closed():
    rig = opened()
    assert actions_in(rig.open(9, SESSION)) == [CloseSession(9)]
    assert [(run.session, run.number) for run in actions_in(rig.submit(2))] == [(SESSION, 2)]


def test_the_first_of_two_sessions_opened_together_is_used():
    assert actions_in(located().open(SESSION, 9)) == [Operations(SESSION, 1, 1, "kv", (b"x",)), CloseSession(9)]


def test_a_repeated_search_asks_for_the_session_again():
    rig = located(timeout=0.125)
    nonce = rig.nonce
    rig.after(0.25)
    assert [request.nonce for request in actions_in(rig.lead())] == [nonce]
    rig.open()
    assert numbers_in(rig.submit(2)) == [[1]]


def test_operations_wait_for_the_confirmation_of_a_session_that_was_silent_for_long():
    rig = idle()
    rig.after(40.0)
    assert actions_in(rig.submit(2)) == [Operations(SESSION, 2, 2, "", (b"",))]
    assert rig.submit(3) == []
    assert numbers_in(rig.answer(2, kind=ResultKind.ALIVE)) == [[3, 4]]


def test_a_session_counts_as_renewed_when_its_latest_answered_operation_was_first_sent():
    rig = opened(first_resend_seconds=100.0)
    began, renewed_at = rig.now, rig.session.renewed_at
    for ticket in (2, 3):
        rig.after(5.0)
        rig.submit(ticket)
    assert renewed_at(SESSION) == -inf
    rig.answer(2, kind=ResultKind.ALIVE)
    rig.answer(1)
    rig.answer(3, kind=ResultKind.REJECTED)
    assert (renewed_at(SESSION), renewed_at(SESSION + 1)) == (began + 5.0, -inf)
    rig.submit(4)
    rig.answer(4, kind=EXPIRED)
    assert renewed_at(SESSION) == -inf
