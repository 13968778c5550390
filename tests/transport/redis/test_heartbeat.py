"""Test heartbeats and backoff with given times and random numbers."""

from redpaxos.transport.redis.heartbeat import (
    BEAT_SECONDS,
    ENOUGH_BEAT_COUNT,
    LOST_ECHO_SECONDS,
    RECENT_BEAT_COUNT,
    SILENCE_SECONDS,
    Backoff,
    HeartbeatTracker,
    RoundTrips,
)


def test_a_connection_begins_by_waiting_for_a_sign_of_life() -> None:
    heartbeat = HeartbeatTracker(now=100.0)
    assert not heartbeat.is_due(100.0)
    assert 0 < heartbeat.seconds_to_next(100.0) <= SILENCE_SECONDS
    assert heartbeat.is_lost(100.0 + SILENCE_SECONDS, idle=True)


def test_a_heartbeat_is_due_periodically_and_never_while_one_is_in_flight() -> None:
    heartbeat = HeartbeatTracker(now=0.0)
    heartbeat.received()
    assert heartbeat.is_due(0.0)
    heartbeat.sent(0.0)
    assert not heartbeat.is_due(10.0)
    heartbeat.received()
    assert not heartbeat.is_due(BEAT_SECONDS / 2)
    assert heartbeat.is_due(BEAT_SECONDS)


def test_a_missing_echo_is_tolerated_longer_while_other_messages_arrive() -> None:
    heartbeat = HeartbeatTracker(now=0.0)
    heartbeat.received()
    heartbeat.sent(0.0)
    assert not heartbeat.is_lost(SILENCE_SECONDS / 2, idle=True)
    assert heartbeat.is_lost(SILENCE_SECONDS, idle=True)
    assert not heartbeat.is_lost(SILENCE_SECONDS, idle=False)
    assert heartbeat.is_lost(LOST_ECHO_SECONDS, idle=False)


def test_an_echo_gives_no_reason_to_give_up() -> None:
    heartbeat = HeartbeatTracker(now=0.0)
    heartbeat.received()
    assert not heartbeat.is_lost(1000.0, idle=True)


def timed(*seconds: float) -> RoundTrips:
    """Return the round trips of one heartbeat per second, with these latencies."""
    trips = RoundTrips()
    for sent_at, each in enumerate(seconds):
        trips.sending(sent_at)
        trips.received(sent_at + each)
    return trips


def test_the_round_trip_is_the_shortest_of_the_last_heartbeats() -> None:
    assert timed().recent_seconds is None
    assert timed(0.5, 0.125, 0.25).recent_seconds == 0.125


def test_a_lasting_delay_raises_the_recent_round_trip_and_not_the_best() -> None:
    trips = timed(0.125, *[0.5] * RECENT_BEAT_COUNT)
    assert (trips.recent_seconds, trips.best_seconds) == (0.5, 0.125)


def test_a_few_heartbeats_give_no_best_round_trip() -> None:
    assert timed(*[0.25] * (ENOUGH_BEAT_COUNT - 1)).best_seconds is None
    assert timed(*[0.25] * ENOUGH_BEAT_COUNT).best_seconds == 0.25


def test_an_echo_is_not_taken_for_that_of_a_later_heartbeat() -> None:
    trips = RoundTrips()
    trips.sending(0.0)
    trips.sending(0.0625)
    trips.received(0.125)
    trips.sending(0.15625)
    trips.received(0.1875)
    assert trips.recent_seconds == 0.125


def test_the_backoff_doubles_to_its_cap_with_jitter_and_can_be_reset() -> None:
    backoff = Backoff()
    longest = [backoff.next_delay(chance=1.0) for _ in range(10)]
    assert longest == sorted(longest)
    assert longest[-1] == Backoff.CAP_SECONDS < 1.0
    assert backoff.next_delay(chance=0.0) == Backoff.CAP_SECONDS / 2
    backoff.reset()
    assert backoff.next_delay(chance=1.0) == Backoff.FIRST_SECONDS


def test_after_a_pause_of_the_process_one_echo_gets_less_time() -> None:
    heartbeat = HeartbeatTracker(now=0.0)
    for now, is_lost in ((60.0, True), (61.0, False)):
        heartbeat.received()
        heartbeat.sent(now)
        assert heartbeat.is_lost(now + SILENCE_SECONDS / 2, idle=True) is is_lost


def test_the_echo_of_a_distant_server_gets_two_round_trips_more() -> None:
    heartbeat = HeartbeatTracker(now=0.0, round_trip_seconds=1.5)
    assert not heartbeat.is_lost(SILENCE_SECONDS + 2.9, idle=True)
    assert heartbeat.is_lost(SILENCE_SECONDS + 3.0, idle=True)
