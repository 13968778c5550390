"""Builds a record from its stored attributes, without calling its constructor.

A record's *hook* is its `__post_init__`. The hook already ran when the record was created, so it runs again only to
derive attributes that were not stored. That second run never changes a stored value.
"""

import builtins
from collections.abc import Callable
from functools import cache
from types import FunctionType
from typing import Any, get_origin

from msgspec import NODEFAULT, Struct
from msgspec.structs import force_setattr

from redpaxos.classes.bytecode import assigned_names
from redpaxos.classes.copy_hooks import add_copy_hooks
from redpaxos.classes.values import (
    STORABLE,
    attributes_of,
    declared_fields,
    is_record,
    is_same,
    own_attributes,
    undeclared_slots,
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


def underived(record: Any) -> list[str]:
    """Return the undeclared attributes that the hook may assign, but that this record does not have."""
    kind = record.__class__
    assigned = assigned_names(kind, hook_of(kind))
    if not hasattr(record, "__dict__"):
        assigned = assigned.intersection(undeclared_slots(kind))
    return sorted(assigned.difference(own_attributes(record), declared_fields(kind)))


def build_record(
    kind: Any,
    load: Callable[[Unknown], dict[str, object]],
    undeclared: dict[str, bytes],
    absent: list[str] | None,
    unknown: Unknown,
) -> object:
    """Return a record with the attributes that `load` decodes.

    `absent` is what underived() returned when the record was stored. It is None if the record was stored without its
    derived attributes.
    """
    stored = load(unknown)
    record = _with_defaults(kind, stored)
    fields = declared_fields(kind)
    lacking = [name for name in fields if name not in stored]
    unstored = [name for name in lacking if not _is_repeatable(fields[name].default_factory)]
    if hook_of(kind) and (lacking or absent is None or set(underived(record)).difference(absent)):
        _derive(record, load, unknown)
        # An attribute that a method has deleted stays deleted.
        for name in set(absent or ()).difference(fields):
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


def _derive(record: Any, load: Callable[[Unknown], dict[str, object]], unknown: Unknown) -> None:
    """Run the record's `__post_init__`, then restore each stored attribute that it changed."""
    try:
        getattr(record, hook_of(record.__class__))()
    except Exception as error:
        # A check that passed when the record was created may fail now. That matters only if an attribute is missing.
        if lacking := underived(record):
            raise TypeError(f"the attribute {lacking[0]!r} was not stored, and cannot be derived: {error}") from None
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
    if type(factory) is FunctionType and not factory.__closure__:
        # Such as `lambda: Decimal("0")` or `lambda: list(ROLES)`, but not `lambda: date.today()`.
        code = factory.__code__
        names = vars(builtins) | factory.__globals__
        used = [*code.co_consts, *(names.get(name, ...) for name in code.co_names)]
        return all(_is_repeatable(one) if isinstance(one, type) else _is_data(one) for one in used)
    return factory is NODEFAULT or (isinstance(factory, type) and factory in STORABLE)


def _is_data(value: object) -> bool:
    return type(value) in STORABLE
