"""A stall that outlasts the time limit ends by itself, and uses a bounded number of threads."""

import asyncio
import queue
import threading
from concurrent.futures import Future

import pykka
import pytest

import redpaxos.asyncio
from redpaxos import GiveUp, OutcomeUnknownError, RejectedError
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing

OPTIONS = {"time_limit": 0.05, "retry_parked": 3600}


class Database:
    """A handler whose calls for the first entry of each stream hang until the test ends them."""

    def __init__(self):
        self.hung = []
        self.threads = set()
        self.is_stalled = True

    def __call__(self, entry):
        self.threads.add(threading.current_thread())
        if entry.version == 1:
            self.hung.append(outcome := queue.SimpleQueue())
            if self.is_stalled and (error := outcome.get(timeout=60)):
                raise error

    def recover(self):
        self.is_stalled = False
        for outcome in self.hung:
            outcome.put(None)


@pytest.fixture
def database(workers, caplog):
    caplog.set_level("INFO", "redpaxos.consumers")
    database = Database()
    yield database
    database.recover()


def check_recovery(workers, **faults):
    workers.until(lambda status: not status.parked and not status.lag)
    workers.check(**faults)


def test_late_successes_resume_their_streams_and_surplus_threads_end(workers, database, caplog):
    workers.append(6, 2)
    workers.start(database, concurrency=2, **OPTIONS)
    workers.until(lambda status: caplog.text.count("attempt 1 failed") == 6 and len(status.parked) == 6)
    database.recover()
    check_recovery(workers)
    workers.until(lambda _: sum(thread.is_alive() for thread in database.threads) <= 2)


def test_max_calls_includes_the_calls_abandoned_under_an_earlier_claim(workers, client, database, caplog):
    workers.append(8, 2)
    workers.start(database, concurrency=2, max_calls=3, **OPTIONS)
    workers.until(lambda status: len(status.parked) >= 3 and "reached max_calls=3" in caplog.text)
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")
    keys = ConsumerKeys(client.kv, "billing")
    workers.until(lambda _: keys.read(60)[0].record.shards[0].is_lost and len(database.hung) >= 3)
    database.hung[0].put(None)
    workers.until(lambda status: len(status.parked) >= 3 and len(database.hung) >= 4)
    assert len(database.hung) == 4
    database.recover()
    check_recovery(workers)


@pytest.mark.parametrize("follow", [True, False])
def test_a_worker_at_max_calls_leaves_its_streams_to_another_until_a_call_ends(workers, database, follow):
    workers.append(20, 2)
    stalled = workers.start(database, max_calls=1, follow=follow, **OPTIONS)
    workers.until(lambda status: status.parked)
    other = workers.start()
    workers.until(lambda _: len(workers.calls) == 38)
    if not follow:
        workers.runs[stalled].result(60)
        return
    workers.stop(other)
    database.recover()
    check_recovery(workers)


def test_a_worker_at_max_calls_can_stop(workers, database):
    workers.append(2)
    worker = workers.start(database, max_calls=1, **OPTIONS)
    workers.until(lambda status: status.parked)
    workers.stop(worker)
    assert [each.revision for each in workers.status().parked] == [1]


@pytest.mark.parametrize("max_calls", [0, 1, True, "2"])
def test_max_calls_is_a_number_of_at_least_the_concurrency(workers, max_calls):
    with pytest.raises(RejectedError, match="max_calls"):
        workers.billing.run(print, concurrency=2, max_calls=max_calls)


def test_a_late_success_counts_after_another_worker_has_taken_the_stream(workers, client, database):
    workers.append(8, 2)
    workers.start(database, concurrency=8, **OPTIONS)
    workers.until(lambda status: len(status.parked) == 8)
    workers.start()
    keys = ConsumerKeys(client.kv, "billing")
    workers.until(lambda _: len({shard.owner for shard in keys.read(60)[0].record.shards} - {0}) == 2)
    database.recover()
    check_recovery(workers)
    assert {call.worker for call in workers.calls} == {0, 1}


def test_the_late_success_of_a_retried_parked_entry_counts(workers, database):
    workers.append(1, 2)
    workers.drain(failing(1), attempts=1)
    workers.start(database, **OPTIONS)
    workers.until(lambda status: "Abandoned" in status.parked[0].error)
    database.recover()
    check_recovery(workers)


@pytest.mark.parametrize("is_written", [False, True])
def test_a_late_success_survives_a_write_with_an_unknown_outcome(workers, database, monkeypatch, is_written):
    def write_unreliably(*arguments):
        monkeypatch.setattr(ConsumerKeys, "edit_keys", write)
        if is_written:
            write(*arguments)
        raise OutcomeUnknownError("lost", "")

    write = ConsumerKeys.edit_keys
    workers.append(1, 2)
    workers.start(database, **OPTIONS)
    workers.until(lambda status: status.parked)
    monkeypatch.setattr(ConsumerKeys, "edit_keys", write_unreliably)
    database.recover()
    check_recovery(workers)
    assert ConsumerKeys.edit_keys is write


