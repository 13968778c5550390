"""Decide what follows a failed call: a pause, a dead letter, or parking. This performs no I/O. Times are Unix times."""

from msgspec.structs import replace

from redpaxos.consumers.failures import ABANDONED, DEATHS, describe, sole_cause
from redpaxos.consumers.job import Options
from redpaxos.errors import GiveUp, Retry
from redpaxos.paxos.machines.kv.consumers import Failure

FIRST_PAUSE_SECONDS = 0.5
_LAST_PAUSE_SECONDS = 30.0
_LONG_SECONDS = 30.0  # A longer pause is no lag, and a run without `follow` does not wait for it.
_DAY_SECONDS = 86400
RESTART_SECONDS = 600.0
"""After its first attempts, an entry ends a worker only at this interval."""


def is_decision(error: BaseException) -> bool:
    """Return whether a handler has raised this to say what should happen to its entry."""
    return isinstance(sole_cause(error), Retry | GiveUp)


def after_failure(
    old: Failure | None, error: BaseException, options: Options, now: float, *, is_exit: bool, may_end: bool
) -> tuple[Failure, bool]:
    """Return the failure of a call's only entry, and whether that entry should become a dead letter instead.

    Without `may_end`, only GiveUp makes a dead letter, or parks an entry that is not parked yet.
    """
    old = old or Failure()
    count = old.count + 1
    cause = sole_cause(error)
    is_last = isinstance(cause, GiveUp) or (may_end and (bool(old.error) or count >= options.attempts))
    if not (is_last or old.error):
        doubled_seconds = min(FIRST_PAUSE_SECONDS * 2 ** min(count - 1, 16), _LAST_PAUSE_SECONDS)
        return _paused(count, cause.after if isinstance(cause, Retry) else doubled_seconds, now), False
    failure = parked(count, error, now)
    if is_exit and isinstance(error, Exception):  # A dead actor ends every worker, so no start may retry the entry.
        failure = replace(failure, due=now + RESTART_SECONDS)
    return failure, is_last and not is_exit and options.dead_letter is not None


def parked(count: int, error: BaseException, now: float) -> Failure:
    """Return the failure of an entry that has had its last attempt."""
    cause = sole_cause(error)
    due = now + cause.after if isinstance(cause, Retry) else 0.0
    return Failure(count, describe(error), due, is_final=isinstance(cause, GiveUp), time=now)


def after_failed_batch(error: BaseException, now: float) -> Failure | None:
    """Return the pause that a batch has asked for, if any. A batch is no attempt of its entries."""
    cause = sole_cause(error)
    return _paused(0, cause.after, now) if isinstance(cause, Retry) else None


def abandoned(old: Failure | None, options: Options, *, is_counted: bool) -> Failure:
    """Return the failure of an entry whose call is abandoned. With `is_counted`, `old` includes that call."""
    old = old or Failure()
    added_count = 0 if is_counted and old.hang_count else 1
    limit = f"its time limit of {options.limit_seconds:g} s" if options.limit_seconds else "its time limit"
    error = f"{ABANDONED} the call exceeded {limit}, and may still be running"
    return Failure(old.count + added_count, error, is_abandoned=True, hang_count=old.hang_count + added_count)


def after_hang(old: Failure, options: Options, now: float) -> Failure:
    """Return the failure of an abandoned entry whose worker has ended first. Each further hang doubles its pause."""
    pause_seconds = min(options.retry_seconds * 2 ** min(old.hang_count - 1, 20), _DAY_SECONDS)
    error = "TimeoutError: the call exceeded its time limit"
    return replace(old, error=error, due=now + pause_seconds, is_abandoned=False)


def of_killer(death_count: int) -> Failure:
    """Return the failure of an entry that kills its workers."""
    return Failure(error=f"{DEATHS}: {death_count}", is_final=True)


def of_trimmed(old: Failure) -> Failure:
    """Return the failure of a parked entry that can get no retry, because a forced trim has removed it."""
    return Failure(old.count, old.error, is_final=True)


def _paused(count: int, seconds: float, now: float) -> Failure:
    return Failure(count, due=now + seconds, is_long=seconds > _LONG_SECONDS)
