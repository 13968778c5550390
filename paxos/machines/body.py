"""What the body of a replicated class holds besides its state: constants, and objects without an annotation."""

from array import array
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import copy
from enum import Enum
from functools import cached_property, partial
from inspect import getattr_static
from io import BytesIO, StringIO
from itertools import islice
from typing import Any, ClassVar, Final, get_args, get_origin, get_type_hints

from redpaxos.paxos.machines.bytecode import assigned_names, class_attribute_names, code_of_call, written_names
from redpaxos.paxos.machines.cached import WatchedProperty
from redpaxos.paxos.machines.literals import is_literal
from redpaxos.paxos.machines.lookups import Lookups
from redpaxos.paxos.machines.memos import is_memo_table
from redpaxos.paxos.machines.values import SCALARS, describe, is_data, is_mutable, is_record, parts_of

# A larger table with an upper-case name is not compared if a method only looks things up, because that is slow.
_CONSTANT_ITEM_COUNT = 100
_BUFFERS = (StringIO, BytesIO)
_REFILLABLE = (dict, set, list, deque, bytearray, array, *_BUFFERS)
_ADVICE = "its type to replicate it, or ClassVar to keep it in one process"
_CLASS_ADVICE = "change a field of the instance to replicate it, or annotate it as ClassVar to keep it in one process"


def field_hints(kind: type) -> dict[str, Any]:
    """Return the annotation of each field of a class."""
    hints = get_type_hints(kind, include_extras=True)
    return {
        name: Final[Any] if hint is Final else hint
        for name, hint in hints.items()
        if ClassVar not in (hint, get_origin(hint))
    }


class Constants:
    """The fields that are `Final` or upper-case, have a literal in the body, and are assigned by no method."""

    def __init__(self, instance: object) -> None:
        kind: type = type(instance)
        hints = field_hints(kind)
        final = {name for name, hint in hints.items() if get_origin(hint) is Final}
        named = {name for name in hints if name in final or name.isupper()}
        # A value that `__init__` has set is state.
        named = {name for name in named if getattr(kind, name, ...) == getattr(instance, name)}
        # So is a computed one, such as a random salt, which the next process would not have.
        named = {name for name in named if is_literal(kind, name)}
        assigned = (assigned_names(kind, method) for method in dir(kind) if named and not method.startswith("_"))
        # These follow the code until a call changes them: `rows: Final[dict] = {}` is state after all.
        self.presumed = named.difference(*assigned)
        # These follow the code whatever is stored.
        self.certain = {
            name
            for name in self.presumed & final
            if not any(is_mutable(part.__class__) for part in parts_of(getattr(instance, name)))
        }


class BodyWatch:
    """Finds a change to an attribute of the class or of a row's class. Only this process would have that change."""

    def __init__(self, kind: type) -> None:
        self._kind = kind
        hints = get_type_hints(kind)
        self._names = [name for name in dir(kind) if name not in hints and _may_be_state(kind, name)]
        self._large = {name for name in self._names if name.isupper() and _is_large(kind, name)}
        self._by_method: dict[str, list[Callable[[], Callable[[], str]]]] = {}
        classes = _with_row_classes(kind)
        self._hints = {base: classes.get(base, classes[one]) for one in classes for base in one.__mro__[:-1]}
        self._memo_tables = set(_memo_tables(classes))
        self._bodies = list(map(vars, self._hints))
        for row in self._hints.keys() - kind.__mro__:
            _watch_cached_properties(row)

    def sizes(self) -> list[int]:
        """Return the number of attributes of each class, for remove_added()."""
        return [*map(len, self._bodies)]

    def remove_added(self, sizes: list[int]) -> list[str]:
        """Remove the state that was added to the classes since they had these sizes, and return why."""
        if sizes == self.sizes():
            return []
        reasons = []
        for (kind, hints), size in zip(self._hints.items(), sizes, strict=True):
            for name in list(vars(kind))[size:]:
                if ClassVar not in (hints.get(name), get_origin(hints.get(name))) and _may_be_state(kind, name):
                    delattr(kind, name)
                    reasons.append(_why_not_stored(kind, name))
        return reasons

    def before(self, method: str) -> list[Callable[[], str]]:
        """Return functions to call after a method. Each restores one attribute and returns why, if it has changed."""
        if method not in self._by_method:
            self._by_method[method] = [
                partial(_memo_undoer if (kind, name) in self._memo_tables else _undoer, kind, name, reason)
                for kind, name, reason in self._watched(method)
            ]
        return [start() for start in self._by_method[method]]

    def _watched(self, method: str) -> Iterator[tuple[type, str, str]]:
        """Yield the class and name of each attribute that a method may change, with the reason to reject that."""
        classes = _with_row_classes(self._kind)
        codes = code_of_call(list(classes), method)
        mentioned = {name for code in codes for name in code.co_names}
        written = {name for code in codes for name in written_names(code)}
        lookups = Lookups(codes, self._kind)

        def may_change(kind: type, name: str) -> bool:
            return name in written or lookups.may_change(name, getattr(kind, name))

        for name in self._names:
            # A buffer that the method does not mention may belong to a logger.
            is_always_watched = not name.isupper() and not isinstance(getattr(self._kind, name), _BUFFERS)
            if may_change(self._kind, name) if name in self._large else is_always_watched or name in mentioned:
                yield self._kind, name, f"field {name!r} needs an annotation in the body of the class: {_ADVICE}"
        for kind, hints in classes.items():
            through_class = {name for code in codes for name in class_attribute_names(code, kind)}
            names = through_class.intersection(field_hints(kind))
            if kind is not self._kind:
                names |= mentioned.difference(hints)
            for name in sorted(names.intersection(dir(kind))):
                if _may_be_state(kind, name) and (may_change(kind, name) or isinstance(getattr(kind, name), Iterator)):
                    yield kind, name, _why_not_stored(kind, name)


