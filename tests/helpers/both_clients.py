"""Run the same test with the sync client, and with the asyncio client behind a thin blocking wrapper."""

import asyncio
import inspect
import threading
from concurrent.futures import Future
from functools import partial
from itertools import count

from redpaxos.asyncio.bridge import AsyncWrapper


class Loop:
    """An event loop on its own thread, with one task for each calling thread."""

    def __init__(self):
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._calls = {}

    def call(self, function, *args, **kwargs):
        """Call a function in this thread's task, await its result if necessary, and wrap it."""
        result = Future()
        self._loop.call_soon_threadsafe(self._add, threading.current_thread(), (result, function, args, kwargs))
        found = result.result()
        if inspect.isasyncgen(found):
            return (self.call(anext, found) for _ in count())
        return Covered(self, found) if isinstance(found, AsyncWrapper) or hasattr(found, "__aenter__") else found

    def _add(self, thread, call):
        if thread not in self._calls:
            calls = asyncio.Queue()
            self._calls[thread] = calls, self._loop.create_task(self._serve(calls))
        self._calls[thread][0].put_nowait(call)

    async def _serve(self, calls):
        while True:
            result, function, args, kwargs = await calls.get()
            try:
                found = function(*args, **kwargs)
                result.set_result(await found if inspect.isawaitable(found) else found)
            except Exception as error:
                result.set_exception(error)

    async def _end_tasks(self):
        tasks = [task for _, task in self._calls.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._loop.shutdown_asyncgens()
        await self._loop.shutdown_default_executor()

    def close(self):
        asyncio.run_coroutine_threadsafe(self._end_tasks(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class Covered:
    """Wraps a redpaxos.asyncio object so that it looks like its sync counterpart."""

    def __init__(self, loop, covered):
        vars(self).update(_loop=loop, _covered=covered)

    def __getattr__(self, name):
        found = self._loop.call(getattr, self._covered, name)
        return partial(self._loop.call, found) if callable(found) else found

    def __setattr__(self, name, value):
        setattr(self._covered, name, value)

    def __enter__(self):
        return self._loop.call(self._covered.__aenter__)

    def __exit__(self, *error):
        return self._loop.call(self._covered.__aexit__, *error)
