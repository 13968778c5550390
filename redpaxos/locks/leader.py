"""Leader election: one of many processes runs a function, and another takes over if it fails.

The leader is the holder of the lock with the same name, and a candidate *campaigns* by waiting for that lock. The
leader releases the lock only after its function has returned, so two processes can run the function concurrently only
if the old leader does not stop in time after losing the lock.

The lock's Holding (holding.py) is an event that is set when the lock is lost. It serves as the `stop` event of a Term.
"""

import inspect
import reprlib
import threading
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Self

from msgspec import Struct

from redpaxos.errors import LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.iteration import Iteration
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks.callers import Block, ends_block, enter_held
from redpaxos.locks.claims import Claim, ClaimQueue, guard_for
from redpaxos.locks.event import Event
from redpaxos.locks.holding import Holding, log
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, Reply
from redpaxos.rpc.reprs import Described
from redpaxos.rpc.sessions import SURE_PART
from redpaxos.support.durations import to_seconds
from redpaxos.support.threads import start_thread

_PAUSE_SECONDS = 1.0
"""The pause between two campaigns, so that work that fails immediately does not flood the log."""
_WITHDRAW_SECONDS = 2.0
"""How long stop() waits for a candidate to leave the queue. If the cluster is unreachable, it leaves later."""


class Term(Struct, frozen=True):
    """One period of leadership, which `client.lead` passes to the work.

    The work must return soon after `stop` is set::

        def index(term):
            while not term.stop.wait(5):
                cluster.kv.txn([term.guard], [Put("indexed", b"all")])
    """

    token: int  # The fencing token, which is higher than that of every earlier term.
    guard: Condition  # For `kv.txn()`; true only during this term.
    stop: Event  # Set when leadership is lost, as `lock.lost` is, and when the leader is stopped.


