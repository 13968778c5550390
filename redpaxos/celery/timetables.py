"""Compare and evaluate the timetables of Celery's entries consistently across hosts."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from hashlib import blake2b
from logging import getLogger
from typing import Any

from redpaxos.support.text import printable

CLOCK_ERROR = timedelta(minutes=1)
"""The tolerated clock skew. A task sent by the host whose clock is ahead must not be due again on another host."""
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")  # A memory address in a repr differs from process to process.

_log = getLogger(__name__)


def timetable_of(entry: Any, zone: tzinfo) -> str:
    """Return the digest of an entry's timetable and time zone.

    The digest covers the class and the arguments with which Celery pickles the timetable, because those do not change
    with Celery's version.
    """
    return digest((entry.schedule.__reduce__()[:2], str(zone)))


def zone_of(entry: Any, zone: tzinfo) -> tzinfo:
    """Return the time zone in which Celery evaluates the entry's timetable.

    Celery finds the next run by adding days to the time of the last run. If that time had the UTC offset of another
    zone or DST period, the result would be an hour off.
    """
    if not entry.schedule.nowfun:
        return zone
    return entry.default_now().tzinfo or zone  # The timetable has its own clock, which may be in another zone.


def is_ahead(name: Any, sent_at: datetime, now: datetime) -> bool:
    """Return whether a task's last run is so far in the future that it must come from a wrong clock.

    If so, log a warning.
    """
    is_in_future = sent_at.astimezone(UTC) > now + CLOCK_ERROR
    if is_in_future:
        _log.warning(
            "task %.100s was last sent at %s, which is in the future: it counts as sent now", one_line(name), sent_at
        )
    return is_in_future


def is_due(entry: Any) -> bool:
    """Return whether the entry is due now."""
    with suppress(Exception):  # The agenda logs a timetable that cannot be evaluated.
        return bool(entry.is_due()[0])
    return False


def aware(time: datetime) -> datetime:
    """Make a time timezone-aware, assuming UTC if it is naive, as Celery does."""
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def one_line(value: object) -> str:
    """Format a name or an error as one log line, because users of Django's admin could inject line breaks."""
    return printable(" ".join(str(value).split()))


def digest(value: Any) -> str:
    """Return a short digest of the value's repr, which is the same in every process."""
    return blake2b(_ADDRESS.sub("", repr(value)).encode(), digest_size=8).hexdigest()
