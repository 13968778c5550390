"""Keeps a call from guessing about records that another version of the class has stored (records.py)."""

from collections.abc import Iterator
from contextlib import contextmanager

from redpaxos.paxos.machines.bytecode import mentioned_names
from redpaxos.paxos.machines.records import Mismatch, set_attribute
from redpaxos.paxos.machines.unreadable import Unreadable

_COPYING = frozenset({"replace", "evolve", "copy", "deepcopy"})


def why_ambiguous(
    used: list[Mismatch], before: dict[int, object], after: dict[int, object], kind: type, method: str
) -> str:
    """Return why a call may have lost undeclared attributes; empty if it has not.

    `before` and `after` have the objects in the places that it has used, by id. A new record that comes from
    `replace(row)` should keep the row's undeclared attributes, and one from `Row(...)` must not. They look alike.
    """
    new_kinds = {type(after[number]) for number in after.keys() - before.keys()}
    for mismatch in used:
        record = type(mismatch.record)
        if not mismatch.undeclared or record not in new_kinds:
            continue
        if id(mismatch.record) not in after or _COPYING & mentioned_names(kind, method, frozenset({record})):
            return (
                f"a stored {record.__name__} has the attribute {min(mismatch.undeclared)!r}, which this version of the "
                f"class lacks, and a new {record.__name__} may or may not be meant to keep it: change the stored one "
                "in place, remove it in a call of its own, or deploy a version that has the attribute"
            )
    return ""


def why_unstored(mismatch: Mismatch, name: str) -> str:
    """Return why a read cannot have this attribute."""
    return (
        f"the attribute {name!r} of a {type(mismatch.record).__name__} is not stored yet, and may differ at each load: "
        "first use the row in a method that is no read"
    )


@contextmanager
def hiding_unstored(used: list[Mismatch], uses: list[str]) -> Iterator[None]:
    """Put placeholders in place of the attributes that are not stored yet."""
    hidden = [(one, name, getattr(one.record, name)) for one in used for name in one.unstored]
    for mismatch, name, _ in hidden:
        set_attribute(mismatch.record, name, Unreadable(why_unstored(mismatch, name), uses))
    try:
        yield
    finally:
        for mismatch, name, value in hidden:
            set_attribute(mismatch.record, name, value)
