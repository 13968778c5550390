"""The checker judges every option, alone and in every combination, on threads and on tasks."""

import asyncio
from collections import Counter
from datetime import timedelta
from itertools import combinations

import pytest

import redpaxos.asyncio
from redpaxos import RejectedError
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing

OPTIONS = {"concurrency": 4, "batch": 7, "time_limit": timedelta(minutes=5), "retry_parked": timedelta(seconds=0.02)}
every_combination = pytest.mark.parametrize(
    "options",
    [
        pytest.param(
            {name: OPTIONS[name] for name in names} | {"is_async": kind == "tasks"}, id="-".join([kind, *names])
        )
        for kind in ("threads", "tasks")
        for count in range(len(OPTIONS) + 1)
        for names in combinations(OPTIONS, count)
        if kind == "tasks" or not {"batch", "time_limit"} <= {*names}
    ],
)


@every_combination
@pytest.mark.slow
def test_failures_and_a_second_worker_lose_and_repeat_nothing(workers, options):
    failures_left = Counter({5: 1, 20: 4, 21: 1, 70: 4})

    def handle(work):
        for entry in entries_of(work):
            if failures_left[entry.revision]:
                failures_left[entry.revision] -= 1
                raise ConnectionError

    def is_done(status):
        if status.parked and "retry_parked" not in options:
            workers.billing.retry()
        return not status.lag and not status.parked

    workers.append(20, 3)
    first = workers.start(handle, attempts=2, **options)
    workers.until(lambda _: workers.calls)
    workers.start(handle, attempts=2, **options)
    workers.append(20, 3)
    workers.stop(first)
    workers.until(is_done)
    workers.check()
    assert not failures_left.total()


@every_combination
@pytest.mark.slow
def test_fail_fast_raises_the_first_error_and_commits_the_finished_calls(workers, options):
    workers.append(10, 3)
    with pytest.raises(ValueError, match="declined"):
        workers.drain(failing(17), attempts=1, fail_fast=True, **options)
    status = workers.status()
    assert (status.parked, status.workers) == ([], [])
    workers.drain()
    workers.check()


@pytest.mark.parametrize("options", [{}, {"batch": 4}, {"time_limit": 60}, {"retry_parked": 60}], ids=str)
@pytest.mark.parametrize(("serial", "failure_count"), [(False, 0), (True, 3)])
def test_a_lone_worker_keeps_the_order_of_the_log_if_it_is_serial_or_nothing_fails(
    workers, client, options, serial, failure_count
):
    errors = [ConnectionError] * failure_count

    def handle(work):
        if errors and any(entry.revision == 6 for entry in entries_of(work)):
            raise errors.pop()

    for _ in range(3):
        workers.append(3, 2)
    workers.drain(handle, serial=serial, **options)
    assert [call[3:] for call in workers.calls] == [(entry.stream, entry.version) for entry in client.log()]


@pytest.mark.parametrize("settings", [{"page_bytes": 20_000}])
def test_a_batch_is_filled_from_several_pages_but_waits_for_no_new_entry(workers, client):
    sizes = []
    for _ in range(11):
        client.stream("order/1").append(*["x" * 1000] * 10)
    workers.start(lambda batch: sizes.append(len(batch)), batch=50)
    workers.until(lambda status: not status.lag)
    assert sizes == [50, 50, 10]


def test_bad_options_are_named_and_create_nothing(client):
    wrong = [{name: value} for name in OPTIONS for value in (0, -1, True, "1", float("nan"))]
    for options in (*wrong, {"concurrency": 11, "batch": 100}, {"batch": 2, "time_limit": 1}, {"fail_fast": "no"}):
        with pytest.raises(RejectedError, match=next(iter(options))):
            client.consumer("billing").run(print, follow=False, **options)
    assert client.consumers() == []


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("concurrency", [None, 4])
def test_a_cancellation_inside_the_handler_is_a_failure(workers, is_async, concurrency):
    def handle(entry):
        if entry.revision == 2:
            raise asyncio.CancelledError

    workers.append(3)
    workers.drain(handle, attempts=1, is_async=is_async, concurrency=concurrency)
    assert [(each.revision, each.error) for each in workers.status().parked] == [(2, "CancelledError")]


@pytest.mark.parametrize(("time_limit", "error"), [(None, "CancelledError"), (0.05, "TimeoutError")])
def test_a_failed_task_group_does_not_make_a_later_call_end_the_run(workers, time_limit, error):
    async def decline():
        raise ValueError("declined")

    async def handle(entry):
        if entry.revision == 1:
            async with asyncio.TaskGroup() as group:
                group.create_task(decline())
        await asyncio.sleep(3600 if time_limit else 0)
        raise asyncio.CancelledError

    workers.append(2)
    workers.drain(handle, attempts=1, time_limit=time_limit)
    assert workers.status().parked[1].error.startswith(error)


@pytest.mark.parametrize("options", [{}, {"time_limit": 60}, {"concurrency": 2}], ids=str)
@pytest.mark.parametrize("is_last_step", [False, True])
@pytest.mark.slow
def test_a_cancellation_ends_the_run_even_if_it_arrives_between_two_calls(
    workers, client, options, is_last_step, caplog
):
    caplog.set_level("INFO", "redpaxos.consumers")

    async def main():
        async def handle(entry):
            if entry.revision == 1:
                run.cancel()
            if entry.revision > 1 or not is_last_step:
                await asyncio.sleep(3600)

        billing = redpaxos.asyncio.Client(client).consumer("billing")
        run = asyncio.create_task(billing.run(handle, attempts=1, **options))
        await asyncio.wait([run], timeout=60)
        return run.cancelled()

    workers.append(1, 2)
    assert asyncio.run(main())
    assert (workers.status().next_revision, workers.status().parked) == (2 if is_last_step else 1, [])
    assert "its task was cancelled" in caplog.text
