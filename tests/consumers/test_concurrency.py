"""Streams pass each other, and each stays in order."""

import asyncio
import threading
from contextvars import ContextVar

import pytest

import redpaxos.asyncio
from redpaxos import OutcomeUnknownError
from redpaxos.consumers import retries
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing


def end_claims(client):
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")


def test_as_many_threads_run_as_allowed_in_the_callers_context(workers):
    together, seen, tenant = threading.Barrier(5), set(), ContextVar("tenant")

    def handle(entry):
        together.wait(60)
        seen.add((threading.current_thread(), tenant.get()))

    tenant.set("shop")
    workers.append(20)
    workers.billing.run(handle, concurrency=5, follow=False, fail_fast=True)
    assert [value for _, value in seen] == ["shop"] * 5


def test_a_joining_worker_gets_streams_but_not_that_of_a_hung_call(workers, client, released):
    stream = "123456789"  # Its shard would move if it were idle.
    workers.last_versions[stream] = len(client.stream(stream).append(1, 2))
    workers.append(20)
    first = workers.start(lambda entry: entry.revision == 1 and released.wait(60), concurrency=4)
    workers.until(lambda _: len(workers.calls) >= 20)
    workers.start()
    workers.until(lambda _: workers.append(20) or any(call.worker == 1 for call in workers.calls))
    first.stop()
    released.set()
    workers.runs[first].exception(60)
    workers.check()


def test_healthy_streams_pass_failing_ones_and_the_next_worker_gets_the_rest(workers, monkeypatch):
    monkeypatch.setattr(retries, "FIRST_PAUSE_SECONDS", 3600)
    workers.append(20, 3)
    first = workers.start(failing(1, 5), concurrency=1)
    workers.until(lambda _: len(workers.calls) >= 55)
    workers.stop(first)
    workers.billing.retry()
    workers.drain()
    workers.check()


def test_a_lost_worker_repeats_little_although_many_entries_have_passed_a_call(workers, client, released):
    for _ in range(3):
        workers.append(500)
    first = workers.start(lambda batch: batch[0].revision == 1 and released.wait(60), concurrency=2, batch=20)
    workers.until(lambda _: len(workers.calls) >= 1440)
    end_claims(client)
    released.set()
    workers.until(lambda status: not status.lag)
    workers.stop(first)
    workers.check(loss_count=1, running_count=40)


def test_a_worker_that_has_lost_its_claim_awaits_its_calls_before_it_joins_again(workers, client, caplog):
    calling, overlapped = threading.Event(), threading.Event()

    def handle(entry):
        if calling.is_set():
            overlapped.set()
            return
        calling.set()
        end_claims(client)
        workers.until(lambda _: "joins again" in caplog.text)
        overlapped.wait(0.5)

    workers.append(1)
    workers.drain(handle, concurrency=2, fail_fast=True)
    workers.check(loss_count=1)
    assert len(workers.calls) == 2


def test_a_call_that_ends_during_a_write_with_an_unknown_outcome_is_not_repeated(workers, released, monkeypatch):
    write = ConsumerKeys.write_keys

    def write_unreliably(keys, stored, *rest):
        revision = write(keys, stored, *rest)
        if not released.is_set():
            released.set()
            raise OutcomeUnknownError("lost", "")
        return revision

    monkeypatch.setattr(ConsumerKeys, "write_keys", write_unreliably)
    workers.append(2)
    workers.drain(lambda entry: failing(2)(entry) or released.wait(60), concurrency=2, attempts=1)
    workers.billing.retry()
    workers.drain()
    workers.check()


@pytest.mark.parametrize("options", [{"concurrency": 4}, {"batch": 5}, {"concurrency": 2, "batch": 5}], ids=str)
def test_an_entry_that_ends_its_workers_is_parked_alone_and_not_retried(workers, client, options):
    def die(work):
        if any(entry.revision == 7 for entry in entries_of(work)):
            end_claims(client)
            raise KeyboardInterrupt

    workers.append(6, 2)
    for _ in range(3):
        with pytest.raises(KeyboardInterrupt):
            workers.drain(die, attempts=1, **options)
    for _ in range(2):
        workers.drain(die, attempts=1, retry_parked=0.01, **options)
    assert [parked.revision for parked in workers.status().parked] == [7]
    workers.billing.retry()
    workers.drain()
    workers.check(loss_count=3)


def test_cancelling_a_run_cancels_its_calls_and_commits_the_finished_ones(workers, client):
    async def main():
        async def handle(entry):
            if entry.revision == 6:
                run.cancel()
            if entry.revision % 2:
                await asyncio.sleep(3600)

        run = asyncio.create_task(redpaxos.asyncio.Client(client).consumer("billing").run(handle, concurrency=6))
        await asyncio.wait([run])
        assert run.cancelled()
        assert asyncio.all_tasks() == {asyncio.current_task()}

    workers.append(6)
    asyncio.run(main())
    workers.drain()
    assert [call.stream for call in workers.calls] == ["order/0", "order/2", "order/4"]


def append_long_names(workers, count):
    for first in range(0, count, 10):
        values = {f"{number:03}" + "\N{PACKAGE}" * 253: [0] for number in range(first, first + 10)}
        workers.client.append_to_streams(values)
        workers.last_versions.update(values.keys())


def test_running_streams_with_long_names_get_keys_before_they_outgrow_the_record(workers, client):
    started = []

    async def main():
        async def handle(entry):
            started.append(entry)
            await asyncio.sleep(3600)

        run = asyncio.create_task(redpaxos.asyncio.Client(client).consumer("billing").run(handle, concurrency=1000))
        await asyncio.to_thread(workers.until, lambda _: len(started) > 350)
        run.cancel()
        await asyncio.wait([run])

    append_long_names(workers, 500)
    asyncio.run(main())
    assert max(len(item.value) for item in client.kv.items(CONSUMER_PREFIX)) < 200_000
    workers.drain(batch=1000)
    workers.check()


@pytest.mark.parametrize("settings", [{"value_bytes": 20_000}])
def test_a_worker_adapts_to_nodes_that_allow_only_a_small_record(workers):
    append_long_names(workers, 30)
    workers.drain(failing(1), batch=30, attempts=1)
    assert workers.billing.retry() == 1
    workers.drain()
    workers.check()
