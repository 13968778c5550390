"""The leader renews sessions in memory, and ends one only when no client can believe that it is alive."""

import pytest

from redpaxos.protocol.values import ExpireSession, OpenSession, Operations
from redpaxos.replica.execution.session_leases import SessionLeases
from redpaxos.replica.execution.sessions import Sessions


def sessions(*expiries: int) -> Sessions:
    """Open sessions that last this many milliseconds, numbered from 1; the log's clock is at 0."""
    opened = Sessions()
    for expiry in expiries:
        opened.open(OpenSession("c", 1, expiry))
    return opened


def leases_of(opened: Sessions) -> SessionLeases:
    """The leases of a term that began when the node's clock was at 5000, and the log's at 0."""
    leases = SessionLeases(opened)
    assert leases.find_expired(5000, 0) == []
    return leases


def test_a_session_expires_without_keep_alives_or_logged_operations() -> None:
    leases = leases_of(sessions(100, 150))
    assert leases.find_expired(5099, 99) == []
    assert leases.find_expired(5100, 100) == [ExpireSession(1, 100)]
    assert leases.find_expired(5150, 150) == [ExpireSession(2, 150)]


def test_a_leader_without_sessions_has_no_work_until_one_is_opened() -> None:
    opened = sessions()
    assert SessionLeases(opened).has_work(5000)
    leases = leases_of(opened)
    assert not leases.has_work(9000)
    opened.open(OpenSession("c", 1, 100))
    assert leases.has_work(9000)


def test_a_renewed_session_lasts_its_full_timeout_from_the_renewal() -> None:
    leases = leases_of(sessions(100))
    assert leases.renew(1)
    assert leases.find_expired(5060, 60) == []
    assert leases.find_expired(5159, 159) == []
    assert leases.find_expired(5160, 160) == [ExpireSession(1, 100)]


def test_an_executed_operation_extends_a_session_by_the_logs_clock() -> None:
    opened = sessions(100)
    leases = leases_of(opened)
    opened.advance(60)
    opened.enter(Operations(1, 1, 0, "", (b"",)))
    assert leases.find_expired(5159, 159) == []
    assert leases.find_expired(5160, 160) == [ExpireSession(1, 160)]


def test_a_session_that_was_opened_in_this_term_expires_too() -> None:
    opened = sessions(100)
    leases = leases_of(opened)
    opened.advance(50)
    opened.open(OpenSession("d", 1, 20))
    assert leases.find_expired(5050, 50) == []
    assert leases.find_expired(5070, 70) == [ExpireSession(2, 70)]


def test_a_session_that_is_proposed_to_end_is_renewed_only_after_an_operation_is_executed() -> None:
    opened = sessions(100)
    leases = leases_of(opened)
    assert leases.renew(1)
    assert leases.find_expired(5100, 100) == []
    assert leases.find_expired(5200, 200) == [ExpireSession(1, 100)]
    assert not leases.renew(1)
    opened.advance(200)
    opened.enter(Operations(1, 1, 0, "", (b"",)))
    assert leases.renew(1), "the operation voids the proposal to end the session"


def test_the_end_of_a_session_is_proposed_again_if_it_is_not_executed() -> None:
    leases = leases_of(sessions(100))
    assert leases.find_expired(5100, 100) == [ExpireSession(1, 100)]
    assert leases.find_expired(5199, 199) == []
    assert leases.find_expired(5200, 200) == [ExpireSession(1, 100)]
    assert not leases.renew(1)


def test_an_ended_session_is_neither_renewed_nor_ended_again() -> None:
    opened = sessions(100, 200)
    leases = leases_of(opened)
    opened.close(1)
    assert not leases.renew(1)
    assert leases.find_expired(5100, 100) == []
    assert leases.find_expired(5200, 200) == [ExpireSession(2, 200)]


def test_one_cycle_checks_a_limited_number_of_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.session_leases._CHECK_COUNT", 2)
    leases = SessionLeases(sessions(100, 100, 100))
    assert leases.find_expired(5000, 0) == leases.find_expired(5000, 0) == []
    assert leases.find_expired(5100, 100) == [ExpireSession(1, 100), ExpireSession(2, 100)]
    assert leases.find_expired(5100, 100) == [ExpireSession(3, 100)]
