"""Run a store's slow work on a background thread.

A ThreadPoolExecutor rejects work once the main thread has exited, but a node embedded in an application must keep
running until the process exits.
"""

import queue
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from redpaxos.support.threads import make_thread

_Call = tuple[Future[Any], Callable[..., Any], tuple[Any, ...]]
"""The future of a call, its function and its arguments."""


class Worker:
    """One thread that calls functions in order."""

    def __init__(self, name: str) -> None:
        self._queue: queue.SimpleQueue[_Call | None] = queue.SimpleQueue()  # None stops the thread.
        self._thread = make_thread(name, self._run)

    def submit[T](self, work: Callable[..., T], *arguments: Any) -> Future[T]:
        """Queue a call and return its future. The first call starts the thread."""
        done = Future[T]()
        try:
            if self._thread.ident is None:
                self._thread.start()
        except RuntimeError:  # Python cannot start threads at exit, when a node saves its last snapshot.
            # Without the thread, the caller does the work itself.
            _call(done, work, arguments)
        else:
            self._queue.put((done, work, arguments))
        return done

    def shutdown(self) -> None:
        """Wait until all calls are done, and stop the thread; idempotent."""
        if self._thread.is_alive():
            self._queue.put(None)
            self._thread.join()

    def _run(self) -> None:
        for done, work, arguments in iter(self._queue.get, None):
            _call(done, work, arguments)
            del arguments  # They can be megabytes in size.


def _call[T](done: Future[T], work: Callable[..., T], arguments: tuple[Any, ...]) -> None:
    try:
        done.set_result(work(*arguments))
    except BaseException as error:
        # Pass on every exception. Otherwise the caller would wait forever for the future.
        done.set_exception(error)
