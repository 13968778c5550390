"""Tracks what a call touches, so that the runner need not encode the whole state afterwards.

- A `FieldWatch` records which fields a method accesses.
- A `TrackingDict` records which keys a method uses.
- A `Fingerprint` detects whether a method mutated a value in place.
- `Places` detects whether a method stored one object in two places.
- `has_alias` detects whether the program could mutate an object without accessing its field.
"""

from abc import ABCMeta
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from operator import is_
from sys import getrefcount
from typing import Any
from weakref import getweakrefcount

from redpaxos.classes.values import (
    declared_fields,
    describe,
    is_mutable,
    is_record,
    parts_of,
    transient_attributes,
    undeclared_slots,
)

KeyCallback = Callable[[Any], None]
"""Called with a key before its entry is read, written or removed."""


def ignore(key: object) -> None:
    """Do nothing. This is the callback of a dict that is not a field."""


class FieldWatch:
    """Records which attributes of the user's object a method reads, by temporarily changing its class to a subclass."""

    def __init__(self, instance: object) -> None:
        self._instance = instance
        self._kind = type(instance)
        # The names of the attributes that the last method read from the object.
        self._names: set[str] = set()
        self._subclass = _tracking_subclass(self._kind, self._names.add) if _allows_subclass(self._kind) else None
        self._subclass_names = set(vars(self._subclass)) if self._subclass else set()
        # Whether the last method could access fields only by name.
        self._is_complete = False

    def run(self, method: Callable[[], object], *, is_needed: bool) -> object:
        """Call a method of the object. If `is_needed` is false, track nothing, and treat every field as accessed."""
        self._is_complete = False
        if self._subclass is None or not is_needed:
            return method()
        self._names.clear()
        # A retained `vars(self)` lets a method access fields without being tracked.
        has_kept_attributes = has_alias_of_vars([self._instance])
        object.__setattr__(self._instance, "__class__", self._subclass)
        try:
            return method()
        finally:
            # If the method reads all fields together, the subclass stops tracking and restores the original class.
            self._is_complete = type(self._instance) is self._subclass and not has_kept_attributes
            object.__setattr__(self._instance, "__class__", self._kind)
            if len(vars(self._subclass)) != len(self._subclass_names):
                # An assignment through `cls` or `type(self)` was meant for the user's class, where BodyWatch sees it.
                for name in vars(self._subclass).keys() - self._subclass_names:
                    if not name.startswith("__"):
                        setattr(self._kind, name, vars(self._subclass)[name])
                    delattr(self._subclass, name)

    def may_have_reached(self, field: str) -> bool:
        """Return whether the last method may have read this field from the object."""
        return field in self._names or not self._is_complete


def _allows_subclass(kind: type) -> bool:
    """Return whether a subclass could track every access without running user code. This is false for a Struct."""
    users_bases = [base for base in kind.__mro__ if base.__module__ != "typing" and base is not object]
    has_hook = any(vars(base).keys() & {"__init_subclass__", "__getattribute__", "__class__"} for base in users_bases)
    return type(kind) in (type, ABCMeta) and not has_hook


def _tracking_subclass(kind: type, on_use: Callable[[str], None]) -> type:
    """Return a subclass of the same name that passes the name of every accessed attribute to the callback."""

    def get_attribute(instance: object, name: str) -> object:
        if name == "__class__":
            return kind
        if name.startswith("__"):
            # `vars`, `copy` and `pickle` read all fields together. They get an ordinary object, and tracking stops.
            object.__setattr__(instance, "__class__", kind)
        on_use(name)
        return object.__getattribute__(instance, name)

    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    return type(kind.__name__, (kind,), {"__slots__": (), "__getattribute__": get_attribute, **names})


def has_alias(objects: list[Any], own_count: int) -> bool:
    """Return whether any of these objects has a weak reference, or more than `own_count` references."""
    if not objects:
        return False
    # `getrefcount` also counts its own argument.
    return max(map(getrefcount, objects)) > own_count + 1 or any(map(getweakrefcount, objects))


