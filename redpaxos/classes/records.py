"""Builds a record from its stored attributes, without calling its constructor.

A record's *hook* is its `__post_init__`. The hook already ran when the record was created, so it runs again only to
derive attributes that were not stored. That second run never changes a stored value.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any, get_origin

from msgspec import NODEFAULT, Struct
from msgspec.structs import force_setattr

from redpaxos.classes.copy_hooks import add_copy_hooks
from redpaxos.classes.values import (
    STORABLE,
    attributes_of,
    declared_fields,
    is_record,
    is_same,
    own_attributes,
)


class Mismatch(Struct):
    """How a loaded record differs from what is stored."""

    record: object
    # The encoded attributes that this version of the class does not declare.
    undeclared: dict[str, bytes]
    # The attributes that are not stored yet and may differ on the next load, as with `uuid4`.
    unstored: list[str]


Unknown = dict[int, Mismatch]
"""The mismatches of loaded records, by the id of the record."""


@cache
def hook_of(kind: type) -> str:
    """Return the name of a record's hook, or an empty string if it has none."""
    return next((name for name in ("__post_init__", "__attrs_post_init__") if hasattr(kind, name)), "")


@cache
def runs_code(kind: type) -> bool:
    """Return whether msgspec would run user code to decode a record."""
    has_validator = any(field.validator for field in getattr(kind, "__attrs_attrs__", ()))
    return has_validator or bool(hook_of(kind)) or hasattr(kind, "__attrs_pre_init__")


def why_underived(error: BaseException) -> str:
    """Return the reason to reject a call that missed an attribute which a hook may derive, or an empty string."""
    if not isinstance(error, AttributeError):
        return ""
    kind: type = type(error.obj)
    if not is_record(kind) or not hook_of(kind):
        return ""
    return (
        f"a {kind.__name__} lacks the attribute {error.name!r}: if {hook_of(kind)} should derive it for stored "
        "records, annotate it as a field of that class, or make it a cached_property"
    )


def build_record(
    kind: Any,
    load: Callable[[Unknown], dict[str, object]],
    undeclared: dict[str, bytes],
    absent: list[str] | None,
    unknown: Unknown,
    *,
    is_complete: bool = False,
) -> object:
    """Return a record with the attributes that `load` decodes.

    `is_complete` means that the record was stored with all its attributes, so the hook derives only new fields. Before
    release 15, no record said so. `absent` then lists the attributes that a method has deleted. It is None if the
    record was stored without its derived attributes.
    """
    stored = load(unknown)
    record = _with_defaults(kind, stored)
    fields = declared_fields(kind)
    lacking = [name for name in fields if name not in stored]
    unstored = [name for name in lacking if not _is_repeatable(fields[name].default_factory)]
    if hook_of(kind) and (lacking or absent is None or (not is_complete and _would_derive(kind, load, absent))):
        _derive(record, load, unknown)
        # An attribute that a method has deleted stays deleted.
        deleted = attributes_of(record).keys() - stored.keys() if is_complete else set(absent or ())
        for name in deleted.difference(fields):
            remove_attribute(record, name)
        if derived := {name: value for name, value in attributes_of(record).items() if name not in stored}:
            rebuilt = _with_defaults(kind, load({}))
            _derive(rebuilt, load, {})
            unstored += [name for name in derived if not is_same(derived[name], getattr(rebuilt, name, None))]
    for name in lacking:
        if not hasattr(record, name):
            raise TypeError(f"the stored record lacks the attribute {name!r}, which has no default")
    if undeclared:
        add_copy_hooks(kind)
    if undeclared or unstored:
        unknown[id(record)] = Mismatch(record, undeclared, sorted(set(unstored)))
    return record


def set_attribute(record: Any, name: str, value: object) -> None:
    """Force an attribute to a value, even if the record is frozen or has a validator."""
    if not isinstance(record, Struct):
        object.__setattr__(record, name, value)
    elif name in record.__struct_fields__:
        force_setattr(record, name, value)
    else:
        vars(record)[name] = value


def remove_attribute(record: Any, name: str) -> None:
    """Remove an undeclared attribute if it exists, even if the record is frozen."""
    getattr(record, "__dict__", {}).pop(name, None)
    if name in own_attributes(record):
        object.__delattr__(record, name)


def _with_defaults(kind: Any, stored: dict[str, object]) -> object:
    attributes = {}
    for name, field in declared_fields(kind).items():
        if name in stored:
            attributes[name] = stored[name]
        elif not field.required:
            attributes[name] = field.default if field.default_factory is NODEFAULT else field.default_factory()
    if issubclass(kind, Struct):
        # A Struct cannot be created without its constructor, so instantiate a subclass that has no hook.
        record = _without_hook(kind)(**attributes)
        vars(object)["__class__"].__set__(record, kind)
    else:
        record = object.__new__(kind)
    for name, value in (attributes | stored).items():
        set_attribute(record, name, value)
    return record


@cache
def _without_hook(kind: Any) -> Any:
    return type(kind)("WithoutHook", (kind,), {"__post_init__": lambda _: None}) if hook_of(kind) else kind


def _would_derive(kind: type, load: Callable[[Unknown], dict[str, object]], absent: list[str]) -> bool:
    """Return whether the hook adds an attribute to a stored record. The hook runs on a copy, which is discarded."""
    stored = load({})
    trial = _with_defaults(kind, stored)
    _run_hook(trial)
    return bool(own_attributes(trial).keys() - stored.keys() - set(absent))


def _run_hook(record: Any) -> None:
    # A check that passed when the record was created may fail now. That matters only to a call that uses an attribute
    # which is then missing (why_underived).
    with suppress(Exception):
        getattr(record, hook_of(record.__class__))()


def _derive(record: Any, load: Callable[[Unknown], dict[str, object]], unknown: Unknown) -> None:
    """Run the record's `__post_init__`, then restore each stored attribute that it changed."""
    _run_hook(record)
    for name, value in load({}).items():
        # A hook may give private attributes to the records in a declared attribute.
        if not is_same(value, getattr(record, name, ...), with_private=name.startswith("_")):
            set_attribute(record, name, load(unknown)[name])


def _is_repeatable(factory: Any) -> bool:
    """Return whether a default factory is guaranteed to return the same value on every call."""
    factory = get_origin(factory) or factory
    if isinstance(factory, type) and is_record(factory):
        fields = declared_fields(factory).values()
        return not hook_of(factory) and all(_is_repeatable(field.default_factory) for field in fields)
    return factory is NODEFAULT or (isinstance(factory, type) and factory in STORABLE)
