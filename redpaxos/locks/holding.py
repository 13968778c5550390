"""Notice that a lock is lost, before the cluster gives it to another caller.

The cluster ends a session no earlier than its `ttl` after it has last heard of it, and the session knows that time from its own answers.
So the holder needs only its clock: it gives the lock up when two thirds of the `ttl` have passed, and has a third left to stop its work.

A holding is watched only once a caller asks about its loss. One thread watches all holdings of a session, and ends when there are none.
"""

import logging
import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import InvalidStateError
from contextlib import suppress
from contextvars import Context
from functools import partial
from weakref import WeakKeyDictionary

from redpaxos.errors import RedpaxosError
from redpaxos.kv import KeyValueStore
from redpaxos.rpc.futures import FOREVER_SECONDS, InterruptibleFuture, result_of
from redpaxos.rpc.session import Session

SURE_PART = 2 / 3
"""A lock counts as lost when the cluster has confirmed nothing for this part of its ttl."""
_TICK_PART, _TICK_SECONDS = 1 / 30, 0.5
"""The watcher reads the clock after this part of the ttl, or these seconds if they are less."""
_READ_TICK_COUNT = 10
"""After this many ticks it reads the claims, since an operator may have removed one."""

log = logging.getLogger("redpaxos.locks")


class Event:
    """An event that is set once, with the methods of `threading.Event` that a waiting caller needs.

    >>> with cluster.lock("report") as lock:
    ...     lock.lost.wait(0.01)
    False
    """

    def __init__(self) -> None:
        self.future: InterruptibleFuture[None] = InterruptibleFuture()  # Done when the event is set.

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return self.future.done()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the event is set, but at most `timeout` seconds, and return whether it is set."""
        if not self.is_set():
            with suppress(TimeoutError):
                result_of(self.future, None if timeout is None else max(0.0, min(timeout, FOREVER_SECONDS)))
        return self.is_set()

    def set(self) -> bool:
        """Set the event. Returns False if it was set before."""
        with suppress(InvalidStateError):
            self.future.set_result(None)
            return True
        return False

    def __bool__(self) -> bool:
        return self.is_set()


class Holding(Event):
    """One time of holding a lock, as the event of its loss. It may be made before the lock is acquired."""

    def __init__(self, store: KeyValueStore) -> None:
        super().__init__()
        self.store = store
        self.key = ""  # Of the claim; empty until the lock is acquired.
        self.token = 0  # 0 before the lock is acquired, and after it is released.
        self.session_number = 0
        self.owner: Hashable = None  # The thread or task that has acquired it.
        self.scope: object = None  # Of the lock.
        self._releasers: list[Hashable] = []  # The other callers that have offered to release it; the first one does.
        # For each acquire() that was not released yet, what to call at the loss. Only a reentrant lock has several.
        self.callbacks: list[Callable[[], object] | None] = []
        self.is_wanted = False  # Whether a caller has asked about the loss.
        self._watcher: _Watcher | None = None

    def is_set(self) -> bool:
        """Return whether the lock is lost. This reads the clock itself, so it is right at once after the process was paused."""
        session = self.store.session
        if self.token and time.monotonic() >= session.heard_at(self.session_number) + SURE_PART * session.ttl:
            self.set()
        return super().is_set()

    def set(self) -> bool:
        """Note that the lock is lost, and start the callbacks. They may block, so each has a thread."""
        callbacks = list(self.callbacks)
        if not super().set():
            return False
        for callback in filter(None, callbacks):
            try:
                start_thread("redpaxos-lost", partial(_call, callback))
            except RuntimeError:  # No thread can be started: the interpreter ends, or there are too many.
                _call(callback)
        return True

    def take_over(self, caller: Hashable) -> bool:
        """Return whether this caller, which is not the owner, is the first to ask, and so may release the lock."""
        self._releasers.append(caller)
        return self._releasers[0] == caller

    def watch(self) -> None:
        """From now on, or from when the lock is acquired, set the event even if no caller looks at it."""
        self.is_wanted = True
        if self.token and self._watcher is None:
            session = self.store.session
            self._watcher = _watchers.get(session) or _watchers.setdefault(session, _Watcher())
            self._watcher.add(self)

    def unwatch(self) -> None:
        """Stop watching. The holder calls this before it removes its claim, which would look like a loss."""
        if self._watcher is not None:
            self._watcher.holdings.pop(self, None)


class _Watcher:
    """Watches the holdings of one session. Its thread never waits for the network, so it is on time even if a socket is full."""

    def __init__(self) -> None:
        self.holdings: dict[Holding, None] = {}
        self._lock = threading.Lock()
        self._is_running = False
        self._is_reading = False

    def add(self, holding: Holding) -> None:
        session = holding.store.session
        session.before_close[self._lose_all] = None
        with self._lock:
            self.holdings[holding] = None
            if not self._is_running:
                start_thread("redpaxos-watcher", partial(self._run, min(_TICK_PART * session.ttl, _TICK_SECONDS)))
                self._is_running = True

    def _run(self, tick_seconds: float) -> None:
        tick_count = 0
        while self._check_clock():
            time.sleep(tick_seconds)
            tick_count += 1
            if tick_count % _READ_TICK_COUNT == 0 and not self._is_reading:
                self._is_reading = True
                try:
                    start_thread("redpaxos-watcher", self._read_claims)
                except RuntimeError:
                    self._is_reading = False

    def _check_clock(self) -> bool:
        """Drop the holdings that are lost, and return whether any are left."""
        for holding in list(self.holdings):
            if not holding.token or holding.is_set():
                self.holdings.pop(holding, None)
        with self._lock:
            self._is_running = bool(self.holdings)
            return self._is_running

    def _read_claims(self) -> None:
        try:
            # Without an answer the clock decides.
            with suppress(RedpaxosError):
                for holding in list(self.holdings):
                    if holding.store.get(holding.key) is None and holding in self.holdings:
                        holding.set()
        finally:
            self._is_reading = False

    def _lose_all(self) -> None:
        for holding in list(self.holdings):
            holding.set()


_watchers: WeakKeyDictionary[Session, _Watcher] = WeakKeyDictionary()


def start_thread(name: str, run: Callable[[], object]) -> None:
    """Start a daemon thread in a new context. A thread that inherits the context of an asyncio task would wait as the task does."""
    threading.Thread(target=Context().run, args=(run,), name=name, daemon=True).start()


def _call(on_lost: Callable[[], object]) -> None:
    try:
        on_lost()
    except Exception:
        log.exception("on_lost has failed")
