"""The scenarios of the test matrix in which another library runs or aborts the program's code."""

import asyncio
import ctypes
import sys
import threading
import types
from concurrent.futures import Future
from contextlib import closing

import anyio
import uvloop
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from greenlet import greenlet

from redpaxos.locks import Event
from redpaxos.rpc.futures import Bell
from tests.helpers.cluster import eventually
from tests.locks.ownership import ways
from tests.locks.ownership.things import Leader, Once, Party, done, finish, pause, step

_DEADLINE_SECONDS = 20


def cancelled_by_anyio(cell):
    """A cancel scope cancels the holder, and then a waiter. It cancels again at each further `await`."""
    thing, claim_counts = cell.thing, []

    async def clean_up():
        for _ in range(3):  # Time enough for a release that comes too early.
            claims = await asyncio.to_thread(thing.claims, cell.observer)
            claim_counts.append(len(claims))

    async def hold_until_cancelled(scope):
        async def body(held):
            await cell.tokens.note(held)
            scope.cancel()
            try:
                await anyio.sleep_forever()
            finally:
                if not isinstance(thing, Leader):  # A leader's work is not the body of its `with`.
                    with anyio.CancelScope(shield=True):
                        await clean_up()

        with scope:
            await thing.hold(body)
        assert scope.cancelled_caught

    async def new_scope():
        return anyio.CancelScope()

    thing.clean_up = clean_up
    cell.run(hold_until_cancelled(cell.run(new_scope())))
    assert claim_counts == [1, 1, 1]  # The work finished before the `with` exited, and held the resource until then.
    del thing.clean_up
    cell.await_claims(0)
    if isinstance(thing, Party):
        return  # A member waits for no other.
    thing.supply()
    with cell.blocked():
        scope = cell.run(new_scope())
        waiter = cell.loop.create_task(hold_until_cancelled(scope))
        cell.await_claims(1 + thing.QUEUES)
        cell.loop.call_soon(scope.cancel)
        cell.run(waiter)
        cell.await_claims(1)


def on_changing_greenlets(cell):
    """Each step of a task runs on another greenlet. So does the first step of an eager task that a greenlet creates."""

    @types.coroutine
    def hold():
        holder = cell.thing.hold(cell.tokens.note)
        while True:
            stepper = greenlet(_step)
            has_ended, awaited = stepper.switch(holder)
            assert stepper.dead
            if has_ended:
                return
            yield awaited

    async def main():
        await hold()

    cell.run(main())
    assert len(cell.tokens) == 1


def _step(coroutine):
    """Run a coroutine until it waits, and return whether it has ended and what it waits for."""
    try:
        return False, coroutine.send(None)
    except StopIteration:
        return True, None


def in_eager_tasks(cell):
    """A task begins inside create_task(), on its creator's greenlet."""

    async def create_in_a_greenlet():
        await greenlet(asyncio.create_task).switch(cell.thing.hold(cell.tokens.note))

    cell.loop.set_task_factory(asyncio.eager_task_factory)
    cell.run(create_in_a_greenlet())
    assert len(cell.tokens) == 1
    _cancel_in_both_ways(cell)


def on_uvloop(cell):
    with closing(uvloop.new_event_loop()) as loop:
        _cancel_in_both_ways(cell._replace(loop=loop))
        loop.run_until_complete(loop.shutdown_default_executor())


def _cancel_in_both_ways(cell):
    """Cancel the resource's holder and its waiter, as asyncio does and as anyio does."""
    for way in (ways.cancelled, cancelled_by_anyio):
        cell.await_claims(0)
        cell.thing.supply()
        way(cell)
    cell.await_claims(0)


def through_sync_to_async(cell):
    """A Django view holds the resource, and takes many other locks meanwhile. Each call gets a copy of its context."""
    thing, helds = cell.thing, []

    def call(function, *arguments):
        return sync_to_async(function)(*arguments)

    def ask(question):
        # A task asks by itself, because the lock of redis-py answers only on the thread that has acquired it.
        return done(question()) if thing.is_async else call(question)

    async def take_other_locks(held):
        token = await ask(held.token)
        for number in range(10):
            other = thing.client.lock(f"{thing.name}-{number}", confirm_release=False)
            assert await call(other.acquire)
            await call(other.release)
        assert await ask(held.token) == token
        if hasattr(thing.shared, "owned"):
            assert await ask(thing.shared.owned)
        assert len(thing.claims(cell.observer)) == 1
        cell.tokens.append(token)

    async def call_back_to_the_loop(held):
        async_to_sync(take_other_locks)(held)

    async def return_to_the_view(held):
        helds.append(held)
        await pause()

    async def view():
        async with ThreadSensitiveContext():  # As Django gives each request one thread.
            if thing.is_async:
                await thing.hold(take_other_locks)
            elif isinstance(thing, Once):  # A job is one call.
                await call(finish, thing.hold(call_back_to_the_loop))
            else:
                holder = thing.hold(return_to_the_view)
                await call(finish, step(holder))
                await take_other_locks(helds[0])
                await call(finish, step(holder))

    cell.loop.run_until_complete(view())
    assert len(cell.tokens) == 1


class TimeLimit(BaseException):
    """Like dramatiq's time limit exception."""


def time_limit_while_holding(cell):
    """Another thread raises an exception in a holder that waits without a limit, as in `lost.wait()`."""
    holds = threading.Event()

    async def body(held):
        await cell.tokens.note(held)
        holds.set()
        Event().wait()

    _end_from_outside(lambda: finish(cell.thing.hold(body)), holds.is_set)


def time_limit_while_waiting(cell):
    """Another thread raises an exception in a caller that waits for its turn without a limit."""
    waiter = type(cell.thing)(cell.thing.client, cell.thing.name, wait=1e9)
    with cell.blocked():
        _end_from_outside(lambda: finish(waiter.hold(cell.tokens.note)), lambda: cell.has_claims(1 + waiter.QUEUES))
        cell.await_claims(1)
    assert len(cell.tokens) == 1


def _end_from_outside(function, is_due):
    """Call a function on a thread, raise TimeLimit there once it sleeps and `is_due`, and assert that this ends it."""
    outcome = Future()

    def call():
        try:
            outcome.set_result(function())
        except BaseException as error:
            outcome.set_exception(error)

    def is_asleep():
        return sys._current_frames()[thread.ident].f_code is Bell.sleep.__code__  # noqa: SLF001 - it is documented.

    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    eventually(lambda: is_due() and is_asleep())
    assert ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(TimeLimit)) == 1
    assert isinstance(outcome.exception(_DEADLINE_SECONDS), TimeLimit)
    thread.join()
