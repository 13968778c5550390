"""The threads on which a worker's blocking calls run."""

import queue
import threading
from collections.abc import Callable
from contextvars import copy_context
from functools import partial

from redpaxos.consumers.calls import Call
from redpaxos.support.threads import start_thread


class Pool:
    """Grows on demand to `size` threads, plus one for each abandoned call that still runs. Any thread may use it.

    Its threads are daemons, so an abandoned call does not keep a program running. Each has a copy of the context in
    which the pool was created.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._context = copy_context()
        self._work: queue.SimpleQueue[tuple[Call, Callable[[Call], None]] | None] = queue.SimpleQueue()
        self._unfinished: list[Call] = []
        self._count = 0
        self._is_closed = False
        self._lock = threading.Lock()  # For the three fields above.

    def submit(self, call: Call, make: Callable[[Call], None]) -> None:
        """Have a thread run `make(call)`, which must end the call, unless the call is withdrawn or the pool closed."""
        with self._lock:
            if self._is_closed:
                return
            if len(self._unfinished) >= self._count:
                self._unfinished = [each for each in self._unfinished if not (each.has_ended or each.is_withdrawn)]
            if needs_thread := len(self._unfinished) >= self._count:
                self._count += 1
            self._unfinished.append(call)
        if needs_thread:
            start_thread("redpaxos-handler", partial(self._context.copy().run, self._serve))
        self._work.put((call, make))

    def close(self) -> None:
        """End each thread once it is idle."""
        with self._lock:
            self._is_closed = True
        for _ in range(self._count):
            self._work.put(None)

    def _serve(self) -> None:
        thread_id = threading.get_ident()
        for call, make in iter(self._work.get, None):
            if call.begin():
                call.thread_id = thread_id
                make(call)
            if call.is_abandoned and self._retire():
                return

    def _retire(self) -> bool:
        """Remove this thread from the pool if it is surplus, because it may hold a connection to a database."""
        with self._lock:
            abandoned_count = sum(each.is_abandoned and not each.has_ended for each in self._unfinished)
            if is_surplus := self._count > self._size + abandoned_count:
                self._count -= 1
            return is_surplus
