"""Take the place of redis-py's `lock.local`, which has one token for all callers of an object: give each caller its own acquisition.

A caller is a flow of control (locks/callers.py), and a task that it starts works for it. redis-py also lets one caller acquire, and a
stranger go on with the same object. The stranger gets the latest acquisition, unless it may be working for an earlier one.
"""

import asyncio
import threading
from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

from redpaxos.locks.callers import current_flows
from redpaxos.redis.acquisition import Acquisition, to_bytes


class Local:
    """The acquisitions of one lock object. It keeps the last one of each caller, for as long as that caller exists."""

    def __init__(self) -> None:
        self._last: WeakKeyDictionary[object, Acquisition] = WeakKeyDictionary()
        self._latest: Acquisition | None = None
        self._overtaken: Acquisition | None = None  # The one before the latest, if another caller has made it.

    @property
    def token(self) -> Any:
        """The token of the caller's acquisition, or None. Set it to go on with a lock that was acquired elsewhere."""
        found = self.own() or self.to_act_on()
        return found.token if found is not None and found.is_open else None

    @token.setter
    def token(self, token: Any) -> None:
        if token is None:
            if (found := self.own() or self.to_act_on()) is not None:
                found.forget()
        else:
            # Under the task or thread, since a finalizer may do this, where no flow can begin.
            self._last[_runner()] = self._latest = self.with_token(token)

    def add(self, acquisition: Acquisition) -> None:
        """Note how the caller's attempt has ended. A failed one does not replace what the caller holds."""
        flow = current_flows()[0]
        former = self._last.pop(_runner(), None) if acquisition.is_open else self._last.get(_runner())
        former = former or self._last.get(flow)
        if acquisition.is_open:
            self._overtaken = None if self._latest is former else self._latest
            self._last[flow] = self._latest = acquisition
        elif former is None or not former.is_open:
            self._last[flow] = acquisition

    def own(self) -> Acquisition | None:
        """Return the last acquisition of the caller or of the one that started it, even if it is over."""
        return next(
            (found for key in (_runner(), *current_flows()) if (found := self._last.get(key)) is not None), None
        )

    def to_read(self) -> Acquisition | None:
        """Return the acquisition whose fencing token the caller may read. A stranger gets none while several are open."""
        return self.own() or (None if self._rivals() else self._latest)

    def to_act_on(self) -> Acquisition | None:
        """Return the open acquisition that the caller may extend or release."""
        own, latest = self.own(), self._latest
        if own is not None and own.is_open:
            return own
        if latest is None or not latest.is_open:
            return None
        if own is not None:
            # A caller that has failed or lost against the latest is not asked to release it, and a `with` releases its own.
            return latest if own.forgotten_at < latest.began_at and not latest.is_in_block else None
        rivals = self._rivals()
        return None if rivals and any(each.is_in_block for each in (latest, *rivals)) else latest

    def with_token(self, token: Any) -> Acquisition:
        """Return the acquisition that has this token, which another object or process may have made."""
        known = (each for each in (self.own(), self._latest) if each is not None and each.is_open)
        return next((each for each in known if to_bytes(each.token) == to_bytes(token)), None) or Acquisition(token)

    def _rivals(self) -> list[Acquisition]:
        """Return the acquisitions before the latest that their callers have not released."""
        # The references are copied at once, because other threads acquire meanwhile.
        known = [self._last.get(key) for reference in self._last.keyrefs() if (key := reference()) is not None]
        return [
            each for each in (self._overtaken, *known) if each is not None and each is not self._latest and each.is_open
        ]


class ThreadLocal(Local, threading.local):
    """The same for `thread_local=True`: each thread has acquisitions of its own."""


def _runner() -> object:
    with suppress(RuntimeError):  # This thread has no event loop.
        if (task := asyncio.current_task()) is not None:
            return task
    return threading.current_thread()
