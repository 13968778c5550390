"""Time limits, retries of parked entries, and seeking."""

import asyncio
from concurrent.futures import Future
from threading import Event

import pykka
import pytest

import redpaxos.asyncio
from redpaxos import RejectedError, TrimmedError
from redpaxos.consumers.keys import ConsumerKeys
from tests.consumers.workers import failing


def parked(workers):
    return [(each.revision, each.error.partition(":")[0]) for each in workers.status().parked]


@pytest.mark.parametrize("options", [{}, {"concurrency": 2, "batch": 2}], ids=["alone", "combined"])
def test_a_coroutine_is_cancelled_at_its_time_limit_and_called_again(workers, caplog, options):
    delays = [3600]

    async def wait_for_the_server(work):
        if delays:
            await asyncio.sleep(delays.pop())

    workers.append(3, 2)
    workers.drain(wait_for_the_server, time_limit=0.1, **options)
    workers.check()
    assert "time limit of 0.1 s" in caplog.text
    assert "in wait_for_the_server" in caplog.text


def test_a_thread_is_abandoned_at_its_time_limit_and_not_called_again(workers, released):
    workers.append(1, 2)
    workers.drain(lambda entry: released.wait(60), time_limit=0.1)
    workers.drain(retry_parked=0.01)
    found = parked(workers)
    released.set()
    workers.until(lambda status: not status.parked)
    workers.drain()
    workers.check()
    assert found == [(1, "AbandonedCallError")]


@pytest.mark.parametrize("is_parked", [False, True])
def test_a_stop_awaits_a_hung_thread_only_until_its_time_limit(workers, released, is_parked):
    workers.append(1)
    if is_parked:
        workers.drain(failing(1), attempts=1)
    workers.billing.run(lambda entry: workers.billing.stop() or released.wait(60), time_limit=0.1, retry_parked=60)
    assert parked(workers) == [(1, "AbandonedCallError")]


@pytest.mark.parametrize("batch", [None, 4])
@pytest.mark.parametrize(("kind", "settle"), [(Future, "set_result"), (pykka.ThreadingFuture, "set")])
def test_asyncio_abandons_a_returned_future_at_the_time_limit(workers, client, kind, settle, batch):
    def handle(work):
        futures.append(kind())
        return futures[-1]

    futures = []
    workers.append(2, 2)
    billing = redpaxos.asyncio.Client(client).consumer("billing")
    asyncio.run(billing.run(handle, time_limit=0.05, batch=batch, follow=False))
    found = parked(workers)
    for future in futures:
        getattr(future, settle)(None)
    assert len(futures) == (1 if batch else 2)
    assert found == [(1, "AbandonedCallError"), (3, "AbandonedCallError")]
    workers.until(lambda status: not status.parked)


def test_a_new_deploy_retries_parked_entries_without_waiting_for_the_interval(workers):
    workers.append(3, 3)
    old = workers.start(failing(2, 4), attempts=1)
    workers.until(lambda status: len(status.parked) == 2)
    workers.start(retry_parked=3600)
    workers.until(lambda status: len(status.workers) == 2)
    workers.stop(old)
    workers.until(lambda status: not status.parked)
    workers.check()


def test_a_run_without_follow_retries_each_parked_entry_and_ends(workers):
    workers.append(3, 3)
    workers.drain(failing(2, 4), attempts=1)
    workers.drain(failing(4), retry_parked=1e-6)
    assert (parked(workers), len(workers.calls)) == ([(4, "ValueError")], 6)


@pytest.mark.parametrize("action", ["retry", "skip"])
def test_an_operator_may_resume_a_stream_while_its_parked_entry_is_called(workers, client, released, action):
    calling = Event()
    workers.append(1, 3)
    workers.drain(failing(1), attempts=1)
    worker = workers.start(
        lambda _: calling.is_set() or calling.set() or released.wait(60), concurrency=2, retry_parked=60
    )
    assert calling.wait(60)
    getattr(workers.billing, action)("order/0" if action == "retry" else 1)
    keys = ConsumerKeys(client.kv, "billing")
    for end in (5, 6):  # The worker has seen the change by its first commit, and has acted on it by the second.
        client.stream("other").append(0)
        workers.until(lambda _, end=end: keys.read(60)[0].record.shards[0].position == end)
    released.set()
    workers.until(lambda status: not status.lag)
    workers.stop(worker)
    workers.check()


def test_full_batches_return_for_the_backlog_of_a_resumed_stream(workers):
    sizes, bad = [], [1, 40]
    workers.append(2, 20)
    workers.start(lambda batch: failing(*bad)(batch) or sizes.append(len(batch)), batch=10, attempts=1)
    workers.until(lambda status: not status.lag)
    assert parked(workers) == [(1, "ValueError"), (40, "ValueError")]
    bad.clear()
    workers.billing.retry("order/0")
    workers.until(lambda status: not status.lag)
    assert sizes[-2:] == [10, 10]


def test_a_seek_replays_all_streams_including_parked_ones(workers):
    workers.append(3, 3)
    workers.drain(failing(5), attempts=1)
    workers.billing.seek(1)
    workers.calls.clear()
    workers.drain()
    workers.check()


def test_a_seek_takes_the_start_and_the_end_of_the_log(workers, client):
    workers.drain()
    workers.append(5)
    workers.billing.seek("end")
    assert workers.status().next_revision == 6
    client.trim(3)
    asyncio.run(redpaxos.asyncio.Consumer(workers.billing).seek("start"))
    assert workers.status().next_revision == 3


def test_a_refused_seek_changes_nothing_even_if_a_trim_crosses_it(workers, client, monkeypatch):
    workers.append(3, 3)
    worker = workers.start(failing(5), attempts=1)
    workers.until(lambda status: not status.lag)
    with pytest.raises(RejectedError, match="has workers"):
        workers.billing.seek(1)
    workers.stop(worker)
    before, write = workers.status(), ConsumerKeys.write_record
    for revision in (0, 11, None, "first"):
        with pytest.raises(RejectedError, match="revision"):
            workers.billing.seek(revision)
    monkeypatch.setattr(ConsumerKeys, "write_record", lambda *rest: (write(*rest), client.trim(3, force=True))[0])
    for _ in ("during the trim", "after it"):
        with pytest.raises(TrimmedError):
            workers.billing.seek(2)
        assert workers.status() == before
