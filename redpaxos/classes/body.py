"""Finds the fields in a class body, and detects changes to its other attributes, which are not replicated."""

import sys
from array import array
from collections import deque
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from copy import copy
from enum import Enum
from fractions import Fraction
from functools import cached_property, partial
from inspect import getattr_static
from io import BytesIO, StringIO
from pathlib import PurePath
from typing import Any, ClassVar, Final, NamedTuple, get_args, get_origin, get_type_hints

from redpaxos.classes.bytecode import class_attribute_names, code_of_call, written_names
from redpaxos.classes.cached import WatchedProperty
from redpaxos.classes.literals import is_literal
from redpaxos.classes.lookups import Lookups
from redpaxos.classes.values import (
    SCALARS,
    describe,
    held_by,
    holds_data,
    is_data,
    is_mutable,
    is_record,
    parts_of,
)

# Comparing is slow, so a larger table with an upper-case name is skipped if a method only reads from it.
_CONSTANT_ITEM_COUNT = 100
# For the same reason, a larger table is not compared again once changes to it have been tolerated.
_TOLERATED_ITEM_COUNT = 1000
_BUFFERS = (StringIO, BytesIO)
_REFILLABLE = (dict, set, list, deque, bytearray, array, *_BUFFERS)
_ADVICE = "its type to replicate it, or ClassVar to keep it in one process"
_CLASS_ADVICE = "change a field of the instance to replicate it, or annotate it as ClassVar to keep it in one process"
# Since Python 3.14, an annotation may use names that are imported only for type checkers. 3 is `Format.FORWARDREF`.
_HINT_OPTIONS: dict[str, Any] = {"format": 3} if sys.version_info >= (3, 14) else {}


def class_hints(kind: object) -> dict[str, Any]:
    """Return the annotations of a class or of its `__init__`."""
    return get_type_hints(kind, include_extras=True, **_HINT_OPTIONS)


def field_hints(kind: type) -> dict[str, Any]:
    """Return the annotation of each field of a class."""
    hints = class_hints(kind)
    return {
        name: Final[Any] if hint is Final else hint
        for name, hint in hints.items()
        if ClassVar not in (hint, get_origin(hint)) and not _is_unstorable_constant(kind, name, hint)
    }


def _is_unstorable_constant(kind: type, name: str, hint: Any) -> bool:
    """Return whether an attribute is a literal fraction or path. No field can hold one, so it is a `ClassVar`."""
    is_constant = name.isupper() or Final in (hint, get_origin(hint))
    return is_constant and isinstance(getattr(kind, name, None), Fraction | PurePath) and is_literal(kind, name)


class BodyChange(NamedTuple):
    """A change that a call made to a class attribute.

    Class attributes are not stored, so the change either loses state or only updates a harmless cache.
    """

    # Names the attribute and the remedy.
    reason: str
    undo: Callable[[], None] = lambda: None
    has_advanced_iterator: bool = False
    has_overwritten: bool = False
    # Whether lookups alone may have caused the change, as in a defaultdict. This runs the user's factory.
    may_be_lookup: Callable[[], bool] = lambda: False
    # The class and name of a plain dict that only gained new, immutable entries, as a memo table does.
    filled_table: tuple[type, str] | None = None

    def is_lost(self, *, has_stored: bool, returns_none: bool) -> bool:
        """Return whether this change loses state.

        `has_stored` means that the call also changed a field, and `returns_none` that it returned None.

        If `filled_table` is set, the dict may only be a memo table. The call must then be repeated to find out whether
        state is really lost (repeats.py).
        """
        if self.has_advanced_iterator or has_stored:
            return self.has_advanced_iterator
        return self.has_overwritten or (returns_none and not self.may_be_lookup())


Comparison = Callable[[], BodyChange | None]
"""Returns how an attribute has changed since the comparison was created."""


