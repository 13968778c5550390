"""Convert a user's duration to seconds. Public functions do this conversion; all other functions take seconds."""

from datetime import timedelta
from typing import overload


@overload
def to_seconds(duration: float | timedelta) -> float: ...
@overload
def to_seconds[T](duration: T | timedelta) -> T | float: ...
def to_seconds(duration: object) -> object:
    """Return a timedelta as seconds, and anything else unchanged, for the caller to check."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


class DefaultTimeout(float):
    """A timeout that no caller has chosen. A write with such a timeout is not retried after a definite refusal."""
