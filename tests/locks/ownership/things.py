"""The rows of the test matrix: every resource that can be held, in its synchronous and its asyncio version.

Every row is a coroutine, so that each scenario is written once. A synchronous row never waits for a loop, and finish()
runs it as a plain call.
"""

import asyncio
import inspect
import types
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple

import redis.asyncio

import redpaxos.asyncio
from redpaxos import RedpaxosError
from redpaxos.once import current_token, once
from redpaxos.redis.asyncio.lock import Lock as AsyncDropIn
from redpaxos.redis.lock import Lock as DropIn
from redpaxos.rpc.futures import InterruptibleFuture

LONG_SECONDS = 600
"""A TTL that outlasts every test, so anything that is free must have been released."""
ERRORS = (RedpaxosError, redis.RedisError)
_PAUSE = object()


class Held(NamedTuple):
    """The queries that a holder can make at any time."""

    token: Callable[[], object]
    is_believed: Callable[[], bool] | None = (
        None  # Whether it believes that it holds the resource, without asking the cluster.
    )


class Thing:
    """One object, which all callers of hold() share."""

    PREFIX = "lock/{}/#"
    WAITS = True  # Whether it has a limit for the wait.
    QUEUES = True  # Whether a caller that waits has a claim.
    LINE_STEP = 1  # Ctrl-C is injected at every Nth line.
    IS_MADE_HELD = False  # Whether it is held before its `with` begins, as a file is open.

    def __init__(self, client, name, *, is_async=False, ttl=LONG_SECONDS, wait=20):
        self.client, self.name, self.is_async, self.ttl, self.wait = client, name, is_async, ttl, wait
        self.cluster = redpaxos.asyncio.Client(client) if is_async else client
        self.shared = self.make()

    def make(self):
        return None

    def supply(self):
        """Make sure that there is something to hold."""

    async def open(self):
        return self.shared

    async def view(self, entered):
        return Held(lambda: entered.guard.operand, lambda: not entered.lost.is_set())

    async def hold(self, body):
        """Await `body(held)` inside a `with` of the resource."""
        opened = await self.open()
        try:
            if self.is_async:
                async with opened as entered:
                    await body(await self.view(entered))
            else:
                with opened as entered:
                    await body(await self.view(entered))
        except KeyboardInterrupt as interrupt:
            if self.IS_MADE_HELD and _is_before_first_line(interrupt):
                await self.abandon(opened)
            raise

    def claims(self, observer):
        """Return the keys of all holders and waiters."""
        return [item.key for item in observer.kv.items(self.PREFIX.format(self.name))]

    def contender(self, client):
        """Return another client's handle on the same resource, which has to wait for this one."""
        return type(self)(client, self.name)


def _is_before_first_line(interrupt):
    """Return whether a real signal was handled as the `with` called a method of its subject, where no `try` can catch
    it.
    """
    call = interrupt.__traceback__.tb_next
    return call.tb_lineno == call.tb_frame.f_code.co_firstlineno and call.tb_frame.f_code.co_name.endswith(
        ("__get__", "enter_held")
    )


class Lock(Thing):
    def make(self):
        return self.cluster.lock(self.name, ttl=self.ttl, wait=self.wait)


class DropInLock(Thing):
    def make(self):
        kind = AsyncDropIn if self.is_async else DropIn
        # With a `cluster`, it never connects to this Redis.
        unused = (redis.asyncio if self.is_async else redis).Redis(unix_socket_path="")
        return kind(unused, self.name, timeout=self.ttl, sleep=0, blocking_timeout=self.wait, cluster=self.cluster)

    async def view(self, entered):
        return Held(lambda: entered.fencing_token)


class Permit(Thing):
    PREFIX = "semaphore/{}/#"
    LINE_STEP = 5

    def make(self):
        return self.cluster.semaphore(self.name, 1, ttl=self.ttl, wait=self.wait)


class WriteLock(Thing):
    PREFIX = "rwlock/{}/#"
    LINE_STEP = 5

    def make(self):
        return self.cluster.read_write_lock(self.name, ttl=self.ttl, wait=self.wait).write


class ReadLock(WriteLock):
    def make(self):
        return self.cluster.read_write_lock(self.name, ttl=self.ttl, wait=self.wait).read

    def contender(self, client):
        return WriteLock(client, self.name)