def has_alias_of_vars(objects: list[Any]) -> bool:
    """Return whether the program still holds the `__dict__` of any of these objects, as returned by vars()."""
    attributes = [vars(one) for one in objects if hasattr(one, "__dict__")]
    # Each dict is held by its object and by this list.
    return has_alias(attributes, own_count=2)


class TrackingDict(dict[Any, Any]):
    """Replaces the dict in a field, and reports every key that is used."""

    on_use: KeyCallback = staticmethod(ignore)
    # Called after the first callback if the entry is removed.
    on_removal: KeyCallback = staticmethod(ignore)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        # Makes the user's methods and the codecs treat this object as an ordinary dict.
        return dict

    def _use_all(self) -> None:
        for key in dict.keys(self):
            self.on_use(key)

    def _plain(self) -> dict[Any, Any]:
        return dict(dict.items(self))

    def __iter__(self) -> Iterator[Any]:
        # For a subclass with its own __iter__, `dict(self)` and `{**self}` get each value through __getitem__.
        return dict.__iter__(self)

    def __getitem__(self, key: Any) -> Any:
        self.on_use(key)
        return super().__getitem__(key)

    def __setitem__(self, key: Any, value: Any) -> None:
        self.on_use(key)
        super().__setitem__(key, value)

    def __delitem__(self, key: Any) -> None:
        self.pop(key)

    def __or__(self, other: Any) -> Any:
        return self.copy() | other

    def __ror__(self, other: Any) -> Any:
        return other | self.copy()

    def __ior__(self, other: Any) -> Any:
        self.update(other)
        return self

    def __copy__(self) -> dict[Any, Any]:
        return self.copy()

    def __reduce_ex__(self, protocol: Any) -> Any:
        return dict, (), None, None, iter(self.items())

    def __repr__(self) -> str:
        return repr(self.copy())

    def get(self, key: Any, default: Any = None, /) -> Any:
        """Track the key, and behave like `dict.get`."""
        self.on_use(key)
        return super().get(key, default)

    def setdefault(self, key: Any, default: Any = None, /) -> Any:
        """Track the key, and behave like `dict.setdefault`."""
        self.on_use(key)
        return super().setdefault(key, default)

    def pop(self, key: Any, /, *default: Any) -> Any:
        """Track the removal, and behave like `dict.pop`."""
        self.on_use(key)
        self.on_removal(key)
        return super().pop(key, *default)

    def popitem(self) -> tuple[Any, Any]:
        """Track the removal, and behave like `dict.popitem`."""
        if not self:
            return super().popitem()
        key = next(reversed(self))
        return key, self.pop(key)

    def clear(self) -> None:
        """Remove all entries, and track each removal."""
        for key in list(self):
            self.pop(key)

    def update(self, /, *others: Any, **named: Any) -> None:
        """Track the keys, and behave like `dict.update`."""
        for key, value in dict(*others, **named).items():
            self[key] = value

    def values(self) -> Any:
        """Return the values. This marks every entry as used."""
        self._use_all()
        return super().values()

    def items(self) -> Any:
        """Return the items. This marks every entry as used."""
        self._use_all()
        return super().items()

    def copy(self) -> dict[Any, Any]:
        """Return an ordinary dict. This marks every entry as used."""
        self._use_all()
        return self._plain()


class TrackingDefaultDict(TrackingDict, defaultdict[Any, Any]):  # type: ignore[misc]
    """Replaces the defaultdict in a field."""

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return defaultdict

    def _plain(self) -> dict[Any, Any]:
        return defaultdict(self.default_factory, dict.items(self))

    def __reduce_ex__(self, protocol: Any) -> Any:
        return defaultdict, (self.default_factory,), None, None, iter(self.items())


def with_tracking(mapping: dict[Any, Any]) -> TrackingDict:
    """Return a TrackingDict with the entries of a dict or a defaultdict."""
    if isinstance(mapping, defaultdict):
        return TrackingDefaultDict(mapping.default_factory, dict.items(mapping))
    return TrackingDict(dict.items(mapping))


