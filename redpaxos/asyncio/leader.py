"""Leader election for asyncio: one of many processes runs a coroutine, and another takes over if it fails.

This wraps the synchronous leader, whose campaign runs in a greenlet (bridge.py).
"""

import asyncio
import reprlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from weakref import ref

from msgspec import Struct

from redpaxos import locks
from redpaxos.asyncio.bridge import (
    AsyncIteration,
    AsyncMethod,
    AsyncWrapper,
    run_in_greenlet,
    wait_despite_cancellation,
)
from redpaxos.asyncio.lock import Event
from redpaxos.errors import RejectedError
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks.callers import Block, aenter_held, ends_block
from redpaxos.rpc.futures import Reply, wait_for


class Term(Struct, frozen=True):
    """One period of leadership, as in `redpaxos.locks.Term`. When `stop` is set, the work's task is cancelled.

    The work therefore need not check `stop`::

        async def index(term):
            while True:
                await cluster.kv.txn([term.guard], [Put("indexed", b"all")])
                await asyncio.sleep(5)
    """

    token: int
    guard: Condition
    stop: Event


class Leader(AsyncWrapper[locks.Leader]):
    """A campaign for leadership in a task, which `client.lead` starts. It behaves like `redpaxos.locks.Leader`.

    Stop it when done, or use it in an `async with`::

        async with cluster.lead("indexer", index):
            await serve()
    """

    wait = AsyncMethod(locks.Leader.wait)
    stop = AsyncMethod(locks.Leader.stop)
    observe = AsyncIteration(locks.Leader.observe)

    def __init__(
        self, store: KeyValueStore, name: str, work: Callable[[Term], Awaitable[object]], holder: str = ""
    ) -> None:
        if not callable(work):
            raise RejectedError(f"work must be a coroutine function that takes a term, found {reprlib.repr(work)}")
        self._loop = asyncio.get_running_loop()
        self._work = work
        # The work of each term runs in a copy of this context, and so sees the caller's context variables.
        self._context = copy_context()
        super().__init__(locks.Leader(store, name, self._run_work, holder))
        self._abandon = partial(self._wrapped.stop, timeout=0)  # Called if entering the `async with` fails.
        try:
            campaign = self._loop.create_task(self._run(), name=f"redpaxos-lead-{name}")
            # A task that is cancelled before its first step runs no line of _run().
            campaign.add_done_callback(lambda _: self._wrapped._end())  # noqa: SLF001 - the leader that this wraps.
            # Only the loop references the task, so once the loop is closed, the task is collected and withdraws.
            self._campaign = ref(campaign)
        except BaseException:
            self._abandon()  # The caller will have no object on which to call stop().
            raise

    @property
    def name(self) -> str:
        """Return the name of the election."""
        return self._wrapped.name

    @property
    def is_leading(self) -> bool:
        """Return whether the work is running in this process and has not been asked to stop."""
        return self._wrapped.is_leading

    __aenter__ = aenter_held

    @ends_block
    async def __aexit__(
        self, kind: type[BaseException] | None = None, *error: object, block: Block | None = None
    ) -> None:
        if kind is GeneratorExit:  # A coroutine that is closed cannot wait.
            self._wrapped.stop(timeout=0)
            return
        try:
            await self.stop()
        except asyncio.CancelledError:
            # The code after the `with` may close resources that the work needs, so allow the usual grace period.
            grace_seconds = self._wrapped._grace_seconds  # noqa: SLF001 - the leader that this wraps.
            await wait_despite_cancellation(partial(self._wrapped.stop, grace_seconds))
            self._cancel_campaign()
            raise
        self._cancel_campaign()

    def _cancel_campaign(self) -> None:
        """Cancel the campaign's task. The task resigns only after the work has finished."""
        # If the cluster is unreachable, the task is still waiting for a response, and must not outlive the `with`.
        campaign = self._campaign()
        if campaign is not None:
            campaign.cancel()

    async def _run(self) -> None:
        """Run the campaign of the wrapped leader in a greenlet, until the campaign is stopped."""
        try:
            await run_in_greenlet(self._wrapped.run)
        finally:
            # If another thread finalizes this task, the greenlet cannot finish, so end the campaign here too.
            self._wrapped._end()  # noqa: SLF001 - the leader that this wraps.

    async def _await_work(self, term: locks.Term) -> None:
        """Await the user's work for one term. Exceptions such as SystemExit are converted to ordinary failures."""
        # An eager task starts on the campaign's greenlet, which would confuse libraries that use their own greenlets.
        await asyncio.sleep(0)
        try:
            await self._work(Term(term.token, term.guard, Event(term.stop)))
        except Exception, asyncio.CancelledError, KeyboardInterrupt, GeneratorExit:  # These keep their meaning.
            raise
        except BaseException as error:  # It would end the campaign, and SystemExit the event loop too.
            raise RuntimeError(f"the work function raised {error!r}") from error

    def _run_work(self, term: locks.Term) -> None:
        """Run the work in a task, and wait in the campaign's greenlet until the task has ended.

        The task is cancelled when the term's `stop` is set. If the work raises an exception, this method re-raises it.
        """

        def cancel() -> None:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(cancel_once)

        def cancel_once() -> None:
            # Two threads may set `stop` concurrently, and a second cancellation would interrupt the work's cleanup.
            if cancelled.finish():  # Only the first call returns True.
                task.cancel()

        cancelled: Reply[None] = Reply()
        ended: Reply[None] = Reply()
        task = self._loop.create_task(self._await_work(term), context=self._context.copy())
        task.add_done_callback(lambda _: ended.finish())
        term.stop.future.wakers[cancel] = None  # Whichever thread sets `stop` calls the keys of this dict.
        if term.stop.is_set():
            term.stop.set()  # The event was set before cancel() was registered. Setting it again calls cancel().
        try:
            # In a greenlet, wait_for() lets the event loop run, and raises the cancellation of the campaign's task.
            wait_for(ended)
        except asyncio.CancelledError:
            # The campaign is cancelled. It must not resign while the work runs.
            self._wrapped.stop(timeout=0)  # Sets the term's `stop`, which cancels the work.
            while not task.done():
                with suppress(asyncio.CancelledError):
                    wait_for(ended)
            raise
        if not task.cancelled():
            task.result()  # Raises what the work has raised.
        elif not term.stop.is_set():
            raise RuntimeError(
                "the work was cancelled while this process was still the leader: it may have awaited a cancelled task"
            )
