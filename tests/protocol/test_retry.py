"""Timeouts grow while answers are late, but not because messages were lost."""

import pytest

from redpaxos.protocol.retry import Latency, Patience, RetryTimeout, backoff


def test_backoff_doubles_up_to_its_limit_after_any_number_of_retries():
    assert [backoff(1, 5, count) for count in (0, 1, 2, 3, 10**6)] == [1, 2, 4, 5, 5]


def test_neither_silence_nor_the_answer_to_a_cancelled_request_raises_the_timeout():
    timeout = RetryTimeout(1)
    assert [timeout.sent(0) for _ in range(5)] == [1] * 5
    timeout.cancel()
    timeout.answered(10)
    assert timeout.sent(10) == 1


@pytest.mark.parametrize("latency_seconds", [0.4, 0.9, 2.7, 9.6])
def test_late_answers_soon_need_no_retry(latency_seconds):
    timeout, now = RetryTimeout(0.25), 0
    for _ in range(6):
        answer_at, copies = now + latency_seconds, 0
        while now < answer_at:
            now += timeout.sent(now, backoff(0.25, 1, max(0, copies - 1)))
            copies += 1
        timeout.answered(now := answer_at)
    assert copies == 1


def test_losing_every_first_copy_does_not_raise_the_timeout():
    timeout = RetryTimeout(0.25)
    for now in range(20):
        assert timeout.sent(now) == 0.25
        timeout.sent(now + 0.25)
        timeout.answered(now + 0.26)


def test_one_pause_delays_no_retry_however_many_requests_it_has_held_up():
    latency = Latency()
    for sent_at in (0, 1, 2):
        latency.observe(sent_at, sent_at, 3)
    assert latency.timeout(3) == 0


def test_an_estimate_ends_with_a_prompt_answer_and_expires_without_any():
    latency = Latency()
    latency.observe(0, 0, 2)
    latency.observe(2, 2, 4)
    assert (latency.timeout(4), latency.timeout(12)) == (4, 0)
    latency.observe(4, 5, 5)
    assert latency.timeout(5) == 4, "that answer may belong to the first copy"
    latency.observe(5, 5, 5)
    assert latency.timeout(5) == 0


@pytest.mark.parametrize("durations", [(0.05, 8), (8, 0.05), (0.05, 0.05, 8)])
def test_a_pause_on_a_distant_link_has_little_effect(durations):
    latency, now = Latency(), 0
    for seconds in durations:
        latency.observe(now, now, now + seconds)
        now += seconds
    assert latency.timeout(now) == pytest.approx(0.4)


@pytest.mark.parametrize("adapted_seconds", [0, 0.4, 1.4, 2.9, 30])
@pytest.mark.parametrize("usual_waits", [[0.25] * 32, [0.25, 0.5, 1, 2, 2, 2]], ids=["fixed", "backoff"])
def test_retries_return_to_their_usual_schedule_and_never_run_ahead_of_it(usual_waits, adapted_seconds):
    patience, now, usual_at = Patience(3), 0, 0
    for seconds in usual_waits:
        now += patience.next_wait(now, seconds, adapted_seconds)
        usual_at += seconds
        assert 0 <= round(now - usual_at, 6) < 3
    assert now == pytest.approx(usual_at)
