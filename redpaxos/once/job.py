"""Run one call of a job: return the stored result, or do the work while holding the job's lock.

- Before the work, the caller records that it has started. A later lock holder that finds this start record knows that
  the worker died.
- After the work, the caller replaces that record with the result. If the work raised an exception, the caller deletes
  the record.
- Cancellation, Ctrl-C and SystemExit leave the record in place, like a crash, because they may interrupt any line.
- With `keep=0` a result is valid only for callers that arrived before the result was stored. A later caller replaces
  the result with its own start record.

`known` is the record as this caller last read or wrote it.
"""

import inspect
import os
import reprlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from logging import getLogger
from typing import Any, Literal, NamedTuple, cast, get_args

from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.errors import LockLostError, NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.once.exact import UnstorableError
from redpaxos.once.keys import Key
from redpaxos.once.record import JobRecord, LockedRecord, now_ms
from redpaxos.once.results import WHY_AT_QUOTA, ResultCodec
from redpaxos.protocol.messages.keys import LONGEST_TTL_SECONDS
from redpaxos.rpc.futures import checked_seconds
from redpaxos.rpc.refusals import OverQuotaError

type IfDied = Literal["repeat", "raise"]

_HANDOVER_SECONDS = 60.0
"""How long a result with `keep=0` is retained, so that the waiting callers can read it."""


class _Working(NamedTuple):
    """The job that is running in the current context."""

    token: int
    process: int
    outer: _Working | None  # The job that has called this one.


_working: ContextVar[_Working | None] = ContextVar("redpaxos.once.working", default=None)

_log = getLogger(__name__)


class WorkerDiedError(OutcomeUnknownError):
    """An earlier caller started the job and left no result, so the job may be partly or fully done.

    Check what the job did. To let it run again, delete its key::

        cluster.kv.delete("once/invoice/7")
    """


class ResultNotStoredError(RedpaxosError):
    """The job is done, but its result could not be stored.

    Only the caller that did the work got the result. A caller that does not need the result can continue::

        with contextlib.suppress(ResultNotStoredError):
            pay(7)
    """


def current_token() -> int:
    """Return the fencing token of the current job. A caller that repeats the job gets a higher token.

    Pass the token to the database that the job writes to::

        database.execute(
            "UPDATE stock SET count = 6, token = :token WHERE token <= :token",
            {"token": current_token()},
        )
    """
    working = _working.get()
    if working is None or working.process != os.getpid():
        raise RejectedError("only a function that `once` runs has a token: pass it to other processes as an argument")
    return working.token


@dataclass(frozen=True)
class Rules:
    """The arguments of once() that say how a job is run. Raises RejectedError if one is invalid."""

    if_died: IfDied
    keep: float | None
    wait: float
    ttl: float

    def __post_init__(self) -> None:
        if self.if_died not in get_args(IfDied.__value__):
            raise RejectedError(f'if_died must be "repeat" or "raise", found {reprlib.repr(self.if_died)}')
        if self.keep is not None:
            checked_seconds("keep", self.keep)
            if self.keep > LONGEST_TTL_SECONDS:
                raise RejectedError(
                    f"keep must be a number of seconds up to 100 years, or None for no expiry, found {self.keep}"
                )
        checked_seconds("wait", self.wait)
        checked_seconds("ttl", self.ttl)


