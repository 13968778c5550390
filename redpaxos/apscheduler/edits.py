"""Decide which run comes next when a program re-adds or modifies a job.

A reserved run must not be rescheduled, because it would start twice. Every host re-adds the same jobs on startup, and
doing so must not drop a pending run.
"""

from copy import copy
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any

from apscheduler.job import Job
from apscheduler.triggers.base import BaseTrigger
from apscheduler.triggers.cron.fields import BaseField
from apscheduler.triggers.date import DateTrigger

from redpaxos.apscheduler.timetable import Stored, Value

_CLOCK_ERROR = timedelta(minutes=1)
"""If a reserved run is further in the future than this, the host that reserved the run had a wrong clock."""
_ROUNDING = timedelta(milliseconds=1)
"""Trigger times that differ by less than this are considered equal."""


def without_reserved_runs(job: Job, stored: Stored, set_at: float) -> Value | None:
    """Return the value to store for an added or changed job, or None if all of its runs are already reserved.

    Another scheduler may have reserved the job's next run already. The job then advances to its first run after the
    last reserved one. `set_at` is when the program set the next run.
    """
    state: dict[str, Any] = job.__getstate__()
    now = datetime.now(UTC)
    last_run = stored.last_run
    if last_run is None or not _is_next_run_reserved(job, last_run, now):
        return Value.of(state, set_at)
    # A trigger computes from its previous run, in its own time zone.
    previous = last_run.astimezone(job.next_run_time.tzinfo)
    # Passing a "now" after the last run prevents the trigger from returning that run again.
    following = job.trigger.get_next_fire_time(previous, max(now, last_run + timedelta.resolution))
    return Value.of({**state, "next_run_time": following}) if following else None


def _is_next_run_reserved(job: Job, last_run: datetime, now: datetime) -> bool:
    """Return whether a scheduler has already reserved the job's next run. `last_run` is the last reserved run."""
    if job.next_run_time is None:
        return False  # The job is paused.
    if last_run > now + _CLOCK_ERROR:
        return False  # A wrong clock must not delay the job until that time.
    next_run: datetime = job.next_run_time.astimezone(UTC)
    if isinstance(job.trigger, DateTrigger):
        return next_run == last_run  # A different date is a different run, even if it is earlier.
    return next_run <= last_run


def with_stored_schedule(job: Job, value: Value) -> Value | None:
    """Return the value to store for the job, keeping the trigger and next run time of the stored `value`.

    This preserves the pending run when a job is re-added with the same trigger, or when only its other fields change.
    Returns None if this process cannot read the stored value.
    """
    former = _readable_state(value)
    if not former:
        return None
    schedule = {"trigger": former["trigger"], "next_run_time": former["next_run_time"]}
    return Value.of({**job.__getstate__(), **schedule}, value.set_at)


def has_same_schedule(job: Job, stored: Stored, made_after: float) -> bool:
    """Return whether a re-added job has the same schedule as the stored job.

    `made_after` is the earliest time at which the program may have created the job's trigger.
    """
    former = _readable_state(stored.value) if stored.value else None
    if former is None:
        return False
    if former["next_run_time"] is None or job.next_run_time is None:
        return False  # One of the two is paused, so there is no pending run to keep.
    if stored.last_run and stored.last_run > datetime.now(UTC) + _CLOCK_ERROR:
        return False  # A wrong clock has set the stored next run, so that run should be replaced.
    return _are_equivalent(job.trigger, former["trigger"], made_after) and _follows_trigger(job)


def describe_replaced(job: Job, value: Value, *, is_starting: bool, made_after: float) -> str:
    """Describe the stored job if it may be another application's. Return "" if `job` seems to be the same job.

    A different trigger counts only while the scheduler starts, and only if it repeats, because programs routinely
    reschedule their own jobs by adding them again. `made_after` is as for has_same_schedule().
    """
    former = _readable_state(value)
    if former is None:
        return "a job that this process cannot read"
    if former["func"] != job.func_ref:
        return f"a job that called {former['func']!r}"
    is_one_off = isinstance(job.trigger, DateTrigger) and isinstance(former["trigger"], DateTrigger)
    if is_starting and not is_one_off and not _are_equivalent(job.trigger, former["trigger"], made_after):
        return f"a job with the trigger {str(former['trigger'])!r}"
    return ""


def _readable_state(value: Value) -> Any:
    """Return the state of a stored job, or None if unpickling fails, as when this host lacks the job's module."""
    try:
        return value.state()
    except Exception:
        return None


def _are_equivalent(new: Any, old: Any, made_after: float) -> bool:
    """Return whether two triggers, or two parts of triggers, are equal, ignoring a default start date.

    `==` does not work: triggers do not define it, and the fields of a cron trigger ignore the step of a range.
    """
    match new:
        case _ if type(new) is not type(old):
            return False
        case BaseTrigger():
            return _are_equivalent(new.__getstate__(), old.__getstate__(), made_after)
        case dict():
            keys = new.keys() - {"start_date"} if _has_default_start(new, made_after) else new.keys()
            return new.keys() == old.keys() and all(_are_equivalent(new[key], old[key], made_after) for key in keys)
        case list() | tuple():
            if len(new) != len(old):
                return False
            return all(_are_equivalent(one, other, made_after) for one, other in zip(new, old, strict=True))
        # str() of a cron field includes the step, and str() of a time zone is its name in every library.
        case BaseField() | tzinfo():
            return str(new) == str(old)
        case _:
            return bool(new == old)


def _has_default_start(state: dict[str, Any], made_after: float) -> bool:
    """Return whether this is the state of an interval trigger that was created without a `start_date`.

    APScheduler defaults the start to "now plus one interval", which differs each time the job is added. A start date is
    taken to be that default if it has microseconds, and if the date minus one interval lies between `made_after` and
    now.
    """
    match state:
        case {"interval": timedelta() as interval, "start_date": datetime() as start} if start.microsecond:
            return made_after <= (start.astimezone(UTC) - interval).timestamp() <= datetime.now(UTC).timestamp()
        case _:
            return False


def _follows_trigger(job: Job) -> bool:
    """Return whether the next run time was computed by the job's trigger rather than set explicitly."""
    trigger, jitter = _without_jitter(job.trigger)
    run = job.next_run_time.astimezone(UTC)
    # Jitter only delays a run, so the trigger must fire at most `jitter` before the run.
    named = trigger.get_next_fire_time(None, run - jitter - _ROUNDING)
    upcoming = trigger.get_next_fire_time(None, datetime.now(UTC))
    if named is None or run < named - _ROUNDING:
        return False
    # A fire time later than the trigger's upcoming one must also have been set explicitly.
    return upcoming is None or bool(run <= upcoming.astimezone(UTC) + jitter + _ROUNDING)


def _without_jitter(trigger: Any) -> tuple[Any, timedelta]:
    """Return a copy of the trigger without jitter, and the maximum delay that the jitter adds."""
    plain = copy(trigger)
    jitter = timedelta(seconds=getattr(trigger, "jitter", None) or 0)
    if jitter:
        plain.jitter = None
    # An AndTrigger or an OrTrigger combines other triggers, and each of those may have jitter.
    parts = [_without_jitter(part) for part in getattr(trigger, "triggers", ())]
    if parts:
        plain.triggers = [part for part, _ in parts]
        jitter += max(most for _, most in parts)
    return plain, jitter
