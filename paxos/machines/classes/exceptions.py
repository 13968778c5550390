"""The details of an exception that a method of a replicated class has raised, for the caller's copy of it.

The details are the exception's classes, its `args`, its attributes and, for a group, its members. Each value travels
like an argument (paxos/machines/classes/passing.py), by the annotation of that name in the class or its `__init__`. A
value that would not arrive as it is stays behind, and the details say so.
"""

from contextlib import suppress
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, get_type_hints

from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.paxos.machines.classes.passing import Passed
from redpaxos.paxos.machines.raised import Raised

VALUE_BYTES = 16 * 1024
"""A larger attribute stays behind."""

DETAILS_BYTES = 256 * 1024
"""An exception with larger details travels without any."""

ARGUMENTS = Passed("the arguments of an exception", tuple[Any, ...], is_exact=True)


class Details(Struct, frozen=True, array_like=True):
    """All that travels of one exception."""

    raised: Raised
    # The module and the qualified name of its class, and of each base in Python's order.
    classes: list[tuple[str, str]]
    # Its encoded `args` and attributes. None stands for a value that stays behind.
    arguments: bytes | None
    attributes: dict[str, bytes | None]
    members: list["Details"]


def details_of(error: BaseException) -> Details | None:
    """Return the details of any exception, or None if they are too large or cannot be read."""
    # An exception's properties are a user's code, which may raise anything.
    with suppress(BaseException):
        details = _details(error)
        if len(encode(details)) <= DETAILS_BYTES:
            return details
    return None


@lru_cache(maxsize=1024)
def attribute_of(kind: type, name: str) -> Passed:
    """Return the annotation of an exception's attribute, which is `Any` unless the class has one that msgspec knows."""
    what = f"attribute {name!r}"
    # The annotations in the body of the class come first, then those of each `__init__`.
    for place in (kind, *(vars(base).get("__init__") for base in kind.__mro__)):
        with suppress(KeyError, NameError, TypeError):
            return Passed(what, get_type_hints(place, include_extras=True)[name], is_exact=True)
    return Passed(what, Any, is_exact=True)


def _details(error: BaseException) -> Details:
    kind: type = type(error)
    attributes = {name: _encoded(attribute_of(kind, name), value) for name, value in _attributes(error).items()}
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return Details(
        raised=Raised.of(error),
        classes=[(base.__module__, base.__qualname__) for base in kind.__mro__],
        arguments=_encoded(ARGUMENTS, error.args),
        attributes=attributes,
        members=[_details(member) for member in members],
    )


def _attributes(error: BaseException) -> dict[str, object]:
    """Return an exception's attributes, also those in slots, such as the `errno` and `filename` of an OSError."""
    members = [item for base in type(error).__mro__ for item in vars(base).items()]
    slots = [name for name, member in members if isinstance(member, MemberDescriptorType)]
    # Of Python's own attributes, only the notes of add_note() travel.
    names = [name for name in (*slots, *vars(error)) if name == "__notes__" or not name.startswith("__")]
    if isinstance(error, BaseExceptionGroup):
        # These two are given when a group is made.
        names = [name for name in names if name not in ("message", "exceptions")]
    return {name: getattr(error, name) for name in names if hasattr(error, name)}


def _encoded(annotation: Passed, value: object) -> bytes | None:
    """Return a value's bytes, or None if it has to stay behind."""
    try:
        encoded = annotation.encode(value)
    except TypeError:
        return None
    return encoded if len(encoded) <= VALUE_BYTES else None
