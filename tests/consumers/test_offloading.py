"""Work that an async call has passed to an executor or a subprocess never overtakes the later entries of its stream."""

import asyncio
import multiprocessing
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import anyio.to_thread
import pytest
from asgiref.sync import sync_to_async

import redpaxos.asyncio
from redpaxos.consumers import clock
from tests.helpers.cluster import eventually

AWAIT_FILE = "import os, sys, time\nfor _ in range(6000):\n    os.path.exists(sys.argv[1]) or time.sleep(0.01)"


async def in_own_pool(*call):
    pool = ThreadPoolExecutor(1)
    await asyncio.get_running_loop().run_in_executor(pool, *call)


async def in_process_pool(*call):
    pool = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    try:
        await asyncio.get_running_loop().run_in_executor(pool, *call)
    finally:
        pool.shutdown(wait=False)


async def in_wrapped_future(*call):
    pool = ThreadPoolExecutor(1)
    await asyncio.wrap_future(pool.submit(*call))


async def in_task_group(*call):
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(*call))


async def in_asgiref(function, *arguments):
    await sync_to_async(function)(*arguments)


async def in_subprocess(_, command):
    await (await asyncio.create_subprocess_exec(*command)).wait()


ON_THREADS = [asyncio.to_thread, in_own_pool, in_wrapped_future, in_asgiref]


@pytest.fixture(autouse=True)
def _short_grace(monkeypatch):
    monkeypatch.setattr(clock, "_OVERDUE_SECONDS", 0)


@pytest.fixture
def go(tmp_path):
    """A file whose creation ends the slow work."""
    yield tmp_path / "go"
    (tmp_path / "go").touch()


def slow_at_first(offload, go, calls):
    async def handle(entry):
        calls.append((entry.revision, go.exists()))
        if len(calls) == 1:
            await offload(subprocess.call, [sys.executable, "-c", AWAIT_FILE, str(go)])

    return handle


@pytest.mark.parametrize(
    "offload", [*ON_THREADS, in_task_group, in_process_pool, in_subprocess, anyio.to_thread.run_sync]
)
def test_a_timed_out_call_holds_its_stream_until_its_work_ends_and_is_then_retried(workers, go, offload):
    async def main():
        run = asyncio.create_task(billing.run(slow_at_first(offload, go, calls), time_limit=0.5))
        await asyncio.to_thread(workers.until, lambda status: status.parked or len(calls) > 1)
        go.touch()
        await asyncio.to_thread(workers.until, lambda status: status.next_revision == 3 and not status.parked)
        billing.stop()
        await run

    calls, billing = [], redpaxos.asyncio.Consumer(workers.billing)
    anyio.run(anyio.sleep, 0)  # Otherwise the first call imports anyio's backend, and may time out before its work.
    workers.drain()
    workers.append(1, 2)
    asyncio.run(main())
    assert calls == [(1, False), (1, True), (2, True)]


def test_a_call_that_only_waits_is_retried_although_another_stream_has_work(workers, go):
    async def handle(entry):
        if entry.revision == 1:
            await asyncio.to_thread(eventually, go.exists, 60)
        elif entry.attempt < 3:
            await asyncio.to_thread(int)
            await asyncio.Event().wait()
        else:
            go.touch()
            billing.stop()

    billing = redpaxos.asyncio.Consumer(workers.billing)
    workers.append(2)
    asyncio.run(billing.run(handle, time_limit=0.2, concurrency=2, retry_parked=None))
    assert go.exists()


@pytest.mark.parametrize("limit", [0.2, 3600], ids=["after its time limit", "within its time limit"])
def test_work_that_outlasts_its_cancelled_run_holds_its_stream_in_the_next_run(workers, go, monkeypatch, limit):
    async def offload(*call):
        future = ThreadPoolExecutor(1).submit(*call)
        eventually(future.running)
        if limit > 1:
            is_due.set()
        try:
            await asyncio.wrap_future(future)
        finally:
            is_due.set()

    async def main():
        handle = slow_at_first(offload, go, calls)
        run = asyncio.create_task(billing.run(handle, time_limit=limit))
        await is_due.wait()
        run.cancel()
        await asyncio.wait([run])
        await billing.run(handle, follow=False)
        assert calls == [(1, False)]
        go.touch()
        run = asyncio.create_task(billing.run(handle, retry_parked=0.1))
        await asyncio.to_thread(workers.until, lambda status: status.next_revision == 3 and not status.parked)
        billing.stop()
        await run

    monkeypatch.setattr(clock, "_OVERDUE_SECONDS", 60)
    calls, is_due, billing = [], asyncio.Event(), redpaxos.asyncio.Consumer(workers.billing)
    workers.append(1, 2)
    asyncio.run(main())
    assert calls == [(1, False), (1, True), (2, True)]


@pytest.mark.parametrize("offload", [*ON_THREADS, in_process_pool])
def test_a_stop_iteration_in_an_executor_is_a_failed_attempt(workers, offload):
    workers.append(1)
    billing = redpaxos.asyncio.Consumer(workers.billing)
    asyncio.run(billing.run(lambda entry: offload(next, iter([])), attempts=1, follow=False))
    (parked,) = workers.status().parked
    assert (parked.error.startswith("RuntimeError"), "StopIteration" in parked.error) == (True, True)
