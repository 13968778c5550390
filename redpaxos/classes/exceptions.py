"""Serializes an exception raised by a method of a replicated class, so that the caller can reconstruct it.

The details are the exception's classes, its `args`, its attributes and, for a group, its members. Each value is encoded
like an argument (redpaxos/classes/passing.py), using the annotation of the same name in the class or its
`__init__`. A value that would not round-trip is omitted, and marked as such in the details.
"""

from contextlib import suppress
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any

from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.classes.declarations import class_hints
from redpaxos.classes.passing import Passed
from redpaxos.machines.raised import Raised

VALUE_BYTES = 16 * 1024
"""Larger attributes are omitted."""

DETAILS_BYTES = 256 * 1024
"""If the details are larger, the exception is sent without them."""

ARGUMENTS = Passed("the arguments of an exception", tuple[Any, ...], is_exact=True)


class Details(Struct, frozen=True, array_like=True):
    """The serialized form of an exception."""

    raised: Raised
    # The module and qualified name of each class in its MRO.
    classes: list[tuple[str, str]]
    # Its encoded `args` and attributes. None marks an omitted value.
    arguments: bytes | None
    attributes: dict[str, bytes | None]
    members: list[Details]


def details_of(error: BaseException) -> Details | None:
    """Return the details of any exception, or None if they are too large or cannot be read."""
    # An exception's properties are user code, which may raise anything.
    with suppress(BaseException):
        details = _details(error)
        if len(encode(details)) <= DETAILS_BYTES:
            return details
    return None


@lru_cache(maxsize=1024)
def attribute_of(kind: type, name: str) -> Passed:
    """Return the annotation of an exception's attribute, or `Any` if it has none that msgspec supports."""
    what = f"attribute {name!r}"
    # The annotations in the body of the class come first, then those of each `__init__`.
    for place in (kind, *(vars(base).get("__init__") for base in kind.__mro__)):
        with suppress(KeyError, NameError, TypeError):
            return Passed(what, class_hints(place)[name], is_exact=True)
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
    """Return an exception's attributes, including those in slots, such as the `errno` and `filename` of an OSError."""
    members = [item for base in type(error).__mro__ for item in vars(base).items()]
    slots = [name for name, member in members if isinstance(member, MemberDescriptorType)]
    # The notes from add_note() are the only dunder attribute that is sent.
    names = [name for name in (*slots, *vars(error)) if name == "__notes__" or not name.startswith("__")]
    if isinstance(error, BaseExceptionGroup):
        # These two are passed to the group's constructor.
        names = [name for name in names if name not in ("message", "exceptions")]
    return {name: getattr(error, name) for name in names if hasattr(error, name)}


def _encoded(annotation: Passed, value: object) -> bytes | None:
    """Return a value's encoding, or None if it must be omitted."""
    try:
        encoded = annotation.encode(value)
    except TypeError:
        return None
    return encoded if len(encoded) <= VALUE_BYTES else None