class BodyWatch:
    """Detects changes to attributes of the class or of a row's class, which would exist only in this process."""

    def __init__(self, kind: type) -> None:
        self._kind = kind
        hints = class_hints(kind)
        self._names = [name for name in dir(kind) if name not in hints and _may_be_state(kind, name)]
        self._large = {name for name in self._names if name.isupper() and _is_large(kind, name)}
        self._by_method: dict[str, list[tuple[type, str, str]]] = {}
        classes = _with_row_classes(kind)
        self._hints = {base: classes.get(base, classes[one]) for one in classes for base in one.__mro__[:-1]}
        self._bodies = list(map(vars, self._hints))
        for row in self._hints.keys() - kind.__mro__:
            _watch_cached_properties(row)

    def sizes(self) -> list[int]:
        """Return the number of attributes of each class, for added()."""
        return [*map(len, self._bodies)]

    def added(self, sizes: list[int]) -> list[BodyChange]:
        """Return a change for each state attribute that the classes have gained since sizes() returned `sizes`."""
        if sizes == self.sizes():
            return []
        return [
            BodyChange(_why_not_stored(kind, name), partial(delattr, kind, name))
            for (kind, hints), size in zip(self._hints.items(), sizes, strict=True)
            for name in list(vars(kind))[size:]
            if ClassVar not in (hints.get(name), get_origin(hints.get(name))) and _may_be_state(kind, name)
        ]

    def before(self, method: str, tolerated: Container[str] = ()) -> list[Comparison]:
        """Return the comparisons to run after a method. Call this before the method runs.

        `tolerated` holds the `reason` of each earlier change that caused only a warning. If one of those changes
        affected a huge table, only the size of that table is compared.
        """
        if method not in self._by_method:
            self._by_method[method] = list(self._watched(method))
        return [
            (_size_comparison if reason in tolerated and _is_huge(kind, name) else _comparison)(kind, name, reason)
            for kind, name, reason in self._by_method[method]
        ]

    def _watched(self, method: str) -> Iterator[tuple[type, str, str]]:
        """Yield the class and name of each attribute that a method may change, and the reason why it is not stored."""
        classes = _with_row_classes(self._kind)
        codes = code_of_call(list(classes), method)
        mentioned = {name for code in codes for name in code.co_names}
        written = {name for code in codes for name in written_names(code)}
        lookups = Lookups(codes, self._kind)

        def may_change(kind: type, name: str) -> bool:
            return name in written or lookups.may_change(name, getattr(kind, name))

        for name in self._names:
            # A buffer that the method does not reference may belong to a logger.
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
    """Return the annotations of a class, of the record types that its fields can hold, and of their subclasses."""
    classes = {kind: class_hints(kind)}
    waiting = list(field_hints(kind).values())
    for hint in waiting:
        waiting += get_args(hint)
        row = get_origin(hint) or hint
        if isinstance(row, type) and is_record(row) and row not in classes:
            # A subclass that is never stored may have annotations that cannot be resolved.
            with suppress(Exception):
                classes[row] = get_type_hints(row, **_HINT_OPTIONS)
                waiting += [*classes[row].values(), *row.__subclasses__()]
    return classes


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


def _is_huge(kind: type, name: str) -> bool:
    value = getattr(kind, name)
    return isinstance(value, dict | list | set | deque) and len(value) > _TOLERATED_ITEM_COUNT


def _size_comparison(kind: type, name: str, reason: str) -> Comparison:
    """Return a comparison that only checks a table's size, and never reports a change as definitely lost."""
    table = getattr(kind, name)
    size = len(table)
    return lambda: None if len(table) == size else BodyChange(reason, may_be_lookup=lambda: True)


