"""Apply a time limit to a coroutine, and to the work that it has passed to executors and subprocesses.

A cancellation leaves such work running, so it could overtake the later entries of its stream. asyncio has no hook that
reports it. So this module wraps the one method through which asyncio awaits any executor, and the constructor of its
subprocesses. The wrappers only take notes, and only within a call that has a time limit.
"""

import asyncio
from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextvars import ContextVar
from functools import cache
from typing import Any

from msgspec import Struct

POLL_SECONDS = 0.05


class Work(Struct):
    """What a call has running that a cancellation does not end."""

    futures: set[Future[Any]] = set()
    children: list[Process] = []
    is_overdue: bool = False  # Whether the time limit has cancelled the call.

    @property
    def is_running(self) -> bool:
        """Whether anything is left. Process.wait() would also wait for pipes that nobody reads any more."""
        return bool(self.futures) or any(each.returncode is None for each in self.children)


_current: ContextVar[Work | None] = ContextVar("redpaxos.work", default=None)


def begin_work() -> Work:
    """Return the record of what the current task, and the tasks that it creates, will start."""
    _install_wrappers()
    work = Work()
    _current.set(work)
    return work


async def within_limit(awaitable: Awaitable[object], work: Work, seconds: float, lead_seconds: float = 0.0) -> object:
    """Cancel an awaitable `lead_seconds` before its time limit, and then wait until its work has ended."""
    limit = asyncio.timeout(seconds - lead_seconds)
    try:
        async with limit:
            return await awaitable
    except TimeoutError as error:
        if not limit.expired():
            raise
        # The traceback of the cancellation shows where the handler was waiting.
        raise TimeoutError(f"the call exceeded its time limit of {seconds:g} s") from error.__context__
    finally:
        work.is_overdue = limit.expired()
        while work.is_overdue and work.is_running:
            await asyncio.sleep(POLL_SECONDS)


@cache
def _install_wrappers() -> None:
    add_done_callback = Future.add_done_callback
    construct = Process.__init__

    def note_future(future: Future[Any], fn: Callable[[Future[Any]], object]) -> None:
        if (work := _current.get()) is not None:
            work.futures.add(future)
            add_done_callback(future, work.futures.discard)
        add_done_callback(future, fn)

    def note_child(child: Process, *arguments: Any, **keywords: Any) -> None:
        construct(child, *arguments, **keywords)
        if (work := _current.get()) is not None:
            work.children = [child, *(each for each in work.children if each.returncode is None)]

    Future.add_done_callback = note_future  # type: ignore[method-assign, assignment]
    Process.__init__ = note_child  # type: ignore[method-assign, assignment]
