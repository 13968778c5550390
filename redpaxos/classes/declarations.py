"""Reads the annotations of a replicated class, and refuses a class that leaves open whether an attribute is stored.

A *field* is stored, and a `ClassVar` is not. An attribute without an annotation is not stored either, so it must be a
constant, or a library's object such as a logger.
"""

from annotationlib import Format
from collections.abc import Iterator, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from types import NoneType
from typing import Annotated, Any, ClassVar, Final, get_args, get_origin, get_type_hints, is_typeddict

from redpaxos.classes.records import hook_of
from redpaxos.classes.values import describe, is_mutable, is_named_tuple, is_record
from redpaxos.protocol.errors import ConfigurationError

# `Annotated[str, "stored"]` needs no import from this package.
_STORED = "stored"
# Under a lower-case name, these look like the initial value of a field.
_INITIAL_TYPES = (int, float, str, bytes, bool, NoneType, tuple)
_CONTAINERS = (MutableMapping, MutableSequence, MutableSet)
_PROTOCOL_FLAGS = ("_is_protocol", "_is_runtime_protocol")


class AmbiguousClassError(ConfigurationError):
    """A replicated class does not say whether an attribute is stored."""


def class_hints(kind: object) -> dict[str, Any]:
    """Return the annotations of a class or of its `__init__`."""
    # An annotation may use names that are imported only for type checkers.
    return get_type_hints(kind, include_extras=True, format=Format.FORWARDREF)


def class_variables(kind: type) -> set[str]:
    """Return the names that a class annotates as `ClassVar`."""
    return {name for name, hint in class_hints(kind).items() if _is_class_variable(hint)}


def field_hints(kind: type) -> dict[str, Any]:
    """Return the annotation of each field of a class."""
    return {name: hint for name, hint in class_hints(kind).items() if not _is_class_variable(hint)}


def _is_class_variable(hint: Any) -> bool:
    return ClassVar in (hint, get_origin(hint))


def record_classes(kind: type) -> list[type]:
    """Return the record classes that the fields of a class can hold, with their subclasses."""
    found: list[type] = []
    waiting = list(field_hints(kind).values())
    for hint in waiting:
        waiting += get_args(hint)
        held = get_origin(hint) or hint
        has_fields = isinstance(held, type) and (is_record(held) or is_named_tuple(held) or is_typeddict(held))
        if has_fields and held not in found:
            # A subclass that is never stored may have annotations that cannot be resolved.
            with suppress(Exception):
                waiting += [*field_hints(held).values(), *held.__subclasses__()]
                found.append(held)
    return [held for held in found if is_record(held) and held is not kind]


def is_internal(name: str) -> bool:
    """Return whether Python or a library maintains the class attribute with this name."""
    return name.startswith("__") or name in _PROTOCOL_FLAGS


def is_mutable_data(value: object, owner: type) -> bool:
    """Return whether a class attribute is or contains data that a method could change in place."""
    if hasattr(type(value), "__get__"):
        return False
    # A description has the type and size of each object that holds data, and only the type of a library's object.
    described = describe(value, owner)
    holders = [part[0] for part in described if type(part) is tuple and len(part) == 2]
    has_container = any(isinstance(part, type) and issubclass(part, _CONTAINERS) for part in described)
    return has_container or any(map(is_mutable, holders))


def require_unambiguous(instance: object) -> None:
    """Raise AmbiguousClassError unless it is clear which attributes are stored. The error names all that are not."""
    names: dict[str, list[str]] = {}
    for name, annotation in dict(_ambiguities(instance)).items():
        names.setdefault(annotation, []).append(name)
    if names:
        advice = "; ".join(f"{', '.join(group)} with {annotation}" for annotation, group in names.items())
        raise AmbiguousClassError(
            f"an attribute needs an annotation that says whether it is stored. For state, annotate {advice}. A "
            "value that is computed once, such as a random salt, is state too. For a cache, or a constant that the "
            "code spells out, use ClassVar[...], which always takes its value from the code"
        )


def _ambiguities(instance: object) -> Iterator[tuple[str, str]]:
    """Yield the name of each ambiguous attribute, and the annotation that would store it."""
    kind = type(instance)
    hints = class_hints(kind)
    for name in getattr(instance, "__dict__", ()):
        if name not in hints:
            yield f"{kind.__name__}.{name}", _annotation_for(name)
    for name, hint in field_hints(kind).items():
        wrappers = list(_wrappers_of(hint))
        if (name.isupper() or Final in wrappers) and _STORED not in wrappers:
            yield f"{kind.__name__}.{name}", _stored_version_of(hint)
    for name, value in _unannotated(kind):
        if _looks_like_field(name, value) or is_mutable_data(value, kind):
            yield f"{kind.__name__}.{name}", _annotation_for(name)
    for record in record_classes(kind):
        for name, value in _unannotated(record):
            # Such a default would hide that a stored record lacks what a later version of the hook derives.
            if (hook_of(record) and _looks_like_field(name, value)) or is_mutable_data(value, record):
                yield f"{record.__name__}.{name}", "its type"


def _looks_like_field(name: str, value: object) -> bool:
    return type(value) in _INITIAL_TYPES and not name.isupper()


def _unannotated(kind: type) -> list[tuple[str, object]]:
    hints = class_hints(kind)
    attributes = (attribute for base in kind.__mro__ for attribute in vars(base).copy().items())
    return [(name, value) for name, value in attributes if name not in hints and not is_internal(name)]


def _wrappers_of(hint: Any) -> Iterator[object]:
    """Yield `Final` and the metadata of `Annotated`, however an annotation nests them."""
    while get_origin(hint) in (Final, Annotated):
        yield from getattr(hint, "__metadata__", [Final])
        hint = get_args(hint)[0]
    yield hint


def _annotation_for(name: str) -> str:
    return f'Annotated[..., "{_STORED}"]' if name.isupper() else "its type"


def _stored_version_of(hint: Any) -> str:
    """Return the annotation that marks a field as stored. `Final` stays, because it affects the field's encoding."""
    if hint is Final:
        return f'Final[Annotated[Any, "{_STORED}"]]'
    return f'Final[Annotated[..., "{_STORED}"]]' if get_origin(hint) is Final else f'Annotated[..., "{_STORED}"]'
