"""Give each caller of a lock object its own acquisition, in place of redis-py's `lock.local`, which has one token.

An acquisition is *open* until its caller releases the lock. A caller is identified by its *flow*, which represents its
`contextvars` context (locks/callers.py). A task that a caller starts acts on that caller's behalf.

redis-py also lets one caller acquire the lock and a second caller, which never acquired it, continue with the same
object. The second caller gets the latest acquisition, unless that caller might have been handed an earlier acquisition
instead.
"""

import asyncio
import threading
from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary, ref

from redpaxos.locks.callers import current_flows
from redpaxos.redis.acquisition import Acquisition, to_bytes


class Local:
    """The acquisitions of one lock object. Each caller's latest acquisition is kept while that caller exists."""

    def __init__(self) -> None:
        # Keyed by flow, or by task or thread for a token that the program has assigned.
        self._last: WeakKeyDictionary[object, Acquisition] = WeakKeyDictionary()
        # The successful acquisitions that a caller or a `with` still has.
        self._known: WeakKeyDictionary[Acquisition, None] = WeakKeyDictionary()
        self._latest: Acquisition | None = None  # The last successful acquisition of any caller.
        self._overtaken: Acquisition | None = None  # The previous acquisition, if another caller made it.

    @property
    def token(self) -> Any:
        """The token of the caller's acquisition, or None. Set it to take over a lock that was acquired elsewhere."""
        # A caller whose own acquisition is over gets None, and not the token of the next holder.
        found = self.own() or self.to_act_on()
        return found.token if found is not None and found.is_open else None

    @token.setter
    def token(self, token: Any) -> None:
        if token is None:  # This is how redis-py discards a token. The lock stays held in the cluster.
            found = self.own() or self.to_act_on()
            if found is not None:
                found.forget()
            return
        acquisition = self.with_token(token)
        # A finalizer may set the token, and cannot start a flow. So the key is the task or thread.
        self._last[_task_or_thread()] = acquisition
        self._known[acquisition] = None
        self._latest = acquisition

    def add(self, acquisition: Acquisition) -> None:
        """Record the outcome of the caller's attempt. A failed attempt does not replace what the caller holds."""
        flow = current_flows()[0]
        runner = _task_or_thread()
        former = self._last.get(runner) or self._last.get(flow) or self._made_by(runner)
        if acquisition.is_open:
            # A token that this caller has set is dropped, because own() would prefer it to the new acquisition.
            self._last.pop(runner, None)
            if former is not None and not former.is_in_block:
                self._known.pop(former, None)
            # Another caller's acquisition is kept, because it may still be open after that caller's flow has gone.
            self._overtaken = None if self._latest is former else self._latest
            acquisition.runner = ref(runner)
            self._known[acquisition] = None
        elif former is not None and former.is_open:
            return
        self._last[flow] = acquisition
        flow.keep_for(self._last)
        if acquisition.is_open:
            self._latest = acquisition

    @property
    def latest(self) -> Acquisition | None:
        """Return the last successful acquisition of any caller."""
        return self._latest

    def own(self) -> Acquisition | None:
        """Return the last acquisition of the caller, or else of its nearest ancestor, even if it is no longer open."""
        for key in (_task_or_thread(), *current_flows()):
            found = self._last.get(key)
            if found is not None:
                return found
        return None

    def to_read(self) -> Acquisition | None:
        """Return the acquisition whose fencing token the caller may read."""
        own = self.own()
        if own is not None:
            return own
        # If several acquisitions are open, a caller without one may be acting for an earlier one, with a lower token.
        return None if self._earlier_open() else self._latest

    def to_act_on(self) -> Acquisition | None:
        """Return the open acquisition that the caller may extend or release, or None.

        That is the caller's own acquisition. A caller without an open one gets the latest acquisition, provided that
        taking it over cannot release another caller's lock by mistake.
        """
        own = self.own()
        latest = self._latest
        if own is not None and own.is_open:
            return own
        if latest is None or not latest.is_open:
            return None
        if own is not None:
            # The caller may take over the latest acquisition only if its own ended before the latest began. Otherwise
            # it failed or lost to the latest, and must not release the winner's lock.
            was_done_before = own.forgotten_at < latest.began_at
            # An acquisition that a `with` will release is never handed over.
            return latest if was_done_before and not latest.is_in_block else None
        earlier_open = self._earlier_open()
        if not earlier_open:
            return latest
        # Several acquisitions are open, and this caller may be acting for the `with` of any of them.
        return None if any(each.is_in_block for each in (latest, *earlier_open)) else latest

    def with_token(self, token: Any) -> Acquisition:
        """Return the open acquisition that has this token, or a new one for a token that was acquired elsewhere."""
        for known in (self.own(), self._latest):
            if known is None or not known.is_open:
                continue
            if to_bytes(known.token) == to_bytes(token):
                return known
        return Acquisition(token)

    def _made_by(self, runner: object) -> Acquisition | None:
        """Return the caller's own acquisition if the task or thread `runner` made it, and otherwise None.

        Under `sync_to_async`, one thread has a different flow in each call.
        """
        own = self.own()
        is_its_own = own is not None and own.runner == ref(runner)
        return own if is_its_own else None

    def _earlier_open(self) -> list[Acquisition]:
        """Return the acquisitions that are still open, except for the latest one."""
        # Copy the references atomically, because other threads may acquire concurrently.
        known = [reference() for reference in self._known.keyrefs()]
        earlier = [each for each in (self._overtaken, *known) if each is not None and each is not self._latest]
        return [each for each in earlier if each.is_open]


class ThreadLocal(Local, threading.local):
    """The variant for `thread_local=True`, in which each thread has its own acquisitions."""


def _task_or_thread() -> object:
    """Return the running asyncio task, or else the current thread."""
    with suppress(RuntimeError):  # This thread has no event loop.
        if (task := asyncio.current_task()) is not None:
            return task
    return threading.current_thread()