def _comparison(kind: type, name: str, reason: str) -> Comparison:
    """Return a function that compares a class attribute with the value that it has now."""
    value = getattr(kind, name)
    described = [value]
    copies: list[tuple[Any, Any]] = []
    iterators: list[tuple[object, list[object]]] = []
    if type(value) not in SCALARS:
        described = describe(value, kind)
        if any(type(one) is tuple and len(one) == 2 and _is_iterator(one[0]) for one in described):
            iterators = [(one, describe(one, kind)) for one in _iterators_in(value, kind)]
        holders = [vars(value)] if hasattr(value, "__dict__") and not isinstance(value, Enum) else []
        # msgspec may not understand the annotations of a record outside the fields. A closed buffer cannot be copied.
        with suppress(NameError, TypeError, ValueError):
            parts = parts_of([value, holders])
            parts += [getattr(part, "__dict__", None) for part in parts if is_record(part.__class__)]
            copies = [(part, copy(part)) for part in parts if isinstance(part, _REFILLABLE)]

    def undo() -> None:
        setattr(kind, name, value)
        for container, former in copies:
            _refill(container, former)

    def compare() -> BodyChange | None:
        current = getattr(kind, name, None)
        if describe(current, kind) == described:
            return None
        if value is None and not is_data(current, kind) and not callable(current):
            # A logger, client or compiled pattern was created on first use.
            return None
        is_rebound = current is not value
        # A table may be replaced by a larger one, or filled on first use.
        pairs = [(current, value)] if is_rebound and isinstance(value, _REFILLABLE) else copies
        is_replaced = is_rebound and not isinstance(value, _REFILLABLE) and not _is_placeholder(value)
        return BodyChange(
            reason,
            undo,
            has_advanced_iterator=any(describe(one, kind) != former for one, former in iterators),
            has_overwritten=is_replaced or any(_has_overwritten(new, old, kind) for new, old in pairs),
            may_be_lookup=lambda: not is_rebound and _has_only_defaults_added(copies, kind),
            filled_table=(kind, name) if not is_rebound and _is_only_filled(value, described, kind) else None,
        )

    return compare


def _is_iterator(kind: type) -> bool:
    return issubclass(kind, Iterator) and not issubclass(kind, _BUFFERS)


def _iterators_in(value: object, owner: type) -> list[object]:
    found = {id(value): value}
    waiting = [value]
    for part in waiting:
        if holds_data(part, owner) and not _is_iterator(type(part)):
            new = {id(one): one for one in held_by(part) if id(one) not in found}
            found |= new
            waiting += new.values()
    return [part for part in waiting if _is_iterator(type(part))]


def _is_placeholder(value: object) -> bool:
    """Return whether a value may be a placeholder for lazy initialization."""
    return value is None or value is False or (isinstance(value, tuple | frozenset | dict | list | set) and not value)


def _has_overwritten(container: Any, former: Any, owner: type) -> bool:
    """Return whether an entry was overwritten. Adding, evicting and reordering entries is normal for a cache."""
    if isinstance(former, dict) and isinstance(container, dict):
        pairs = [(container[key], entry) for key, entry in former.items() if key in container]
    elif isinstance(former, list | bytearray | array) and type(container) is type(former):
        pairs = [(new, old) for new, old in zip(container, former, strict=False) if new is not old]
        has_moved = any(new in former for new, _ in pairs[:1] + pairs[-1:])
        if has_moved or len(container) != len(former):
            return False
    else:
        return False
    return any(
        new is not old and not _is_placeholder(old) and describe(new, owner) != describe(old, owner)
        for new, old in pairs
    )


def _is_only_filled(table: object, described: list[Any], owner: type) -> bool:
    """Return whether a plain dict has only gained entries, none of which holds mutable data."""
    if type(table) is not dict:
        return False
    # The description begins with the type and the number of keys and values.
    count = described[0][1] // 2
    entries = list(table.items())
    parts = parts_of(tuple(entry for _, entry in entries[count:]))
    has_mutable_data = any(is_mutable(part.__class__) and is_data(part, owner) for part in parts)
    return not has_mutable_data and describe(dict(entries[:count]), owner) == described


def _has_only_defaults_added(copies: list[tuple[Any, Any]], owner: type) -> bool:
    changed = [(table, former) for table, former in copies if held_by(table) != held_by(former)]
    for table, former in changed:
        if not getattr(table, "default_factory", None) or not table.keys() > former.keys():
            return False
        default = describe(table.default_factory(), owner)
        if any(describe(table[key], owner) != default for key in table.keys() - former.keys()):
            return False
    return bool(changed)


def _refill(container: Any, former: Any) -> None:
    if isinstance(former, _BUFFERS):
        # A closed buffer cannot be reopened.
        with suppress(ValueError):
            container.__setstate__(former.__getstate__())
    elif isinstance(former, array):
        container[:] = former
    else:
        container.clear()
        refill = container.update if isinstance(container, dict | set) else container.extend
        refill(former)
