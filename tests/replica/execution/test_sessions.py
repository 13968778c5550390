"""An operation is executed once however often it is sent, and only the log ends a session."""

from redpaxos.protocol.values import OpenSession, Operations
from redpaxos.replica.execution.sessions import ALL_KEPT_RESULT_BYTES, RESULT_BYTES, Session, Sessions


def opened(expiry_milliseconds: int = 100) -> Sessions:
    """Session 1 of client c, opened when the log's clock was at 1000."""
    sessions = Sessions()
    sessions.advance(1000)
    assert sessions.open(OpenSession("c", 7, expiry_milliseconds)) == 1
    return sessions


def operation(number: int, first_unanswered: int = 0, session: int = 1) -> Operations:
    """An operation of a session."""
    return Operations(session, number, first_unanswered, "kv", (b"",))


def entered(sessions: Sessions, action: Operations) -> Session:
    """The open session of an operation."""
    session = sessions.enter(action)
    assert session is not None
    return session


def test_sessions_are_numbered_as_they_are_opened() -> None:
    sessions = opened()
    assert sessions.open(OpenSession("d", 1, 100)) == 2
    assert sessions.opened_count == len(sessions) == 2
    assert entered(sessions, operation(1, session=2)).client == "d"


def test_a_session_ends_when_the_log_expires_it() -> None:
    sessions = opened()
    sessions.advance(5000)
    assert sessions.find(1) is not None
    for _ in range(2):
        sessions.expire(1, 1100)
        assert sessions.enter(operation(1)) is None
        assert len(sessions) == 0


def test_the_clock_never_runs_backwards() -> None:
    sessions = opened()
    sessions.advance(5)
    assert sessions.clock == 1000


def test_an_operation_keeps_its_session_alive() -> None:
    sessions = opened()
    sessions.advance(1090)
    assert entered(sessions, operation(1)).ends_at == 1190
    sessions.expire(1, 1100)
    assert sessions.find(1) is not None
    sessions.expire(1, 1190)
    assert sessions.find(1) is None


def test_a_session_lasts_at_least_one_millisecond() -> None:
    assert entered(opened(0), operation(1)).ends_at == 1001


def test_settled_results_are_removed() -> None:
    sessions = opened()
    session = entered(sessions, operation(1))
    for number, result in enumerate((b"a", b"b", b"cc"), 1):
        sessions.remember(1, number, (result,))
    assert entered(sessions, operation(4, first_unanswered=3)).results == {3: b"cc"}
    assert (session.first_unanswered, session.result_bytes, sessions.result_bytes) == (
        3,
        RESULT_BYTES + 2,
        RESULT_BYTES + 2,
    )


def test_settling_far_ahead_costs_no_more_than_the_kept_results() -> None:
    sessions = opened()
    session = entered(sessions, operation(1))
    sessions.remember(1, 1, (b"a",))
    sessions.remember(1, 2**60, (b"bb",))
    for first_unanswered in (2**59, 2**59 + 1, 2**60):
        assert entered(sessions, operation(5, first_unanswered=first_unanswered)).results == {2**60: b"bb"}
        assert session.result_bytes == sessions.result_bytes == RESULT_BYTES + 2


def test_settling_affects_only_the_clients_own_session() -> None:
    sessions = Sessions()
    for client in ("c", "d"):
        sessions.remember(sessions.open(OpenSession(client, 1, 100)), 1, [b"12"])
    sessions.enter(Operations(1, 2, 2, "kv", (b"",)))
    assert sessions.result_bytes == RESULT_BYTES + 2


def test_settling_removes_only_the_results_below_the_number() -> None:
    sessions = opened()
    assert entered(sessions, operation(0)).first_unanswered == 0
    sessions.remember(1, 2**60, (b"bb",))
    assert entered(sessions, operation(5, first_unanswered=2**60)).results == {2**60: b"bb"}


def test_closing_a_session_again_has_no_effect() -> None:
    sessions = opened()
    sessions.close(1)
    sessions.close(1)
    assert (sessions.find(1), len(sessions)) == (None, 0)
    assert sessions.open(OpenSession("d", 1, 100)) == 2


def test_settled_results_stay_settled() -> None:
    sessions = opened()
    entered(sessions, operation(9, first_unanswered=9))
    assert entered(sessions, operation(3, first_unanswered=2)).first_unanswered == 9


def test_the_clients_of_the_latest_sessions_are_returned() -> None:
    sessions = opened()
    for client in ("d", "e", "d"):
        sessions.open(OpenSession(client, 1, 100))
    assert sessions.clients(2) == ("d", "e")
    assert sessions.clients(9) == ("d", "e", "c")


def test_if_all_sessions_keep_too_much_the_largest_and_oldest_one_ends() -> None:
    sessions = opened()
    for client in ("d", "e", "f"):
        sessions.open(OpenSession(client, 1, 100))
    third = bytes(ALL_KEPT_RESULT_BYTES // 3 - RESULT_BYTES)
    sessions.remember(1, 1, (b"little",))
    sessions.remember(2, 1, (third,))
    sessions.remember(3, 1, (third[len(b"little") + RESULT_BYTES :],))
    sessions.remember(4, 1, (third,))
    assert (sessions.clients(9), sessions.result_bytes <= ALL_KEPT_RESULT_BYTES) == (("f", "e", "d", "c"), True)
    sessions.remember(1, 2, (b"a", None))
    assert sessions.clients(9) == ("f", "e", "c")


def test_an_ended_session_keeps_no_results() -> None:
    sessions = opened()
    sessions.open(OpenSession("d", 1, 200))
    for number in (1, 2):
        sessions.remember(number, 1, (b"a",))
    copy = Sessions()
    copy.restore(sessions.snapshot())
    for ended in (sessions, copy):
        assert ended.result_bytes == 2 * (RESULT_BYTES + 1)
        ended.close(2)
        assert ended.result_bytes == RESULT_BYTES + 1
        ended.expire(1, 1100)
        assert ended.result_bytes == 0
