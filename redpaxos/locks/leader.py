"""Let one of many processes run a function, and another one when that process fails.

The leader is the holder of the lock with the same name. It gives the lock back only when its function has ended, so two of them overlap
only if one does not stop in time after a loss.
"""

import inspect
import os
import reprlib
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Self

from msgspec import Struct

from redpaxos.errors import LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Branch, Condition, Item, KeyValueStore, appended_key
from redpaxos.locks.claims import Claim
from redpaxos.locks.holding import SURE_PART, Event, log, start_thread
from redpaxos.locks.lock import Lock
from redpaxos.locks.removals import remove_claim
from redpaxos.paxos.machines.kv.messages import KeyValueResult
from redpaxos.rpc.futures import CLIENT_TIMEOUT

_PAUSE_SECONDS = 1.0
"""Between two campaigns, so that work which fails at once does not flood the log."""
_WITHDRAW_SECONDS = 2.0
"""How long stop() waits for a candidate to leave the queue. If the cluster is away, it leaves later."""


class Term(Struct, frozen=True):
    """One time of leading, as the work of `client.lead` gets it.

    The work has to return soon after `stop` is set::

        def index(term):
            while not term.stop.wait(5):
                cluster.kv.txn([term.guard], [Put("indexed", b"all")])
    """

    token: int  # The fencing token, which is higher than that of every earlier term.
    guard: Condition  # For `kv.txn()`; true only during this term.
    stop: Event  # Set when leadership is lost, as `lock.lost` is, and when the leader is stopped.


class _Candidate(Lock):
    """A lock whose waiting caller another thread can call back."""

    is_withdrawn = False
    _key = ""

    def withdraw(self) -> None:
        self.is_withdrawn = True
        if self._key:
            remove_claim(self._store, self._key)

    def _obstacle(self, ahead: Iterator[Item]) -> str | None:
        # The whole queue, so that the removal of its own claim wakes the caller too.
        return None if next(ahead, None) is None else self._prefix

    def _queue_up(self, deadline: float, timeout: float, take: Callable[[Item], None]) -> bool | None:
        return False if self.is_withdrawn else super()._queue_up(deadline, timeout, take)

    def _await_turn(self, entered: KeyValueResult, deadline: float, timeout: float) -> Item | bool | None:
        assert isinstance(entered, Branch)
        self._key = appended_key(self._prefix, entered.revision)
        return False if self.is_withdrawn else super()._await_turn(entered, deadline, timeout)


class Leader:
    """A campaign for leadership, which `client.lead` starts. Stop it when done, or use it in a `with`.

    >>> with cluster.lead("indexer", lambda term: print("leading")) as leader:
    ...     leader.wait(60)
    leading
    True

    - If leadership is lost or the work raises, this process campaigns again, behind the other candidates. The error is logged.
    - If the work returns without being told to, the campaign ends, and the next candidate leads.
    """

    def __init__(self, store: KeyValueStore, name: str, work: Callable[[Term], object], holder: str = "") -> None:
        """Prepare the campaign, which start() or run() begins."""
        if not callable(work):
            raise RejectedError(f"work is a function that takes a term, found {reprlib.repr(work)}")
        if inspect.iscoroutinefunction(work):
            raise RejectedError("work is a coroutine function: lead with a client of redpaxos.asyncio")
        self.name = name
        self._candidate = _Candidate(store, name, holder)
        self._session = store.session
        self._work = work
        self._term: Term | None = None  # While the work runs.
        self._stopped, self._ended = Event(), Event()
        self._process = os.getpid()
        self._thread: threading.Thread | None = None
        self._session.before_close[self._stop_in_time] = None

    @property
    def is_leading(self) -> bool:
        """Return whether the work runs in this process, and was not told to stop."""
        return (term := self._term) is not None and not term.stop.is_set()

    def observe(self, *, timeout: float = CLIENT_TIMEOUT) -> Iterator[Claim | None]:
        """Yield who leads, as `client.observe` does."""
        return self._candidate.observe(timeout=timeout)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the campaign has ended, but at most `timeout` seconds, and return whether it has."""
        return self._ended.wait(timeout)

    def stop(self, timeout: float | None = None) -> bool:
        """End the campaign. Tell the work to stop, wait at most `timeout` seconds for it, and return whether it has ended.

        The next candidate leads when the work has ended. In a forked process this does nothing.
        """
        if os.getpid() != self._process:
            return True
        self._stopped.set()
        # The campaign sets `_term` before it looks at `_stopped`. So without a term, no work will start.
        if (term := self._term) is None:
            self._candidate.withdraw()
            self._ended.wait(_WITHDRAW_SECONDS if timeout is None else min(timeout, _WITHDRAW_SECONDS))
            return True
        term.stop.set()
        return threading.current_thread() is not self._thread and self._ended.wait(timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def start(self) -> Self:
        """Campaign on a thread of its own, which does not keep the program from ending."""

        def run() -> None:
            self._thread = threading.current_thread()
            self.run()

        start_thread(f"redpaxos-lead-{self.name}", run)
        return self

    def run(self) -> None:
        """Campaign in the calling thread, until the campaign ends."""
        reported = ""
        try:
            while not (self._stopped.is_set() or self._session.is_closed):
                try:
                    if self._candidate.acquire() and self._lead():
                        return
                    reported = ""
                except NotDoneError as error:
                    if str(error) != reported and not self._stopped.is_set():
                        reported = str(error)
                        log.warning("cannot campaign for %r, and keeps trying: %s", self.name, reported)
                self._stopped.wait(min(_PAUSE_SECONDS, (1 - SURE_PART) * self._session.ttl))
        finally:
            self._candidate.release_nowait()
            self._session.before_close.pop(self._stop_in_time, None)
            self._ended.set()

    def _lead(self) -> bool:
        """Run the work for one term and resign. Return whether the work has returned of its own accord."""
        lock, is_finished = self._candidate, False
        term = self._term = Term(lock.token, lock.guard, lock.lost)
        try:
            if not (self._stopped.is_set() or term.stop.is_set()):
                log.info("leads %r with token %d", self.name, term.token)
                self._work(term)
                is_finished = not term.stop.is_set()
        except Exception:
            log.exception("the work of leader %r has failed", self.name)
        finally:
            if term.stop.is_set() and not self._stopped.is_set():
                log.warning("has lost the leadership of %r, and campaigns again", self.name)
            term.stop.set()  # For threads that the work has left running.
            self._term = None
        with suppress(LockLostError, OutcomeUnknownError):
            lock.release()
        return is_finished

    def _stop_in_time(self) -> None:
        """Give the work as much time as after a loss, before the client closes."""
        self.stop((1 - SURE_PART) * self._session.ttl)