def _why_not_stored(kind: type, name: str) -> str:
    return f"the class attribute {kind.__name__}.{name} is not stored: {_CLASS_ADVICE}"


def _with_row_classes(kind: type) -> dict[type, dict[str, Any]]:
    """Return the annotations of a class, of the records that they lead to, and of those records' subclasses."""
    classes = {kind: get_type_hints(kind)}
    waiting = list(field_hints(kind).values())
    for hint in waiting:
        waiting += get_args(hint)
        row = get_origin(hint) or hint
        if isinstance(row, type) and is_record(row) and row not in classes:
            # A subclass that is never stored may have annotations that cannot be resolved.
            with suppress(Exception):
                classes[row] = get_type_hints(row)
                waiting += [*classes[row].values(), *row.__subclasses__()]
    return classes


def _memo_tables(classes: dict[type, dict[str, Any]]) -> Iterator[tuple[type, str]]:
    fields = {name for hints in classes.values() for name in hints}
    for kind in classes:
        dicts = [name for name in dir(kind) if type(getattr_static(kind, name, None)) is dict]
        for name in dicts:
            is_watched = name not in fields and _may_be_state(kind, name)
            is_memo = is_watched and is_memo_table(list(classes), name, fields)
            if is_memo and not _has_mutable_data(tuple(getattr(kind, name).values()), kind):
                yield kind, name


def _may_be_state(kind: type, name: str) -> bool:
    if name.startswith(("__", "_is_")) or _is_named_cache(name):
        return False
    value = getattr_static(kind, name, None)
    return is_data(value, kind) and not hasattr(type(value), "__get__")


def _is_named_cache(name: str) -> bool:
    return not {"cache", "cached", "memo"}.isdisjoint(name.lower().split("_"))


def _watch_cached_properties(kind: type) -> None:
    for name, value in list(vars(kind).items()):
        if type(value) is cached_property and not _is_named_cache(name):
            setattr(kind, name, WatchedProperty(value, name))


def _is_large(kind: type, name: str) -> bool:
    # An entry of a dict is described by its key and its value.
    return len(describe(getattr(kind, name), kind)) > 2 * _CONSTANT_ITEM_COUNT + 1


def _undoer(kind: type, name: str, reason: str) -> Callable[[], str]:
    """Return a function that restores a class attribute and returns the reason, if the attribute has changed."""
    value = getattr(kind, name)
    described = [value]
    copies: list[tuple[Any, Any]] = []
    if type(value) not in SCALARS:
        described = describe(value, kind)
        holders = [vars(value)] if hasattr(value, "__dict__") and not isinstance(value, Enum) else []
        # msgspec may not understand the annotations of a record that is no field. A closed buffer has no copy.
        with suppress(NameError, TypeError, ValueError):
            parts = parts_of([value, holders])
            parts += [getattr(part, "__dict__", None) for part in parts if is_record(part.__class__)]
            copies = [(part, copy(part)) for part in parts if isinstance(part, _REFILLABLE)]

    def undo() -> str:
        current = getattr(kind, name, None)
        if describe(current, kind) == described:
            return ""
        if value is None and not is_data(current, kind) and not callable(current):
            # A logger, client or compiled pattern was created on first use.
            return ""
        setattr(kind, name, value)
        for container, former in copies:
            _refill(container, former)
        return reason

    return undo


def _memo_undoer(kind: type, name: str, reason: str) -> Callable[[], str]:
    """Like `_undoer`, but allow new entries unless they are mutable data, in which a later call could keep state."""
    table = getattr(kind, name)
    size = len(table)

    def undo() -> str:
        added = islice(reversed(table), max(0, len(table) - size))
        mutable = [key for key in added if _has_mutable_data(table[key], kind)]
        for key in mutable:
            del table[key]
        return reason if mutable else ""

    return undo


def _has_mutable_data(value: object, kind: type) -> bool:
    return any(is_mutable(part.__class__) and is_data(part, kind) for part in parts_of(value))


def _refill(container: Any, former: Any) -> None:
    if isinstance(former, _BUFFERS):
        # A buffer cannot be opened again.
        with suppress(ValueError):
            container.__setstate__(former.__getstate__())
    elif isinstance(former, array):
        container[:] = former
    else:
        container.clear()
        refill = container.update if isinstance(container, dict | set) else container.extend
        refill(former)
