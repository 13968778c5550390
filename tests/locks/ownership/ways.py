"""The scenarios of the test matrix that need no separate process.

Each holds a resource in a different way, and records the token of every caller.
"""

import asyncio
import gc
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dis import opmap
from itertools import count
from pathlib import Path
from typing import NamedTuple

import redpaxos
from redpaxos.client import Client, thread_of
from tests.helpers.cluster import eventually
from tests.locks.ownership.things import ERRORS, Thing, Tokens, finish, on_a_thread, run, step

_DEADLINE_SECONDS = 20
PRODUCT = str(Path(redpaxos.__file__).parent)


class Cell(NamedTuple):
    """One resource, and what a scenario needs to hold it."""

    thing: Thing
    tokens: Tokens
    loop: asyncio.AbstractEventLoop
    observer: Client

    def run(self, coroutine):
        return run(self.thing, coroutine, self.loop)

    def await_claims(self, count):
        """Wait until the resource has `count` holders and waiters. The loop runs meanwhile, as a program's does."""
        for _ in range(10):  # Most often it takes only a moment.
            if self.has_claims(count):
                return
        eventually(lambda: self.has_claims(count), _DEADLINE_SECONDS)

    def has_claims(self, count):
        if self.thing.is_async:
            self.loop.run_until_complete(asyncio.sleep(0))
        return len(self.thing.claims(self.observer)) == count

    def check(self):
        """Assert that the resource is free again, the client still works, and no two callers had the same token."""
        self.await_claims(0)
        count = len(self.tokens)
        for thing in (self.thing, self.thing.contender(self.observer)):
            thing.supply()
            run(thing, thing.hold(self.tokens.note), self.loop)
        assert len(self.tokens) == count + 2
        assert len(self.tokens) == len(set(self.tokens))

    def abandon(self):
        """Leave a paused holder to the collector."""
        cycle = [self.thing.hold(self.tokens.note_and_pause)]
        self.run(step(cycle[0]))
        cycle.append(cycle)

    @contextmanager
    def blocked(self):
        """Let another client hold the resource."""
        holder = self.thing.contender(self.observer).hold(self.tokens.note_and_pause)
        finish(step(holder))
        try:
            yield
        finally:
            holder.close()


def collected(cell):
    cell.abandon()
    gc.collect()


def collected_on_the_clients_thread(cell):
    cell.abandon()
    thread_of(cell.thing.client).post(gc.collect)


def collected_while_waiting(cell):
    """The loop is closed with its tasks, and another thread finds them."""
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # It would report the task.
    with cell.blocked():
        _queue_up(cell._replace(loop=loop))
        loop.close()
        on_a_thread(gc.collect)
        cell.await_claims(1)


def moved(cell):
    """It is acquired by one thread or task, and released by another, as a web framework runs a dependency."""
    holder = cell.thing.hold(cell.tokens.note_and_pause)
    for claim_count in (1, 0):
        if cell.thing.is_async:
            cell.run(step(holder))
        else:
            on_a_thread(lambda: cell.run(step(holder)))
        cell.await_claims(claim_count)


def shared(cell):
    """One caller loses its claim, and another gets the resource through the same object.

    The first must not see or end the second's.
    """
    thing, holds, may_end = cell.thing, threading.Event(), threading.Event()

    async def wait(event):
        assert await asyncio.to_thread(event.wait, 20) if thing.is_async else event.wait(20)

    async def first(held):
        await cell.tokens.note(held)
        cell.observer.kv.delete(*thing.claims(cell.observer))
        thing.supply()
        may_begin.set()
        await wait(holds)
        with suppress(*ERRORS):
            assert held.token() == cell.tokens[0]

    async def second(held):
        await cell.tokens.note(held)
        claims = thing.claims(cell.observer)
        holds.set()
        await wait(may_end)
        assert (held.token(), thing.claims(cell.observer)[:1]) == (cell.tokens[1], claims[:1])

    async def call_first():
        with suppress(*ERRORS):
            await thing.hold(first)
        may_end.set()

    async def call_second():
        await wait(may_begin)
        await thing.hold(second)

    async def call_both():
        await asyncio.gather(call_first(), call_second())

    may_begin = threading.Event()
    if thing.is_async:
        cell.run(call_both())
    else:
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(finish, [call_first(), call_second()]))
    assert len(cell.tokens) == 2


