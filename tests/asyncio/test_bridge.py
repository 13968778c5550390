"""An async iteration reuses its greenlet, and leaves none behind on a thread that ends."""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest
from greenlet import getcurrent

from redpaxos.asyncio import bridge
from redpaxos.asyncio.bridge import AsyncItems, _take_steps, run_in_greenlet
from redpaxos.rpc.futures import Reply, wait_for


def on_new_thread(coroutine):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, coroutine).result(60)


def greenlets(*, waits):
    """Yield a number and the running greenlet. With `waits`, each step first yields to the event loop."""
    for number in range(100):
        if waits:
            reply = Reply()
            asyncio.get_running_loop().call_soon(reply.finish)
            wait_for(reply, 60)
        yield number, getcurrent()


async def take(items, count):
    return [await anext(items) for _ in range(count)]


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize("count", [1, 3])
def test_each_thread_uses_one_greenlet_and_ends_it(monkeypatch, waits, count):
    ended = []

    def take_steps_and_record_end():
        try:
            return _take_steps()
        finally:
            ended.append(getcurrent())

    monkeypatch.setattr(bridge, "_take_steps", take_steps_and_record_end)
    items = bridge.AsyncItems(lambda: greenlets(waits=waits))
    found = [item for _ in range(5) for item in on_new_thread(take(items, count))]
    assert len(ended) == 5
    assert found == [(number, ended[number // count]) for number in range(5 * count)]


@pytest.mark.parametrize("run", [asyncio.run, on_new_thread])
def test_a_task_that_pauses_between_items_misses_none(run):
    async def main():
        items = bridge.AsyncItems(lambda: greenlets(waits=False))
        return [await asyncio.sleep(0, number) async for number, _ in items]

    assert run(main()) == list(range(100))


def test_a_waiting_iteration_in_a_reference_cycle_is_closed_without_errors():
    def items():
        try:
            yield wait_for(Reply(), 100)
        finally:
            closed.append(True)

    async def abandon():
        cycle = [AsyncItems(items)]
        cycle.append(cycle)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(cycle[0]), 0.01)

    closed = []
    asyncio.run(abandon())
    gc.collect()  # pytest fails the test if a finalizer raises.
    assert closed == [True]


@pytest.mark.parametrize("is_iteration", [False, True])
def test_another_thread_collects_a_task_that_waits_inside_a_generator_without_errors(is_iteration):
    def items():
        try:
            yield wait_for(Reply(), 100)
        finally:
            closed.append(True)

    async def wait():
        await (anext(AsyncItems(items)) if is_iteration else run_in_greenlet(lambda: [each + 1 for each in items()]))

    closed = []
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # It would report the task.
    loop.create_task(wait())  # noqa: RUF006 - the task is to be collected.
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(gc.collect).result()  # pytest fails the test if a finalizer raises.
    getcurrent()  # Here greenlet ends the greenlets that other threads have dropped.
    assert closed == [True]
