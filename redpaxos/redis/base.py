"""The blocking implementation that both drop-in locks share. The asyncio lock runs it in a greenlet.

A lock's `local` (local.py) tracks which acquisition belongs to which caller.
"""

import logging
import os
import secrets
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Literal

from redis import exceptions
from redis.exceptions import LockError, LockNotOwnedError

from redpaxos.client import Client
from redpaxos.client.shared import AsyncClient
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Condition, Item
from redpaxos.locks.callers import Block, current_flows
from redpaxos.locks.claims import guard_for
from redpaxos.redis.acquisition import Acquisition, to_bytes
from redpaxos.redis.clients import client_for, login_of
from redpaxos.redis.local import Local, ThreadLocal
from redpaxos.rpc.futures import FOREVER_SECONDS, can_wait
from redpaxos.rpc.reprs import Described
from redpaxos.support.durations import to_seconds

_UNLOCKED = "a lock that's not owned or is already unlocked."

_log = logging.getLogger("redpaxos.locks")


class OnCluster(Described):
    """A mixin for redis-py's lock classes that replaces their Lua scripts with calls to the cluster.

    Its error messages match redis-py's, because programs may depend on them. An acquisition is *open* until its caller
    releases the lock. A *block* is one `with` statement on the lock.
    """

    name: Any

    def __init__(  # noqa: PLR0917 - those of redis-py.
        self,
        redis: Any,
        name: str | bytes | memoryview,
        timeout: float | timedelta | None = None,
        sleep: float | timedelta = 0.1,
        blocking: bool = True,
        blocking_timeout: float | timedelta | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        cluster: Client | AsyncClient | str | None = None,
    ) -> None:
        # An asyncio client wraps a synchronous one, which does the work.
        self._cluster: Client | str | None = getattr(cluster, "_wrapped", cluster)  # type: ignore[arg-type]
        self.redis = redis
        self.name = name
        self.timeout = to_seconds(timeout)
        self.sleep = to_seconds(sleep)
        self.blocking = blocking
        self.blocking_timeout = to_seconds(blocking_timeout)
        self.thread_local = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self.local = ThreadLocal() if thread_local else Local()
        self.register_scripts()

    def _describe(self) -> str:
        # Whoever knows redis-py's `token` can release the lock, so only the fencing token is shown.
        found = self.local.latest
        claim = found.claim if found is not None and found.is_open else None
        state = "not acquired" if claim is None else f"acquired with fencing token {claim.created}"
        cluster = self._cluster if found is None or found.client is None else found.client
        text = f"{self.name!r}, {state}, timeout {self.timeout}"
        if isinstance(cluster, Client):
            return f"{text}, {cluster.kv.session.thread.where}"
        return f"{text}, cluster {cluster!r}" if cluster else text

    @property
    def local(self) -> Local:
        """Return the object that holds the caller's `token`.

        A program may assign its own object to this property. The token of that object is then copied.
        """
        return self._local

    @local.setter
    def local(self, given: Any) -> None:
        if isinstance(given, Local):
            self._local = given
            return
        self._local = ThreadLocal() if isinstance(given, threading.local) else Local()
        token = getattr(given, "token", None)
        if token is not None:
            self._local.token = token

    @property
    def fencing_token(self) -> int:
        """Return the fencing token, which is higher than the token of every earlier holder.

        Raises LockError unless this caller has acquired the lock.
        """
        return self._claim().created

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held.

        Raises LockError as `fencing_token` does.
        """
        return guard_for(self._claim())

    def register_scripts(self) -> None:
        """Do nothing: the cluster keeps the lock, and Redis runs no script."""

    def _claim(self) -> Item:
        """Return the caller's claim on the lock. Raises LockError if the caller has none."""
        found = self.local.to_read()
        claim = found.claim if found is not None and found.is_open else None
        if claim is None:
            raise LockError("the lock is not acquired by this caller", lock_name=self.name)
        return claim

    def _bound(self, acquisition: Acquisition) -> Acquisition:
        """Bind the acquisition to a cluster client unless it already has a suitable one, and return the acquisition.

        If the credentials of `redis` have changed, the acquisition gets a new client, because the server might reject
        the old credentials.
        """
        cluster = self._cluster
        # An explicitly passed client does not depend on the credentials of `redis`.
        login = None if isinstance(cluster, Client) else login_of(self.redis)
        # Connecting blocks, which a finalizer may be unable to do.
        should_move = login != acquisition.login and can_wait()
        if acquisition.client is None or should_move:
            client = cluster if isinstance(cluster, Client) else client_for(self.redis, cluster)
            acquisition.bind(client, login, self.name)
        return acquisition

    def _acquire(
        self,
        token: Any,
        blocking: bool | None,
        blocking_timeout: float | timedelta | None,
        sleep: float | timedelta | None,
    ) -> bool:
        """Acquire the lock, and record the attempt as the caller's latest.

        An argument that is None gets its default.
        """
        wait = self._wait_seconds(blocking, blocking_timeout, sleep)
        if token is None:
            # `redpaxos lock ls` shows the token, so the token names its process.
            token = f"{socket.gethostname()}:{os.getpid()}:{secrets.token_hex(8)}"
        # This flow identifies the calling thread or task by its `contextvars` context.
        new = Acquisition(to_bytes(token), current_flows()[0])
        try:
            with _errors_of_redis():
                is_acquired = self._bound(new).acquire(wait, to_seconds(self.timeout))
                if not is_acquired:
                    new.forget()
            self.local.add(new)
        except BaseException:  # Including Ctrl-C and cancellation, which may arrive once the lock is held.
            new.abandon()
            self.local.add(new)  # Record a failed attempt too, so that its caller cannot release another's lock.
            raise
        return is_acquired

    def _wait_seconds(
        self, blocking: bool | None, blocking_timeout: float | timedelta | None, sleep: float | timedelta | None
    ) -> float:
        """Return how long redis-py would wait for the lock, with these arguments or else those of the lock object."""
        if blocking is None:
            blocking = self.blocking
        if blocking_timeout is None:
            blocking_timeout = self.blocking_timeout
        if sleep is None:
            sleep = self.sleep
        wait = FOREVER_SECONDS if blocking_timeout is None else min(to_seconds(blocking_timeout), FOREVER_SECONDS)
        if not blocking:
            return 0.0
        if wait < FOREVER_SECONDS and to_seconds(sleep) > wait:
            return 0.0  # redis-py tries only once if it would sleep longer than it may wait.
        return wait

    def _is_locked(self) -> bool:
        with _errors_of_redis():
            # An acquisition without a token serves only to reach the lock.
            return self._bound(Acquisition(b"")).queue.locked()

    def _is_owned(self) -> bool:
        with _errors_of_redis():
            found = self.local.to_act_on()
            return found is not None and self._bound(found).is_owned()

    def _acquired(self, verb: str) -> Acquisition:
        """Return the acquisition that the caller may act on, or raise LockError as redis-py does.

        `verb` is "release", "extend" or "reacquire".
        """
        found = self.local.to_act_on()
        if found is None:
            what = _UNLOCKED if verb == "release" else "an unlocked lock"
            raise LockError(f"Cannot {verb} {what}", lock_name=self.name)
        if verb != "release" and self.timeout is None:
            raise LockError(f"Cannot {verb} a lock with no timeout", lock_name=self.name)
        return found

    def _release(self, acquisition: Acquisition) -> None:
        with _errors_of_redis():
            self._require(self._bound(acquisition).release(), "release")

    def _renew(self, verb: str, seconds: float | timedelta, *, adds: bool = False) -> Literal[True]:
        """Set the lock's TTL to `seconds`, or extend it by `seconds` if `adds` is true.

        `verb` is used in error messages.
        """
        seconds = to_seconds(seconds)
        with _errors_of_redis():
            found = self._bound(self._acquired(verb))
            is_owned = found.extend(seconds, to_seconds(self.timeout or 0)) if adds else found.renew(seconds)
            return self._require(is_owned, verb)

    def _require(self, is_owned: bool, verb: str) -> Literal[True]:
        """Return True if the lock is owned, and otherwise raise LockNotOwnedError, as redis-py's methods do."""
        if not is_owned:
            raise LockNotOwnedError(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)
        return True

    @contextmanager
    def _releasing(self, acquisition: Acquisition) -> Iterator[None]:
        """Mark the acquisition as released if the wrapped code succeeds or raises LockNotOwnedError.

        After any other error the acquisition stays open, so that the caller can try again.
        """
        try:
            yield
        except LockNotOwnedError:
            acquisition.forget()
            raise
        acquisition.forget()

    # ---- the `with` statement ----------------------------------------------------------------------------------------

    def _fill_block(self, block: Block, before: Acquisition | None) -> None:
        """If acquire() has just acquired the lock, make the `with` block release that acquisition on exit.

        `before` is the acquisition that the caller had before that call.
        """
        new = self.local.own()
        if new is None or new is before:
            return  # acquire() has added nothing.
        if not new.is_open:
            return  # The attempt has failed.
        block.held = new
        block.end = new.abandon
        # These flags keep other callers from releasing the lock, and release it at process exit despite its TTL.
        new.is_in_block = True
        if new.holding is not None:
            new.holding.is_in_block = True

    def _cancel_block(self, block: Block, before: Acquisition | None) -> None:
        """Release whatever acquire() added, because `__enter__` is failing and `__exit__` will not be called.

        The lock may be held despite the failure, because a signal handler may have raised just after acquire().
        """
        self._fill_block(block, before)
        block.finish(None)  # Releases what the block holds.

    def _empty_block(self, block: Block | None, held: Acquisition | None) -> None:
        """Stop the `with` block from releasing its acquisition, now that release() has returned.

        A subclass's release() may deliberately keep the lock, and the block must not override that decision.
        """
        if block is None or held is None:
            return
        if held is block.held:
            block.end = None
            held.is_in_block = False
            if held.holding is not None:
                held.holding.is_in_block = False

    def _refusal(self) -> LockError:
        return LockError("Unable to acquire lock within the time specified", lock_name=self.name)

    def _held_by(self, block: Block | None) -> Acquisition | None:
        """Return the acquisition that a `with` releases at its end."""
        own = self.local.own()
        if block is None or block.held is None:  # The program has called `__enter__` or `__exit__` directly.
            return own or self.local.to_act_on()
        held: Acquisition = block.held
        # The caller that ends the `with` holds nothing of its own, as when the `with` began on another thread.
        if own is None or not own.is_open:
            return held
        # The code in the block may have released the lock and acquired it again. The newer acquisition counts then.
        is_acquired_again = own.caller == held.caller and not own.is_in_block
        return own if is_acquired_again else held

    def _release_for_block(self, held: Acquisition | None) -> None:
        """Release the acquisition of a `with` block that was entered in one task or thread and exits in another."""
        if held is None or not held.is_open:
            raise LockError(f"Cannot release {_UNLOCKED}", lock_name=self.name)
        with self._releasing(held):
            self._release(held)

    @contextmanager
    def _ending_block(self) -> Iterator[None]:
        """Turn a release error at the end of a `with` into a warning, unless `raise_on_release_error` is set."""
        try:
            yield
        except LockError:
            if self.raise_on_release_error:
                raise
            _log.warning("lock %.200r was released or lost before the end of its `with`", self.name)


@contextmanager
def _errors_of_redis() -> Iterator[None]:
    """Translate cluster errors into those that redis-py raises when Redis is unreachable."""
    try:
        yield
    except NotDoneError as error:
        raise exceptions.ConnectionError(str(error)) from error
    except OutcomeUnknownError as error:
        raise exceptions.TimeoutError(str(error)) from error
