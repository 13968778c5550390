"""Groups: each is one independent sequence of slots.

The replicated log is one group. Each named decree is a group of its own, of which only slot 0 is used. So single-decree
Paxos and the log are the same code. Each membership change is a group that works like a decree.
"""

from typing import Annotated

from msgspec import Meta

GroupName = Annotated[str, Meta(min_length=1, max_length=256)]

LOG = "log"
"""The replicated log of the cluster."""

_DECREE = "decree:"
_MEMBERS = "members:"

FOUNDING = _MEMBERS + "0"
"""The group that decides the cluster id. Number 0 is free for it, because the initial membership is not decided."""


def decree_group(name: str) -> str:
    """Return the group that decides the decree of this name."""
    return _DECREE + name


def decree_name(group: str) -> str:
    """Return the decree's name, or an empty string for any other group."""
    return group.removeprefix(_DECREE) if group.startswith(_DECREE) else ""


def members_group(number: int) -> str:
    """Return the group that decides the membership with this number. It works like a decree."""
    return f"{_MEMBERS}{number}"


def members_number(group: str) -> int:
    """Return the number of the membership that the group decides, or 0 for any other group."""
    digits = group.removeprefix(_MEMBERS)
    return int(digits) if decides_members(group) and digits.isdecimal() else 0


def decides_members(group: str) -> bool:
    """Return whether the group decides a membership."""
    return group.startswith(_MEMBERS)


def is_decree(group: str) -> bool:
    """Return whether only slot 0 of the group is used."""
    return group.startswith((_DECREE, _MEMBERS))