class Fingerprint:
    """A record of the objects that each part of a value holds.

    The objects are compared by identity, so replacing one with an equal object counts as a change.
    """

    __slots__ = ("_contents", "_parts", "_transient")

    def __init__(self, parts: list[Any]) -> None:
        self._parts = [(part, read) for part in parts if (read := _reader_of(part.__class__))]
        self._contents = self._read()
        # Transient attributes are not parts, so a change inside one shows only in its description.
        self._transient = []
        for part in parts:
            kind = part.__class__
            if is_record(kind):
                for value in transient_attributes(part).values():
                    self._transient.append((value, kind, describe(value, kind)))

    def matches(self) -> bool:
        """Return whether every part holds the same objects as before."""
        contents = self._read()
        if len(contents) != len(self._contents) or not all(map(is_, contents, self._contents, strict=True)):
            return False
        return not self._transient or all(describe(one, kind) == former for one, kind, former in self._transient)

    def parts(self) -> list[object]:
        """Return the records and collections that the value contained."""
        return [part for part, _ in self._parts]

    def invalidate(self) -> None:
        """Make matches() return False, so that the value is encoded again."""
        self._contents = []

    def _read(self) -> list[object]:
        contents: list[object] = []
        for part, read in self._parts:
            # The part itself marks where its contents begin.
            contents.append(part)
            contents += read(part)
        return contents


@cache
def _reader_of(kind: Any) -> Callable[[Any], Iterable[object]] | None:
    """Return a function that lists the contents of an object of this type, or None if the type has no contents."""
    # An OrderedDict has its own order, which the methods of `dict` do not see.
    if issubclass(kind, OrderedDict | frozendict):
        return lambda mapping: [*mapping, *mapping.values()]
    if issubclass(kind, defaultdict):
        return lambda mapping: [mapping.default_factory, *dict.keys(mapping), *dict.values(mapping)]
    if issubclass(kind, dict):
        # The methods of `dict` itself bypass the tracking of a TrackingDict.
        return lambda mapping: [*dict.keys(mapping), *dict.values(mapping)]
    if issubclass(kind, tuple) and kind.__dictoffset__:
        return lambda items: [*items, *vars(items), *vars(items).values()]
    if not is_record(kind):
        return iter if issubclass(kind, list | tuple | set | frozenset | deque | bytearray) else None
    # Without slots, all attributes of a record are in its `__dict__`, which is fastest to read.
    if kind.__dictoffset__ and not any(getattr(base, "__slots__", ()) for base in kind.__mro__):
        return lambda record: [type(record), *vars(record), *vars(record).values()]
    names = [*declared_fields(kind), *undeclared_slots(kind)]
    return lambda record: [
        type(record),
        *(getattr(record, name, ...) for name in names),
        *getattr(record, "__dict__", {}).values(),
    ]


class Places:
    """Counts how many places in the state hold each mutable object, because encoding cannot preserve sharing."""

    def __init__(self) -> None:
        # The number of places that hold each mutable object, by id().
        self._counts: dict[int, int] = {}
        # The objects counted twice since the last check, each with the field that received it last.
        self._suspects: dict[int, str] = {}

    def add(self, field: str, parts: list[Any]) -> list[object]:
        """Count and return the mutable objects among `parts`. The caller must keep them alive until remove()."""
        mutable = [part for part in parts if is_mutable(part.__class__) or _holds_mutable(part)]
        for part in mutable:
            count = self._counts.get(id(part), 0) + 1
            self._counts[id(part)] = count
            if count > 1:
                self._suspects[id(part)] = field
        return mutable

    def remove(self, mutable: list[object]) -> None:
        """Stop counting the objects that add() returned."""
        for part in mutable:
            count = self._counts.pop(id(part))
            if count > 1:
                self._counts[id(part)] = count - 1

    def field_that_shares(self) -> str:
        """Return the name of a field that now shares an object with another place in the state, or an empty string."""
        if not self._suspects:
            return ""
        # An object that merely moved was briefly counted twice, so check its count again.
        suspects = self._suspects
        self._suspects = {}
        return next((field for number, field in suspects.items() if self._counts.get(number, 0) > 1), "")


def _holds_mutable(value: Any) -> bool:
    """Return whether an immutable value, such as a tuple, contains a mutable one."""
    has_parts = _reader_of(value.__class__) is not None
    parts: list[Any] = parts_of(value) if has_parts else []
    return any(is_mutable(part.__class__) for part in parts)
