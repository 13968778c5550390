"""Prevents a read from depending on a record attribute that is not stored yet (records.py)."""

from collections.abc import Iterator
from contextlib import contextmanager

from redpaxos.classes.records import Mismatch, set_attribute
from redpaxos.classes.unreadable import Unreadable


def why_unstored(mismatch: Mismatch, name: str) -> str:
    """Return the error message for a read that uses an attribute that is not stored yet."""
    return (
        f"the attribute {name!r} of a {type(mismatch.record).__name__} is not stored yet, and may differ at each load: "
        "first use the row in a method that is no read"
    )


@contextmanager
def hiding_unstored(used: list[Mismatch], uses: list[str]) -> Iterator[None]:
    """Temporarily replace the attributes that are not stored yet with placeholders."""
    hidden = [(one, name, getattr(one.record, name)) for one in used for name in one.unstored]
    for mismatch, name, _ in hidden:
        set_attribute(mismatch.record, name, Unreadable(why_unstored(mismatch, name), uses))
    try:
        yield
    finally:
        for mismatch, name, value in hidden:
            set_attribute(mismatch.record, name, value)
