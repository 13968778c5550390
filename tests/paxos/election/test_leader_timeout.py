"""The leader timeout: an expired timer is extended to one timeout after the leader's last message."""

from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.election.leader_timeout import LeaderTimeout


def test_a_timer_is_extended_to_one_timeout_after_the_last_message() -> None:
    leader_timeout = LeaderTimeout(1.0, time := CycleTime())
    time.milliseconds = 1000
    leader_timeout.restart()
    seen = [leader_timeout.is_leader_alive]
    time.milliseconds = 1050
    time.milliseconds = 1080
    leader_timeout.note_leader_message()
    seen.append(leader_timeout.is_leader_alive)
    assert leader_timeout.extend() == 0.08
    assert [*seen, leader_timeout.is_leader_alive] == [False, True, False]


def test_the_next_extension_counts_from_the_end_of_the_last() -> None:
    leader_timeout = LeaderTimeout(1.0, time := CycleTime())
    time.milliseconds = 1000
    leader_timeout.restart()
    for now in (1080, 1200):
        time.milliseconds = now
        leader_timeout.note_leader_message()
        time.milliseconds = now + 10
        leader_timeout.note_leader_message()
    assert leader_timeout.extend() == 0.21
    time.milliseconds = 1300
    leader_timeout.note_leader_message()
    assert leader_timeout.extend() == 0.09


def test_a_restart_forgets_earlier_messages() -> None:
    leader_timeout = LeaderTimeout(1.0, time := CycleTime())
    time.milliseconds = 1000
    leader_timeout.note_leader_message()
    leader_timeout.restart()
    seen = [leader_timeout.is_leader_alive]
    time.milliseconds = 1100
    leader_timeout.note_leader_message()
    leader_timeout.restart()
    leader_timeout.note_leader_message()
    assert [*seen, leader_timeout.is_leader_alive] == [False, True]
    assert leader_timeout.extend() == 0.0


def test_time_that_passes_without_a_message_does_not_extend_a_timer() -> None:
    leader_timeout = LeaderTimeout(1.0, time := CycleTime())
    time.milliseconds = 1000
    leader_timeout.restart()
    time.milliseconds = 1100
    leader_timeout.note_leader_message()
    time.milliseconds = 1200
    assert leader_timeout.extend() == 0.1


def test_a_clock_that_jumped_extends_a_timer_by_one_timeout_at_most() -> None:
    leader_timeout = LeaderTimeout(1.0, time := CycleTime())
    time.milliseconds = 1000
    leader_timeout.restart()
    time.milliseconds = 3_601_000
    leader_timeout.note_leader_message()
    assert leader_timeout.extend() == 1.0
