"""Calls that are declined or cannot be sent: the client repeats them after a pause, or reports that they
are not done.
"""

from redpaxos.transport.base import TransportDownError
from tests.rpc.session_rig import DONE, NOT_DONE, SessionRig, idle, located, numbers_in


def test_a_declined_client_pauses_longer_each_time():
    rig, pauses = idle(), []
    calls = rig.submit(2)
    for _ in range(6):
        rig.after(0.05)  # Searches within this time would share one request.
        assert rig.decline(calls) == []
        pauses.append(rig.seconds_to_search())
        assert numbers_in(calls := rig.lead()) == [[2]]
    assert pauses == [0.02, 0.04, 0.08, 0.16, 0.2, 0.2]


def test_a_client_without_a_session_also_pauses_when_declined():
    rig = SessionRig()
    rig.lead()
    rig.decline(rig.submit(1))
    assert (rig.submit(2), rig.seconds_to_search()) == ([], 0.02)


def test_a_leader_that_announces_itself_ends_the_pause():
    rig = idle()
    rig.decline(rig.submit(2))
    assert (numbers_in(rig.lead("p2")), rig.seconds_to_search()) == ([[2]], 0.25)


def test_an_operation_that_was_always_declined_is_not_done():
    rig = idle()
    rig.decline(rig.submit(2, timeout=1.0))
    rig.after(1.0)
    assert (rig.outcomes(), rig.session.is_idle) == ([(2, NOT_DONE)], True)


def test_an_operation_that_was_never_sent_is_not_done():
    rig = located()
    rig.submit(2, timeout=1.0)
    rig.submit(3)
    rig.after(1.0)
    assert (rig.outcomes(), rig.unended()) == ([(2, NOT_DONE)], (2, 2))


def test_an_attempt_that_was_not_sent_is_closed_and_repeated():
    rig = idle()
    rig.failure = TransportDownError("no connection")
    rig.submit(2, timeout=1.0)
    rig.submit(3)
    rig.failure = None
    assert rig.seconds_to_search() == 0.02
    rig.after(1.0)
    assert (rig.outcomes(), numbers_in(rig.lead())) == ([(2, NOT_DONE)], [[3]])


def test_a_late_refusal_by_a_former_leader_only_closes_its_attempt():
    rig = idle()
    rig.decline(rig.submit(2, timeout=0.125), "p9")
    rig.after(0.125)
    assert (rig.outcomes(), numbers_in(rig.submit(3))) == ([(2, NOT_DONE)], [[3]])


def test_a_refusal_closes_an_attempt_even_after_later_ones():
    rig = idle()
    first = rig.submit(2, timeout=1.0)
    rig.submit(3)
    rig.decline(first)
    rig.after(1.0)
    assert rig.outcomes() == [(2, NOT_DONE)]


def test_a_refusal_after_the_end_of_all_its_operations_changes_nothing():
    rig = idle()
    first = rig.submit(2, 3, timeout=1.0)
    rig.answer(2)
    rig.decline(first)
    rig.after(1.0)
    assert rig.outcomes() == [(2, DONE), (3, NOT_DONE)]
    assert (rig.decline(first), rig.outcomes()) == ([], [])
