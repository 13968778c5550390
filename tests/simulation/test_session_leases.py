"""The lease checker finds sessions that expire earlier than promised."""

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import Call, Result, ResultKind
from redpaxos.protocol.values import Batch, ExpireSession, OpenSession, Operations
from redpaxos.simulation.checkers.leases import LeaseChecker
from redpaxos.simulation.checkers.reference_replica import ReferenceReplica

BALLOT = Ballot(1, "n1")
KEEP_ALIVE = Operations(1, 1, 0, "", (b"",))
ALIVE = Result(1, 1, ResultKind.ALIVE, (b"",))


class Stage:
    """A log with one session that lasts a second, and the checker. `now` is in seconds."""

    def __init__(self) -> None:
        self.now = 10.0
        self.reference = ReferenceReplica({})
        self.reference.execute(0, Batch(BALLOT, (OpenSession("c1", 7, 1000),)))
        self.session_leases = LeaseChecker(self.reference, lambda: self.now, 1.0)

    def expire(self, now: float) -> str:
        """Let the session expire at this time, and return what the checker reports."""
        self.now = now
        self.reference.execute(1, Batch(BALLOT, (ExpireSession(1, 1000),)))
        return self.session_leases.check_expired()


def test_a_session_lasts_its_whole_time_from_the_keep_alive() -> None:
    stage = Stage()
    stage.session_leases.note_call(Call((KEEP_ALIVE,), 1, 1))
    stage.now = 10.5
    assert stage.session_leases.check_alive(ALIVE) == ""
    assert stage.expire(11.0) == ""


def test_a_session_that_expires_too_soon_is_found() -> None:
    stage = Stage()
    stage.session_leases.note_call(Call((KEEP_ALIVE,), 1, 1))
    assert stage.session_leases.check_alive(ALIVE) == ""
    assert stage.expire(10.9) == "session 1 was reported alive until 10.9990, but has expired"


def test_a_session_that_is_reported_alive_after_its_end_is_found() -> None:
    stage = Stage()
    stage.session_leases.note_call(Call((KEEP_ALIVE,), 1, 1))
    assert stage.expire(10.2) == ""
    assert (
        stage.session_leases.check_alive(ALIVE) == "session 1 is reported alive until 10.9990, but expired at 10.2000"
    )


def test_a_session_without_a_keep_alive_is_not_reported_alive() -> None:
    assert (
        Stage().session_leases.check_alive(ALIVE)
        == "session 1 is reported alive, but its client sent no such operation"
    )