class Job:
    """One call of a job. In Celery, `message` is the id of the message that is delivered."""

    def __init__(self, client: Client, key: Key, rules: Rules, codec: ResultCodec, message: str = "") -> None:
        # Release 3 stored the record under the key as it is printed. That release has no jobs with `keep=0`.
        keys = [key.text] if rules.keep == 0 else [key.text, key.as_printed]
        self._record = LockedRecord(client, keys, rules.ttl)
        self._key = self._record.key
        self._rules = rules
        self._codec = codec
        self._message = message
        self._start: JobRecord | None = None  # The start record that this caller last tried to write.
        self._working: _Working | None = None  # The value that this caller set in the context for its work.
        self.done: JobRecord | None = None  # The record of another caller that has done the job.
        self.has_started = False  # Whether this caller has begun the work.
        self.has_finished = False  # Whether its work has returned.
        self.was_replaced = False  # Whether another caller took the job over during the work.

    def run[T](self, work: Callable[[], T]) -> T:
        """Return the stored result, or do the work."""
        with self._record:  # _begin() acquires the job's lock, and leaving the `with` releases it.
            if (done := self._begin()) is not None:
                return cast(T, self._result_in(done))
            try:
                self._enter_work()
                result = work()
                if inspect.iscoroutine(result):
                    result.close()
                    raise RejectedError(
                        f"the function of {self._key!r} returned a coroutine: put `once` directly above the `async def`"
                    )
                self._leave_work()
            except BaseException as error:  # Only an Exception deletes the record; see _leave_work().
                if self._leave_work(error):
                    self._fail()
                raise
            return self._finish(result)

    async def run_async[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Return the stored result, or await the work."""
        from redpaxos.asyncio.bridge import run_in_greenlet

        self._record.may_block = False  # The end of the `with` runs on the event loop, and must not wait there.
        with self._record:
            if (done := await run_in_greenlet(self._begin)) is not None:
                return cast(T, self._result_in(done))
            try:
                self._enter_work()
                result = await work()
                self._leave_work()
            except BaseException as error:  # Only an Exception deletes the record; see _leave_work().
                if self._leave_work(error):
                    await run_in_greenlet(self._fail)
                raise
            return await run_in_greenlet(partial(self._finish, result))

    def _enter_work(self) -> None:
        """Put the job's fencing token into the context, where current_token() finds it."""
        self.has_started = True
        self._working = _Working(self._record.token, os.getpid(), _working.get())
        _working.set(self._working)

    def _leave_work(self, error: BaseException | None = None) -> bool:
        """Remove the token from the context, and return whether the work failed with an ordinary exception.

        The caller may delete its start record only after such an exception. The next caller then retries the job.
        """
        if isinstance(error, GeneratorExit):
            # The garbage collector closes a coroutine amid other code, where it must not set a variable or wait.
            return False
        if self._working is None or _working.get() is not self._working:
            return False  # The token is not in this context: it was never set, or was already removed.
        _working.set(self._working.outer)
        return isinstance(error, Exception)

    def _begin(self) -> JobRecord | None:
        """Return the record if the job is done. Otherwise acquire the lock, record the start, and return None."""
        record = self._record
        record.read()
        outdated = record.known if self._is_outdated(record.known) else None
        # Keep trying to start until the job has a valid result. A failed start updates `known`, so each iteration sees
        # what the last lock holder left.
        while not _is_done(record.known) or record.known == outdated:
            if not record.acquire(self._rules.wait):
                raise NotDoneError(
                    f"another caller is still running {self._key!r} after {self._rules.wait} s ({record.where})"
                )
            if self._try_to_start():
                return None
        record.release()
        self.done = record.known
        return self.done

    def _is_outdated(self, first: JobRecord | None) -> bool:
        """Return whether the record found on arrival belongs to an earlier run, whose result must not be reused.

        This applies only with `keep=0`. A redelivered Celery message does get the result of its own first delivery.
        """
        if self._rules.keep != 0 or first is None:
            return False
        is_same_message = bool(self._message) and first.message == self._message
        return not is_same_message

    def _try_to_start(self) -> bool:
        """Record the start of the job, and return True. Returns False if the record has changed or the lock is lost."""
        known = self._record.known
        was_started = known is not None and known.state == "started"
        # The record may be this caller's own, from an attempt that got no response.
        has_died = was_started and known != self._start
        if has_died and self._rules.if_died == "raise":
            # The record was read before this caller had the lock, and the worker may have finished since.
            if self._record.is_unchanged():
                self._record.release()
                keys = " and ".join("that key" if key == self._key else repr(key) for key in self._record.stored_keys)
                raise WorkerDiedError(
                    f"a worker started {self._key!r} and left no result: delete {keys} to run the job again",
                    request_id="",
                )
            return False  # is_unchanged() has read the current record, which _begin() checks next.
        # The start timestamp also reserves quota for the finish timestamp.
        self._start = JobRecord("started", self._record.token, at_ms=now_ms())
        is_started = self._record.replace(self._start)  # Even with `keep` it has no TTL, and outlives any work.
        if is_started and has_died:
            _log.warning("a worker started %.200r and left no result: the job runs again", self._key)
        return is_started

    def _finish[T](self, result: T) -> T:
        """Store the result, or the reason why it cannot be stored, and return the result."""
        self.has_finished = True
        if self._record.is_forked:
            return result  # The work has forked this process, and the parent stores the result.
        is_at_quota = False
        done = JobRecord("done", self._record.token, message=self._message, at_ms=now_ms())
        for record in self._codec.records_with(result, done):
            if not record.has_result:  # The last record has only the reason why the result is not stored.
                self._end_without_result(record, WHY_AT_QUOTA if is_at_quota else record.why_not_stored)
                break
            try:
                self._end(record)
                break
            except RejectedError as error:  # The record is too large for the cluster, so try the next, shorter one.
                is_at_quota = isinstance(error, OverQuotaError)
        return result

    def _end_without_result(self, record: JobRecord, why: str) -> None:
        """Record that the job is done, even if the cluster's quota is used up.

        Otherwise the next caller would repeat the job.
        """
        _log.error("%.200r is done, but other callers will not get its result: %s", self._key, why)
        try:
            self._end(replace(record, why_not_stored=why))
        except RejectedError:
            # This record is shorter than the start record that it replaces.
            self._end(JobRecord("done", record.token, at_ms=record.at_ms))

    def _fail(self) -> None:
        """Delete the record, so that the next caller retries. An error here must not mask the work's exception."""
        with suppress(RedpaxosError):
            self._end(None)

    def _end(self, last: JobRecord | None) -> None:
        """Replace this caller's start record with `last`, or delete it if `last` is None, and release the lock.

        Raises LockLostError if another caller replaced the record first.
        """
        # replace() sets `known` to `last` on success, and to the stored record otherwise. So the loop repeats only if
        # the lock was lost and the record is still this caller's.
        while self._record.known == self._start:
            # If the lock was lost, the work still counts unless another caller has started since.
            self._record.acquire_again()
            self._record.replace(last, _HANDOVER_SECONDS if self._rules.keep == 0 else self._rules.keep)
        self._record.release()
        if self._record.known != last:
            self.was_replaced = True
            raise LockLostError(
                f"the lock of {self._key!r} was lost, and another caller took the job over: this result is dropped"
            )

    def _result_in(self, record: JobRecord) -> Any:
        try:
            return self._codec.result_in(record)
        except UnstorableError as error:
            raise ResultNotStoredError(f"{self._key!r} is done, but {error}") from None


def _is_done(record: JobRecord | None) -> bool:
    return record is not None and record.state == "done"
