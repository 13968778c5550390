"""Do a store's slow work on a thread of its own.

A ThreadPoolExecutor refuses work once the main thread has ended, but a node inside an application has to go on until
the process ends.
"""

import queue
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

from redpaxos.support.threads import make_thread

T = TypeVar("T")

_Call = tuple[Future[Any], Callable[..., Any], tuple[Any, ...]]
"""The future of a call, its function and its arguments."""


class Worker:
    """One thread that calls functions in order."""

    def __init__(self, name: str) -> None:
        self._queue: queue.SimpleQueue[_Call | None] = queue.SimpleQueue()  # None ends the thread.
        self._thread = make_thread(name, self._run)

    def submit(self, work: Callable[..., T], *arguments: Any) -> Future[T]:
        """Return the future of a call. The first call starts the thread."""
        done = Future[T]()
        try:
            if self._thread.ident is None:
                self._thread.start()
        except RuntimeError:  # Python 3.12 starts no thread at exit, when a node saves its last snapshot.
            # Without the thread, the caller does the work itself.
            _call(done, work, arguments)
        else:
            self._queue.put((done, work, arguments))
        return done

    def shutdown(self) -> None:
        """Wait until all calls are done, and end the thread; idempotent."""
        if self._thread.is_alive():
            self._queue.put(None)
            self._thread.join()

    def _run(self) -> None:
        for done, work, arguments in iter(self._queue.get, None):
            _call(done, work, arguments)
            del arguments  # They may be megabytes.


def _call(done: Future[T], work: Callable[..., T], arguments: tuple[Any, ...]) -> None:
    try:
        done.set_result(work(*arguments))
    except BaseException as error:
        # The caller gets every exception, because it would wait for ever for a future without an outcome.
        done.set_exception(error)