def cancelled(cell):
    """A task is cancelled at each of its waits in turn."""

    async def body(held):
        await cell.tokens.note(held)
        await asyncio.sleep(0)

    async def cancel_at(wait_count):
        task, waits = asyncio.create_task(cell.thing.hold(body)), set()
        while len(waits) < wait_count and not task.done():
            await asyncio.sleep(0)
            waits.add(task._fut_waiter)  # noqa: SLF001 - no public call tells for what a task waits.
        is_cancelled = task.cancel()
        await asyncio.wait([task])
        assert task.cancelled() if is_cancelled else task.result() is None
        return is_cancelled

    for wait_count in count(1):
        if not cell.run(cancel_at(wait_count)):
            break
        cell.await_claims(0)
        cell.thing.supply()
    assert wait_count > 1


def cancelled_while_waiting(cell):
    with cell.blocked():
        _queue_up(cell).cancel()
        cell.await_claims(1)


def stopped_loop(cell):
    """The waiter is granted the claim while its loop is blocked, and the claim is revoked at its deadline."""
    with cell.blocked():
        for wait in (0.3, 2, 10):  # On a busy machine the short wait may be over before the waiter is seen.
            task = cell.loop.create_task(
                type(cell.thing)(cell.thing.client, cell.thing.name, is_async=True, wait=wait).hold(cell.tokens.note)
            )
            while not task.done() and not cell.has_claims(1 + cell.thing.QUEUES):
                pass
            if not task.done():
                break
            assert isinstance(task.exception(), ERRORS)
            cell.await_claims(1)
    eventually(lambda: not cell.thing.claims(cell.observer))
    with suppress(*ERRORS):
        cell.run(task)


def _queue_up(cell):
    """Start a task that waits behind one holder, and return it."""
    task = cell.loop.create_task(cell.thing.hold(cell.tokens.note))
    cell.await_claims(1 + cell.thing.QUEUES)
    return task


def interrupted(cell):
    """Ctrl-C comes at each line of redpaxos that the caller runs, on the way in and on the way out.

    Each attempt tries one.

    Permits and read-write locks run the lines of the lock, and try only a part of them.
    """

    def line_of(frame):
        return frame.f_code, frame.f_lineno, len(cell.tokens) > token_count

    lines, token_count = {}, len(cell.tokens)
    attempt(cell, tracing(lambda frame: lines.setdefault(line_of(frame))))
    assert len(lines) > 50
    for line in list(lines)[:: cell.thing.LINE_STEP]:
        token_count = len(cell.tokens)
        attempt(cell, tracing(lambda frame, line=line: line_of(frame) == line, only=line[0]))


def attempt(cell, interrupting):
    """Hold the resource inside `interrupting`, wait until it is free, and return where Ctrl-C was raised."""
    with interruptible(cell), interrupting as places:
        cell.run(cell.thing.hold(cell.tokens.note))
    try:
        cell.await_claims(0)
    except AssertionError:
        raise AssertionError(f"{cell.thing.name} has a claim left after Ctrl-C at {places}") from None
    cell.thing.supply()
    return tuple(places)


@contextmanager
def interruptible(cell):
    """Catch Ctrl-C, and then end the loop's tasks as asyncio.run() does."""
    hook = sys.unraisablehook
    # Python drops an exception that comes in a finalizer.
    sys.unraisablehook = lambda dropped: dropped.exc_type is KeyboardInterrupt or hook(dropped)
    try:
        with suppress(KeyboardInterrupt):
            yield
    finally:
        sys.unraisablehook = hook
    while tasks := asyncio.all_tasks(cell.loop):
        for task in tasks:
            task.cancel()
        with suppress(KeyboardInterrupt):
            cell.loop.run_until_complete(asyncio.wait(tasks))


@contextmanager
def tracing(is_due, only=None):
    """Raise KeyboardInterrupt at the first line of redpaxos whose frame `is_due`. Yield a list that gets the location.

    `only` names the code object of that line, if it is known. All other functions then run untraced, and so faster.
    """
    places, former = [], sys.gettrace()

    def trace_line(frame, event, argument):
        # No signal is handled at a line that does nothing, such as `try:`, and Python gives it no handler.
        if event == "line" and not places and frame.f_code.co_code[frame.f_lasti] != opmap["NOP"] and is_due(frame):
            places.append(f"{frame.f_code.co_filename}:{frame.f_lineno}")
            raise KeyboardInterrupt
        return trace_line

    def trace_call(frame, event, argument):
        is_traced = frame.f_code is only if only else frame.f_code.co_filename.startswith(PRODUCT)
        return trace_line if is_traced else None

    # The collector would run the finalizers of earlier clients in this thread, and they are not part of the call.
    gc.disable()
    sys.settrace(trace_call)
    try:
        yield places
    finally:
        sys.settrace(former)
        gc.enable()
