"""Find where two objects of a replicated class differ.

This is independent of the runner's own comparison, so it also finds differences that the runner misses.
"""

from collections import OrderedDict, deque
from collections.abc import Iterator
from dataclasses import is_dataclass
from datetime import time
from enum import Enum
from functools import cached_property
from pathlib import PurePath
from types import MemberDescriptorType
from typing import Any

from msgspec import Struct

from redpaxos.classes.unreadable import Unreadable
from redpaxos.classes.values import SIMPLE

_VALUES = (*SIMPLE, int, Enum, time, PurePath, range)
_TEXT_LENGTH = 80


def first_difference(before: object, after: object) -> str:
    """Describe the first difference by its field, its path and both values. Return "" if the objects are equal."""
    fields_after = _attributes(after)
    for field, value in _attributes(before).items():
        old = dict(_contents(value, field, ()))
        new = dict(_contents(fields_after.get(field), field, ()))
        for path in old | new:
            if old.get(path) != new.get(path):
                was, becomes = (contents.get(path, "absent")[:_TEXT_LENGTH] for contents in (old, new))
                return f"field {field!r}: {path} is {was}, and {becomes} after a reload"
    return ""


def _attributes(owner: object) -> dict[str, object]:
    """Return the slots and other attributes of an object, without cached properties."""
    members = {name: member for base in reversed(type(owner).__mro__) for name, member in vars(base).items()}
    slots = [name for name, member in members.items() if isinstance(member, MemberDescriptorType)]
    names = sorted({*slots, *getattr(owner, "__dict__", ())})
    kept = [name for name in names if not isinstance(members.get(name), cached_property) and not name.endswith("__")]
    return {name: getattr(owner, name) for name in kept if hasattr(owner, name)}


def _contents(value: Any, path: str, ancestors: tuple[int, ...]) -> Iterator[tuple[str, str]]:
    """Yield the path and string form of a value and of each nested value. An opaque object is shown as its type."""
    if type(value) is Unreadable:
        yield path, "unreadable"
        return
    if isinstance(value, _VALUES):
        # Python limits the length of a decimal integer.
        yield path, hex(value) if isinstance(value, int) and value.bit_length() > 64 else repr(value)
        return
    yield path, f"a {value.__class__.__qualname__}"
    if id(value) in ancestors:
        return
    ancestors = (*ancestors, id(value))
    for step, part in _parts(value, ancestors):
        yield from _contents(part, path + step, ancestors)


def _parts(value: Any, ancestors: tuple[int, ...]) -> Iterator[tuple[str, object]]:
    """Yield the direct children of a value, each with its path segment."""
    if is_dataclass(value) or isinstance(value, Struct) or hasattr(type(value), "__attrs_attrs__"):
        yield from ((f".{name}", part) for name, part in _attributes(value).items())
    elif isinstance(value, dict | frozendict):
        # `dict.items` keeps the runner from counting every entry as used by the next call.
        entries = value.items() if isinstance(value, OrderedDict | frozendict) else dict.items(value)
        for index, (key, part) in enumerate(entries):
            yield f".keys()[{index}]", key
            yield f"[{key!r}]" if type(key) is str else f".values()[{index}]", part
    elif isinstance(value, set | frozenset):
        yield from _parts(sorted(value, key=lambda item: list(_contents(item, "", ancestors))), ancestors)
    elif isinstance(value, list | tuple | deque):
        yield ".maxlen", getattr(value, "maxlen", None)
        yield from ((f"[{index}]", part) for index, part in enumerate(value))
