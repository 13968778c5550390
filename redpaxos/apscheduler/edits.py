"""Decide which run comes next when a job is added again or changed: no claimed run comes back, and no waiting run is dropped."""

from copy import copy
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any

from apscheduler.job import Job
from apscheduler.triggers.base import BaseTrigger
from apscheduler.triggers.cron.fields import BaseField
from apscheduler.triggers.date import DateTrigger

from redpaxos.apscheduler.timetable import Stored, Value

_CLOCK_ERROR = timedelta(minutes=1)
"""A run that was claimed further in the future than this is from a host whose clock was wrong."""
_ROUNDING = timedelta(milliseconds=1)


def without_claimed_runs(job: Job, stored: Stored, set_at: float) -> Value | None:
    """Return what to store for a job that is added or changed, or None if all its runs were claimed.

    The job's next run may be one that another scheduler has claimed already. The job then moves on to the first run after that claim.
    """
    state: dict[str, Any] = job.__getstate__()
    now, last = datetime.now(UTC), stored.last_run
    following = job.next_run_time and job.next_run_time.astimezone(UTC)
    if last is None or following is None or following > last or last > now + _CLOCK_ERROR:
        return Value.of(state, set_at)
    if isinstance(job.trigger, DateTrigger) and following != last:
        return Value.of(state, set_at)  # Another date is another run, even if it is an earlier one.
    following = job.trigger.get_next_fire_time(
        last.astimezone(job.next_run_time.tzinfo), max(now, last + timedelta.resolution)
    )
    return Value.of({**state, "next_run_time": following}) if following else None


def with_stored_schedule(job: Job, value: Value) -> Value | None:
    """Return the job's value with the trigger and the next run of the stored one, or None if this process cannot read those."""
    former = _readable_state(value)
    return former and Value.of(
        {**job.__getstate__(), "trigger": former["trigger"], "next_run_time": former["next_run_time"]}, value.set_at
    )


def has_same_schedule(job: Job, stored: Stored, made_after: float) -> bool:
    """Return whether a job that is added again has the same schedule as the stored one.

    `made_after` is the earliest time at which the program may have made the job's trigger.
    """
    former = _readable_state(stored.value) if stored.value else None
    if former is None or former["next_run_time"] is None or job.next_run_time is None:
        return False
    if stored.last_run and stored.last_run > datetime.now(UTC) + _CLOCK_ERROR:
        return False
    return _are_alike(job.trigger, former["trigger"], made_after) and _follows_trigger(job)


def _readable_state(value: Value) -> Any:
    try:
        return value.state()
    except Exception:
        return None


def _are_alike(new: Any, old: Any, made_after: float) -> bool:
    """Compare two triggers, or parts of them. `==` does not work: triggers lack it, and cron's fields ignore the step of a range."""
    match new:
        case _ if type(new) is not type(old):
            return False
        case BaseTrigger():
            return _are_alike(new.__getstate__(), old.__getstate__(), made_after)
        case dict():
            keys = new.keys() - {"start_date"} if _has_default_start(new, made_after) else new.keys()
            return new.keys() == old.keys() and all(_are_alike(new[key], old[key], made_after) for key in keys)
        case list() | tuple():
            return len(new) == len(old) and all(
                _are_alike(one, other, made_after) for one, other in zip(new, old, strict=True)
            )
        case BaseField() | tzinfo():
            return str(new) == str(old)
        case _:
            return bool(new == old)


def _has_default_start(state: dict[str, Any], made_after: float) -> bool:
    """Return whether this is an interval trigger without `start_date`. APScheduler gives it the start "now plus one interval"."""
    match state:
        case {"interval": timedelta() as interval, "start_date": datetime() as start} if start.microsecond:
            return made_after <= (start.astimezone(UTC) - interval).timestamp() <= datetime.now(UTC).timestamp()
        case _:
            return False


def _follows_trigger(job: Job) -> bool:
    """Return whether the job's next run is the one that its trigger names, and not a `next_run_time` that the program chose."""
    trigger, jitter = _without_jitter(job.trigger)
    run = job.next_run_time.astimezone(UTC)
    earliest, latest = (
        trigger.get_next_fire_time(None, time) for time in (run - jitter - _ROUNDING, datetime.now(UTC))
    )
    return (
        earliest is not None
        and earliest - _ROUNDING <= run
        and (latest is None or run <= latest.astimezone(UTC) + jitter + _ROUNDING)
    )


def _without_jitter(trigger: Any) -> tuple[Any, timedelta]:
    """Return a copy of the trigger that has no jitter, and the most that the jitter adds."""
    plain, jitter = copy(trigger), timedelta(seconds=getattr(trigger, "jitter", None) or 0)
    if jitter:
        plain.jitter = None
    if parts := [_without_jitter(part) for part in getattr(trigger, "triggers", ())]:
        plain.triggers = [part for part, _ in parts]
        jitter += max(most for _, most in parts)
    return plain, jitter
