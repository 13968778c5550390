"""Run a worker's tasks for `consumer run --handler`, with what the command promises for every handler."""

import inspect
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from contextvars import Context, copy_context

from redpaxos.cli.actor_process.asyncio_thread import AsyncioThread
from redpaxos.cli.actor_process.handlers import is_async, may_be_async
from redpaxos.consumers import tasks
from redpaxos.consumers.calling import Handler
from redpaxos.consumers.handlers import watching_actor
from redpaxos.consumers.job import current_flask_app
from redpaxos.consumers.tasks import CURRENT_CALL
from redpaxos.consumers.worker import Worker


def drive_tasks(loop: AsyncioThread, function: Callable[..., object], worker: Worker) -> None:
    """Run a worker on this event loop, and wait until it has ended."""
    handler = Handler(worker.dispatcher, function)
    handler.blames_entries = True

    async def run() -> BaseException | None:
        try:
            await tasks.drive_tasks(worker, handler, is_service=True)
        except SystemExit as error:  # A task would pass it to the event loop too.
            return error
        return None

    if isinstance(error := loop.submit(run()).result(), BaseException):
        raise error


def for_event_loop(function: Callable[..., object], thread_count: int) -> Callable[..., object]:
    """Return a function that does the same without blocking the event loop."""
    return function if is_async(function) else _OnThreads(function, thread_count)


class _OnThreads:
    """Calls a plain function on threads, until it returns a coroutine or turns out to need the event loop.

    Only that shows whether a decorator passes a coroutine on, or blocks for it as asyncio.run() does.
    """

    def __init__(self, function: Callable[..., object], thread_count: int) -> None:
        self._function = watching_actor(function)
        self._pool = ThreadPoolExecutor(thread_count, "redpaxos-handler")
        self._is_decorator = may_be_async(function)
        self._returns_coroutines = False

    def __call__(self, *arguments: object) -> object:
        if self._returns_coroutines:
            return self._function(*arguments)
        return self._pool.submit(self._call_with, copy_context(), *arguments)

    def _call_with(self, context: Context, *arguments: object) -> object:
        """Lend the task's context variables to this thread. As on an actor's thread, its own ones outlast the call."""
        tokens = [variable.set(value) for variable, value in context.items()]
        app = current_flask_app()
        try:
            # The task's application context ends at the time limit, and would take this thread's session with it.
            with nullcontext() if app is None else app.app_context():
                return self._call(*arguments)
        finally:
            for token in tokens:
                token.var.reset(token)

    def _call(self, *arguments: object) -> object:
        if (limited := CURRENT_CALL.get()) is not None:
            limited.call.thread_id = threading.get_ident()
        try:
            result = self._function(*arguments)
        except RuntimeError as error:
            lacks_loop = "no running event loop" in str(error) or "no current event loop" in str(error)
            if not (self._is_decorator and lacks_loop):
                raise
            result = self._call_on_loop(*arguments)
        if inspect.iscoroutine(result):
            self._returns_coroutines = True
        return result

    async def _call_on_loop(self, *arguments: object) -> object:
        return self._function(*arguments)
