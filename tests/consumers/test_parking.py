"""A failing entry holds up only its own stream."""

import pytest

from redpaxos import RejectedError
from redpaxos.consumers import ParkedStream, retries
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.workers import failing


def test_a_retried_stream_continues_in_order_and_no_other_repeats(workers):
    workers.append(100, 3)
    workers.drain(failing(5), attempts=2)
    assert workers.status().parked == [ParkedStream("order/1", 5, "ValueError: declined")]
    assert workers.billing.retry() == 1
    workers.status()
    workers.drain()
    workers.check()


def test_a_running_worker_obeys_retry_and_skip_for_entries_without_a_stream(workers, client):
    client.propose_many(list("abc"))
    tried = []
    workers.start(lambda entry: tried.append(entry.value) or failing(2)(entry), attempts=2)
    workers.until(lambda status: status.parked)
    assert (workers.billing.retry("other"), workers.billing.retry("")) == (0, 1)
    workers.until(lambda status: status.parked)
    for refused in (lambda: workers.billing.skip(3), workers.billing.delete):
        with pytest.raises(RejectedError):
            refused()
    workers.billing.skip(2)
    workers.until(lambda status: status.next_revision == 4)
    assert "".join(tried) == "abbbbc"


def test_an_entry_that_ends_its_workers_is_parked(workers, client):
    workers.append(10, 2)

    def die(entry):
        if entry.revision == 7:
            client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")
            raise KeyboardInterrupt

    for _ in range(4):
        with pytest.raises(KeyboardInterrupt):
            workers.drain(die, attempts=2)
    workers.drain(die, attempts=2)
    assert [parked.revision for parked in workers.status().parked] == [7]
    workers.billing.retry()
    workers.drain(attempts=2)
    workers.check(loss_count=1)


def test_a_stop_ends_a_pause_and_parks_nothing(workers, monkeypatch, caplog):
    monkeypatch.setattr(retries, "FIRST_PAUSE_SECONDS", 3600)
    workers.append(3)
    worker = workers.start(failing(2))
    workers.until(lambda _: "attempt 1 failed" in caplog.text)
    workers.stop(worker)
    assert (workers.status().parked, workers.billing.retry()) == ([], 1)
    workers.drain()
    workers.check()


def test_an_error_is_cut_and_stays_text(workers, client, caplog):
    def fail(entry):
        raise ValueError("\x1b[2J\ud800" * 100)

    client.stream("\x1b[2J").append(0)
    workers.drain(fail, attempts=1)
    assert len(workers.status().parked[0].error) == 200
    assert "has parked" in caplog.text
    assert "\x1b" not in caplog.text


def test_the_error_for_another_prefix_says_how_to_continue_without_a_replay(workers):
    workers.append(9)
    workers.drain(failing(7), attempts=1)
    with pytest.raises(RejectedError, match=r"not 'order/': leave out prefix \(--prefix\)$"):
        workers.drain(prefix="order/")