class Leader(Described):
    """A campaign for leadership, which `client.lead` starts. Stop it when done, or use it in a `with`.

    >>> with cluster.lead("indexer", lambda term: print("leading")) as leader:
    ...     leader.wait(60)
    leading
    True

    - If leadership is lost or the work raises, this process campaigns again, behind the other candidates. The error is
      logged. That applies to SystemExit too, which cannot exit the program from another thread.
    - If the work returns before `stop` is set, the campaign ends, and the next candidate leads.
    - The next candidate leads only after the work has ended, except that closing the client waits for at most a third
      of the TTL.
    """

    def __init__(self, store: KeyValueStore, name: str, work: Callable[[Term], object], holder: str = "") -> None:
        """Prepare the campaign, which start() or run() begins."""
        if not callable(work):
            raise RejectedError(f"work must be a function that takes a term, found {reprlib.repr(work)}")
        if inspect.iscoroutinefunction(work):
            raise RejectedError("work is a coroutine function: use a redpaxos.asyncio client")
        self.name = name
        self._queue = ClaimQueue(store, name, holder)
        self._session = store.session
        self._client = store.session.thread
        self._work = work
        # A placeholder until the first campaign, so that stop() always has an acquisition to release.
        self._holding = self._new_holding()
        self._term: Term | None = None  # While the work runs.
        self._stopped = Event()  # Set by stop().
        self._ended = Event()  # Set when the campaign has ended.
        self._thread: threading.Thread | None = None  # The campaign's own thread, if start() has made one.
        # A holder counts its lock as lost after SURE_PART of the `ttl`, and has the rest to stop.
        self._grace_seconds = (1 - SURE_PART) * self._session.ttl
        self._client.locks.campaigns[self._stop_in_time] = None  # The client calls the keys of this dict on close.

    def _describe(self) -> str:
        if self._ended.is_set() or self._client.is_forked:
            state = "ended"
        elif self._stopped.is_set():
            state = "stopping"
        elif self._term is None:
            state = "campaigning"
        else:
            state = f"leadership {self._holding.state}"
        return f"{self.name!r}, {state}, {self._client.where}"

    @property
    def is_leading(self) -> bool:
        """Return whether the work is running in this process and has not been asked to stop."""
        term = self._term  # Read once, because the campaign's thread may clear it.
        return term is not None and not term.stop.is_set()

    def observe(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> Iteration[Claim | None]:
        """Yield the current leader and each change, as `client.observe` does."""
        return self._queue.observe(timeout=timeout)

    def wait(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until the campaign has ended, but at most `timeout` seconds, and return whether it has."""
        return self._client.is_forked or self._ended.wait(timeout)  # A forked process has no campaign.

    def stop(self, timeout: float | timedelta | None = None) -> bool:
        """End the campaign.

        Tell the work to stop, wait at most `timeout` seconds for it, and return whether it has ended.

        The next candidate leads when the work has ended. In a forked process this does nothing.
        """
        timeout = to_seconds(timeout)
        if self._client.is_forked:
            return True
        if not self._request_stop():
            seconds = self._withdraw_seconds()
            self._ended.wait(seconds if timeout is None else min(timeout, seconds))
            return True
        if threading.current_thread() is self._thread:
            return False  # The work itself called stop(), and cannot wait for itself to finish.
        return self._ended.wait(timeout)

    __enter__ = enter_held

    @ends_block
    def __exit__(self, kind: type[BaseException] | None = None, *error: object, block: Block | None = None) -> None:
        # The garbage collector must not wait for the work, which may need a lock that the interrupted code holds.
        self.stop(timeout=0 if kind is GeneratorExit else None)

    def start(self) -> Self:
        """Run the campaign on a daemon thread."""

        def run() -> None:
            self._thread = threading.current_thread()
            self.run()

        try:
            start_thread(f"redpaxos-lead-{self.name}", run)
            return self
        except BaseException:
            self._abandon()  # The caller will have no object on which to call stop().
            raise

    def run(self) -> None:
        """Campaign in the calling thread, until the campaign ends."""
        reported = ""  # The last error that was logged, so that a cluster that is down does not flood the log.
        try:
            while not (self._stopped.is_set() or self._client.is_closing):
                try:
                    if self._campaign() and self._lead():  # The work has finished, which ends the campaign.
                        return
                    reported = ""
                except NotDoneError as error:
                    if str(error) != reported and not self._stopped.is_set():
                        reported = str(error)
                        log.warning("cannot campaign for %r, retrying: %s", self.name, reported)
                self._stopped.wait(min(_PAUSE_SECONDS, self._grace_seconds))
        finally:
            self._end()

    def _request_stop(self) -> bool:
        """Signal the work to stop, or leave the queue, without waiting. Return whether work may still be running."""
        self._stopped.set()
        # The campaign sets `_term` before it looks at `_stopped`. So without a term, no work will start.
        if (term := self._term) is None:
            self._holding.give_up()
            return False
        term.stop.set()
        return True

    def _withdraw_seconds(self) -> float:
        """Return how long to wait for a stopped campaign to end, if its work is not running."""
        has_begun = self._holding.acquired_on is not None  # If acquire() has begun, a campaign runs and will end.
        return _WITHDRAW_SECONDS if has_begun else 0.0

    def _abandon(self) -> None:
        """Stop without waiting. enter_held() calls this if an exception interrupts entry into a `with`."""
        self.stop(timeout=0)

    def _end(self) -> None:
        """Mark the campaign as ended; idempotent."""
        if (term := self._term) is not None:
            term.stop.set()
        self._holding.give_up()
        self._client.locks.campaigns.pop(self._stop_in_time, None)
        self._ended.set()

    def _new_holding(self) -> Holding:
        return Holding(self._session, self._queue.line, f"lock {self.name!r}")

    def _campaign(self) -> bool:
        """Wait for the lock, and return whether this process has it. Returns False if the campaign is stopped."""
        holding = self._new_holding()
        self._holding = holding
        # stop() sets `_stopped` before it releases `_holding`, so it is either seen here or ends this acquisition.
        if self._stopped.is_set():
            return False
        return holding.acquire(FOREVER_SECONDS, self._client.seconds(CLIENT_TIMEOUT))

    def _lead(self) -> bool:
        """Run the work for one term and resign. Return whether the work returned without being asked to stop."""
        holding = self._holding
        is_finished = False
        assert holding.claim is not None
        lost = holding.watch()  # From now on the client's thread watches for a loss.
        term = Term(holding.claim.created, guard_for(holding.claim), stop=lost)
        self._term = term
        try:
            if not (self._stopped.is_set() or term.stop.is_set()):
                log.info("became leader of %r with token %d", self.name, term.token)
                result = self._work(term)
                if inspect.iscoroutine(result):
                    result.close()
                    raise RejectedError("work returned a coroutine: use a redpaxos.asyncio client")
                is_finished = not term.stop.is_set()
        except BaseException as error:
            # On a program's thread, KeyboardInterrupt and SystemExit are meant for the program. On the campaign's own
            # thread only the work runs, so every exception there is a failure of the work.
            is_own_thread = threading.current_thread() is self._thread
            if not isinstance(error, Exception) and not is_own_thread:
                raise
            log.exception("the work function of leader %r failed", self.name)
        finally:
            if term.stop.is_set() and not self._stopped.is_set():
                log.warning("lost leadership of %r, campaigning again", self.name)
            term.stop.set()  # For threads that the work has left running.
            self._term = None
        with suppress(LockLostError, OutcomeUnknownError):  # The term is over in either case.
            holding.release(self._client.seconds(CLIENT_TIMEOUT))
        return is_finished

    async def _stop_in_time(self, closer: threading.Thread) -> None:
        """Stop the campaign, and give the work the same grace period as after a lost lock.

        Runs on the client's thread.
        """
        is_working = self._request_stop()
        if closer is self._thread:
            return  # The work itself is closing the client, and cannot finish until that is done.
        seconds = self._grace_seconds if is_working else min(self._grace_seconds, self._withdraw_seconds())
        loop = self._client.engine.loop
        ended: Reply[None] = Reply()  # The loop can wait only for a reply that its own thread finishes.
        self._ended.future.wakers[partial(self._client.post, ended.finish)] = None
        if not self._ended.is_set():
            await loop.wait(ended, loop.now + seconds)