class Leader(Thing):
    WAITS = False
    IS_MADE_HELD = True

    async def clean_up(self):
        """Run when the work in a task is cancelled. A scenario may replace this."""

    async def open(self):
        began = asyncio.Future() if self.is_async else InterruptibleFuture()

        def work(term):
            began.set_result(term)
            term.stop.wait()

        async def work_in_a_task(term):
            began.set_result(term)
            try:
                await term.stop.wait()
                await asyncio.Future()  # The cancellation follows `stop`.
            except asyncio.CancelledError:
                await self.clean_up()
                raise

        leader = self.cluster.lead(self.name, work_in_a_task if self.is_async else work, ttl=self.ttl)
        leader.began = began
        return leader

    async def view(self, entered):
        term = await asyncio.shield(entered.began) if self.is_async else entered.began.result()
        return Held(lambda: term.token, lambda: entered.is_leading and not term.stop.is_set())

    async def abandon(self, opened):
        await done(opened.stop())


class QueueItem(Thing):
    PREFIX = "queue/{}/#"
    QUEUES = False
    IS_MADE_HELD = True

    def make(self):
        return self.cluster.queue(self.name, ttl=self.ttl)

    def supply(self):
        if not (queue := self.client.queue(self.name)).size():
            queue.put("work")

    async def open(self):
        return await done(self.shared.get(timeout=self.wait))

    async def abandon(self, opened):
        with suppress(redpaxos.RejectedError):
            await done(opened.release())

    def claims(self, observer):
        return [key for key in super().claims(observer) if "/claim/" in key]


class Party(Thing):
    PREFIX = "party/{}/#"
    WAITS = QUEUES = False

    def make(self):
        return self.cluster.party(self.name, ttl=self.ttl)


class Once(Thing):
    PREFIX = "lock/once/{}/#"

    def make(self):
        def job(body):
            finish(body(Held(current_token)))

        async def job_in_a_task(body):
            await body(Held(current_token))

        return once(self.cluster, key=self.name, ttl=self.ttl, wait=self.wait)(job_in_a_task if self.is_async else job)

    def supply(self):
        self.client.kv.delete(f"once/{self.name}")

    async def hold(self, body):
        await done(self.shared(body))

    def contender(self, client):
        return Lock(client, f"once/{self.name}")


KINDS = (Lock, DropInLock, Permit, ReadLock, WriteLock, Leader, QueueItem, Party, Once)


class Row(NamedTuple):
    kind: type[Thing]
    is_async: bool

    def __str__(self):
        return f"{self.kind.__name__}-{'asyncio' if self.is_async else 'threads'}"

    @property
    def can_pause(self):
        """Whether its holder can be a generator. A plain function under `once` cannot."""
        return self.is_async or self.kind is not Once

    def make(self, client, way, **options):
        thing = self.kind(client, f"{way}-{self}", is_async=self.is_async, **options)
        thing.supply()
        return thing


ROWS = tuple(Row(kind, is_async) for is_async in (False, True) for kind in KINDS)


async def done(result):
    """Await the result of a call, if it is awaitable."""
    return await result if inspect.isawaitable(result) else result


def finish(coroutine):
    """Run a coroutine that waits for no loop, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("it waits for a loop")


def run(thing, coroutine, loop):
    """Run a coroutine in a new task of the loop or, for threads, on this thread."""
    return loop.run_until_complete(coroutine) if thing.is_async else finish(coroutine)


def on_a_thread(function):
    """Call a function on a new thread, and return its result."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function).result()


@types.coroutine
def pause():
    """Suspend like the `yield` of a generator inside its `with`."""
    yield _PAUSE


@types.coroutine
def _step(coroutine):
    with suppress(StopIteration):
        while (awaited := coroutine.send(None)) is not _PAUSE:
            yield awaited


async def step(coroutine):
    """Run a coroutine up to its pause() or its end, as next() runs a generator."""
    await _step(coroutine)


class Tokens(list):
    """The token of each caller that has held one resource."""

    async def note(self, held):
        self.append(held.token())

    async def note_and_pause(self, held):
        await self.note(held)
        await pause()
