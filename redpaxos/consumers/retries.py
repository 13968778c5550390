"""Decide what follows a failed call: a pause, a dead letter, or parking. This performs no I/O. Times are Unix times."""

from msgspec.structs import replace

from redpaxos.consumers.backlog import Call
from redpaxos.consumers.failures import ABANDONED, DEATHS, describe, sole_cause
from redpaxos.consumers.job import Options
from redpaxos.errors import GiveUp, Retry
from redpaxos.paxos.machines.kv.consumers import Failure

FIRST_PAUSE_SECONDS = 0.5
_LAST_PAUSE_SECONDS = 30.0
_LONG_SECONDS = 30.0  # A longer pause lets other streams pass, even without `concurrency`.
_DAY_SECONDS = 86400
RESTART_SECONDS = 600.0
"""After its first attempts, an entry ends a worker only at this interval."""


def after_failure(
    old: Failure | None, call: Call, error: BaseException, options: Options, now: float, *, is_exit: bool, may_end: bool
) -> tuple[Failure, bool]:
    """Return the failure of a call's only entry, and whether that entry is due to become a dead letter.

    Without `may_end`, the entry gets a further attempt even if this one was its last.
    """
    old = old or Failure()
    if call.cause is not None:  # `dead_letter` has refused the entry.
        return _parked(old.count, call.cause, now), False
    count = old.count + 1
    cause = sole_cause(error)
    is_last = isinstance(cause, GiveUp) or bool(old.error) or (may_end and count >= options.attempts)
    if not is_last:
        doubled_seconds = min(FIRST_PAUSE_SECONDS * 2 ** min(count - 1, 16), _LAST_PAUSE_SECONDS)
        return _paused(count, cause.after if isinstance(cause, Retry) else doubled_seconds, now), False
    if not is_exit and options.dead_letter is not None:
        return Failure(count, old.error), True
    failure = _parked(count, error, now)
    if is_exit and isinstance(error, Exception):  # A dead actor ends every worker, so no start may retry the entry.
        failure = replace(failure, due=now + RESTART_SECONDS)
    return failure, False


def after_failed_batch(error: BaseException, now: float) -> Failure | None:
    """Return the pause that a batch has asked for, if any. A batch is no attempt of its entries."""
    cause = sole_cause(error)
    return _paused(0, cause.after, now) if isinstance(cause, Retry) else None


def for_new_owner(call: Call, error: BaseException, options: Options, now: float) -> Failure:
    """Return the failure of an abandoned call whose stream has moved. The new owner makes any dead letter.

    The error has no message, because only a commit can make sure that it quotes no erased value.
    """
    if len(call.entries) > 1:
        return after_failed_batch(error, now) or _paused(0, FIRST_PAUSE_SECONDS, now)
    failure, _ = after_failure(Failure(call.earlier_count), call, error, options, now, is_exit=False, may_end=True)
    # The pause lets this worker withdraw its mark of the running call.
    return replace(failure, error=failure.error.partition(": ")[0], due=max(failure.due, now + FIRST_PAUSE_SECONDS))


def abandoned(old: Failure | None, attempt: int, options: Options) -> Failure:
    """Return the failure of an entry whose call is abandoned."""
    limit = f"its time limit of {options.limit_seconds:g} s" if options.limit_seconds else "its time limit"
    error = f"{ABANDONED} the call exceeded {limit}, and may still be running"
    return Failure(attempt, error, is_abandoned=True, hang_count=(old.hang_count if old else 0) + 1)


def after_hang(old: Failure, options: Options, now: float) -> Failure:
    """Return the failure of an abandoned entry whose worker has ended first. Each further hang doubles its pause."""
    pause_seconds = min(options.retry_seconds * 2 ** min(old.hang_count - 1, 20), _DAY_SECONDS)
    error = "TimeoutError: the call exceeded its time limit"
    return replace(old, error=error, due=now + pause_seconds, is_abandoned=False)


def of_killer(death_count: int) -> Failure:
    """Return the failure of an entry that kills its workers."""
    return Failure(error=f"{DEATHS}: {death_count}", is_final=True)


def of_trimmed(old: Failure, cause: BaseException | None) -> Failure:
    """Return the failure of an entry that can get no retry or dead letter, because a forced trim has removed it."""
    return Failure(old.count, old.error if cause is None else describe(cause), is_final=True)


def _paused(count: int, seconds: float, now: float) -> Failure:
    return Failure(count, due=now + seconds, is_long=seconds > _LONG_SECONDS)


def _parked(count: int, error: BaseException, now: float) -> Failure:
    cause = sole_cause(error)
    due = now + cause.after if isinstance(cause, Retry) else 0.0
    return Failure(count, describe(error), due, is_final=isinstance(cause, GiveUp))
