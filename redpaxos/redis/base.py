"""Implement both replacements of redis-py's lock, in blocking calls. The lock for asyncio runs them in a greenlet."""

import logging
import os
import secrets
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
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

_UNLOCKED = "a lock that's not owned or is already unlocked."

_log = logging.getLogger("redpaxos.locks")


class OnCluster:
    """A mixin for a lock of redis-py, which replaces its Lua scripts. Its errors have redis-py's words, which programs may look for."""

    name: Any

    def __init__(  # noqa: PLR0917 - those of redis-py.
        self,
        redis: Any,
        name: str | bytes | memoryview,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        cluster: Client | AsyncClient | str | None = None,
    ) -> None:
        self._cluster: Client | str | None = getattr(cluster, "_wrapped", cluster)  # type: ignore[arg-type]
        self.redis, self.name, self.timeout, self.sleep = redis, name, timeout, sleep
        self.blocking, self.blocking_timeout = blocking, blocking_timeout
        self.thread_local, self.raise_on_release_error = bool(thread_local), raise_on_release_error
        self.local = ThreadLocal() if thread_local else Local()
        self.register_scripts()

    @property
    def local(self) -> Local:
        """Return what has the caller's `token`. A program may assign an object of its own, whose token is then copied."""
        return self._local

    @local.setter
    def local(self, given: Any) -> None:
        self._local = (
            given if isinstance(given, Local) else ThreadLocal() if isinstance(given, threading.local) else Local()
        )
        if given is not self._local and (token := getattr(given, "token", None)) is not None:
            self._local.token = token

    @property
    def fencing_token(self) -> int:
        """Return a number that is higher than that of every earlier holder. Raises LockError unless this caller has acquired the lock."""
        return self._claim().created

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises LockError as `fencing_token` does."""
        return guard_for(self._claim())

    def register_scripts(self) -> None:
        """Do nothing: the cluster keeps the lock, and Redis runs no script."""

    def _claim(self) -> Item:
        if (found := self.local.to_read()) is None or not found.is_open or (claim := found.claim) is None:
            raise LockError("the lock is not acquired by this caller", lock_name=self.name)
        return claim

    def _bound(self, acquisition: Acquisition) -> Acquisition:
        """Return the acquisition with its client. If the login has changed since, the former one may not work any more."""
        cluster = self._cluster
        login = None if isinstance(cluster, Client) else login_of(self.redis)
        if acquisition.client is None or (login != acquisition.login and can_wait()):
            acquisition.bind(
                cluster if isinstance(cluster, Client) else client_for(self.redis, cluster), login, self.name
            )
        return acquisition

    def _acquire(self, token: Any, blocking: bool | None, blocking_timeout: float | None, sleep: float | None) -> bool:
        wait = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        wait = FOREVER_SECONDS if wait is None else min(wait, FOREVER_SECONDS)
        # redis-py tries only once if it would sleep longer than it may wait.
        sleep = self.sleep if sleep is None else sleep
        if not (self.blocking if blocking is None else blocking) or (wait < FOREVER_SECONDS and sleep > wait):
            wait = 0.0
        # `redpaxos lock ls` shows the token, so it names its process.
        new = Acquisition(
            to_bytes(f"{socket.gethostname()}:{os.getpid()}:{secrets.token_hex(8)}" if token is None else token),
            current_flows()[0],
        )
        try:
            with _errors_of_redis():
                if not (is_acquired := self._bound(new).acquire(wait, self.timeout)):
                    new.forget()
            self.local.add(new)
        except BaseException:
            new.abandon()
            self.local.add(new)
            raise
        return is_acquired

    def _is_locked(self) -> bool:
        with _errors_of_redis():
            return self._bound(Acquisition(b"")).queue.locked()

    def _is_owned(self) -> bool:
        with _errors_of_redis():
            return (found := self.local.to_act_on()) is not None and self._bound(found).is_owned()

    def _acquired(self, verb: str) -> Acquisition:
        if (found := self.local.to_act_on()) is None:
            raise LockError(
                f"Cannot {verb} {_UNLOCKED if verb == 'release' else 'an unlocked lock'}", lock_name=self.name
            )
        if verb != "release" and self.timeout is None:
            raise LockError(f"Cannot {verb} a lock with no timeout", lock_name=self.name)
        return found

    def _release(self, acquisition: Acquisition) -> None:
        with _errors_of_redis():
            self._require(self._bound(acquisition).release(), "release")

    def _renew(self, verb: str, seconds: float, *, adds: bool = False) -> Literal[True]:
        with _errors_of_redis():
            found = self._bound(self._acquired(verb))
            return self._require(found.renew(seconds + (found.seconds_left(self.timeout or 0) if adds else 0)), verb)

    def _require(self, is_owned: bool, verb: str) -> Literal[True]:
        if not is_owned:
            raise LockNotOwnedError(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)
        return True

    @contextmanager
    def _releasing(self, acquisition: Acquisition) -> Iterator[None]:
        """Forget the acquisition once it is known to hold nothing. After another error the caller may try again."""
        try:
            yield
        except LockNotOwnedError:
            acquisition.forget()
            raise
        acquisition.forget()

    # ---- the `with` statement ----------------------------------------------------------------------------------------------------

    def _fill_block(self, block: Block, before: Acquisition | None) -> None:
        """Tie what acquire() has just added, if anything, to its `with`."""
        if (new := self.local.own()) is not before and new is not None and new.is_open:
            block.held, block.end, new.is_in_block = new, new.abandon, True
            if new.holding is not None:
                new.holding.is_in_block = True

    def _cancel_block(self, block: Block, before: Acquisition | None) -> None:
        """Undo what acquire() may have added. A signal handler may have raised just after it, and `__exit__` will not be called."""
        self._fill_block(block, before)
        block.note_end(None)

    def _empty_block(self, block: Block | None, held: Acquisition | None) -> None:
        """Untie the acquisition from its `with` once release() has returned. That of a subclass may keep the lock on purpose."""
        if block is not None and held is not None and held is block.held:
            block.end, held.is_in_block = None, False
            if held.holding is not None:
                held.holding.is_in_block = False

    def _refusal(self) -> LockError:
        return LockError("Unable to acquire lock within the time specified", lock_name=self.name)

    def _held_by(self, block: Block | None) -> Acquisition | None:
        """Return what a `with` releases at its end. If the block has acquired the lock again, that counts."""
        own = self.local.own()
        if block is None or block.held is None:
            return own or self.local.to_act_on()
        held: Acquisition = block.held
        return own if own is not None and own.is_open and own.caller == held.caller and not own.is_in_block else held

    def _release_for_block(self, held: Acquisition | None) -> None:
        """Release what a `with` holds, although it ends in another flow or on another thread."""
        if held is None or not held.is_open:
            raise LockError(f"Cannot release {_UNLOCKED}", lock_name=self.name)
        with self._releasing(held):
            self._release(held)

    @contextmanager
    def _ending_block(self) -> Iterator[None]:
        try:
            yield
        except LockError:
            if self.raise_on_release_error:
                raise
            _log.warning("lock %.200r was released or lost before the end of its `with`", self.name)


@contextmanager
def _errors_of_redis() -> Iterator[None]:
    """Raise what a program expects when Redis is away."""
    try:
        yield
    except NotDoneError as error:
        raise exceptions.ConnectionError(str(error)) from error
    except OutcomeUnknownError as error:
        raise exceptions.TimeoutError(str(error)) from error