def test_a_late_success_does_not_move_a_stream_back_after_a_skip(workers, database, caplog):
    workers.append(1, 3)
    worker = workers.start(database, **OPTIONS)
    workers.until(lambda status: status.parked)
    workers.billing.skip(1)
    workers.until(lambda status: status.next_revision == 4)
    database.recover()
    workers.until(lambda _: "revision 1 has succeeded" in caplog.text)
    workers.stop(worker)
    assert ([call.version for call in workers.calls], workers.status().next_revision) == ([2, 3, 1], 4)


def test_an_abandoned_future_outlasts_the_task_of_its_concurrent_call(workers):
    async def main():
        run = asyncio.create_task(billing.run(lambda entry: future, concurrency=2, **OPTIONS))
        await asyncio.to_thread(workers.until, lambda status: len(status.parked) == 2)
        future.set_result(None)
        await asyncio.to_thread(workers.until, lambda status: not status.parked)
        billing.stop()
        await run

    future, billing = Future(), redpaxos.asyncio.Consumer(workers.billing)
    workers.drain()
    workers.append(2)
    asyncio.run(main())


@pytest.mark.parametrize("batch", [None, 4])
@pytest.mark.parametrize(("kind", "settle"), [(Future, "set_result"), (pykka.ThreadingFuture, "set")])
def test_asyncio_limits_abandoned_futures_and_counts_their_late_successes(workers, kind, settle, batch):
    def handle(work):
        revisions.extend(entry.revision for entry in entries_of(work))
        return future

    async def main():
        run = asyncio.create_task(billing.run(handle, batch=batch, max_calls=1, **OPTIONS))
        await asyncio.to_thread(workers.until, lambda status: status.parked)
        during_stall = len(revisions)
        getattr(future, settle)(None)
        await asyncio.to_thread(workers.until, lambda status: status.next_revision == 7)
        billing.stop()
        await run
        return during_stall

    future, revisions, billing = kind(), [], redpaxos.asyncio.Consumer(workers.billing)
    workers.drain()
    workers.append(3, 2)
    assert asyncio.run(main()) == (batch or 1)
    assert sorted(revisions) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("is_error", [False, True])
def test_a_future_that_ends_late_with_an_error_or_more_work_is_no_success(workers, caplog, is_error):
    async def main():
        run = asyncio.create_task(billing.run(lambda entry: future, **OPTIONS))
        await asyncio.to_thread(workers.until, lambda status: status.parked)
        if is_error:
            future.set_exception(ConnectionError())
        else:
            future.set_result(asyncio.Future())
        await asyncio.to_thread(workers.until, lambda _: "revision 1 has failed" in caplog.text)
        billing.stop()
        await run

    future, billing = Future(), redpaxos.asyncio.Consumer(workers.billing)
    workers.drain()
    workers.append(1)
    asyncio.run(main())
    assert workers.status().next_revision == 1


def test_a_late_failure_is_an_ordinary_one(workers, database):
    workers.append(1, 2)
    workers.start(database, time_limit=0.05, retry_parked=None)
    workers.until(lambda status: status.parked and database.hung)
    database.is_stalled = False
    database.hung[0].put(ConnectionError("reset"))
    check_recovery(workers)


def test_an_operators_retry_does_not_repeat_a_running_call(workers, database):
    workers.append(1, 2)
    workers.start(database, concurrency=2, **OPTIONS)
    workers.until(lambda status: status.parked)
    assert workers.billing.retry() == 1
    workers.until(lambda status: status.parked)
    assert len(database.hung) == 1
    database.recover()
    check_recovery(workers)


def give_way(workers, database):
    """Let a call hang at a worker that then leaves its streams to a second one, which retries no parked entry."""
    workers.append(1, 2)
    workers.start(database, time_limit=0.05, max_calls=1, retry_parked=None)
    workers.until(lambda status: status.parked)
    workers.start(retry_parked=None)
    keys = ConsumerKeys(workers.client.kv, "billing")

    def has_moved(_):
        stored, _ = keys.read(60)
        return len(stored.workers) == 2 and {shard.owner for shard in stored.record.shards} == {max(stored.workers)}

    workers.until(has_moved)
    database.is_stalled = False


def test_a_late_failure_is_an_ordinary_one_for_a_new_owner_too(workers, database):
    give_way(workers, database)
    database.hung[0].put(ConnectionError("reset"))
    check_recovery(workers)


def test_a_late_give_up_parks_the_stream_of_a_new_owner(workers, database):
    give_way(workers, database)
    database.hung[0].put(GiveUp("the endpoint is gone"))
    workers.until(lambda status: [each.error for each in status.parked] == ["GiveUp: the endpoint is gone"])
    assert workers.calls == []


def test_a_call_that_outlasts_its_run_is_not_repeated_and_its_success_counts(workers, database):
    workers.append(1, 2)
    first = workers.start(database, **OPTIONS)
    workers.until(lambda status: status.parked)
    workers.stop(first)
    keys = ConsumerKeys(workers.client.kv, "billing")
    stored, _ = keys.read(60)
    assert [stored.record.marks[token].hung for token in stored.workers] == [(1,)], "other processes need this mark"
    database.recover()
    workers.until(lambda status: not status.workers and not status.parked)
    workers.drain()
    workers.check()
