"""What the runner notes around a call, so that it need not encode the whole state afterwards.

- A `NotingDict` notes which keys a method uses.
- A `Fingerprint` tells whether a method has changed a value in place.
- `Places` tells whether a method has put one object into two places.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from operator import is_
from typing import Any

from redpaxos.paxos.machines.exact import declared_fields, is_record

Note = Callable[[Any], None]
"""Is told a key before its entry is handed out, written or removed."""


def ignore(key: object) -> None:
    """Note nothing. A dict that is no field has this."""


class NotingDict(dict[Any, Any]):
    """Stands in for the dict in a field."""

    note: Note = staticmethod(ignore)
    # Is told a key after `note`, if the entry is removed.
    note_removal: Note = staticmethod(ignore)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return dict

    def _note_all(self) -> None:
        for key in dict.keys(self):
            self.note(key)

    def _plain(self) -> dict[Any, Any]:
        return dict(dict.items(self))

    def __iter__(self) -> Iterator[Any]:
        # For a subclass with its own __iter__, `dict(self)` and `{**self}` get each value through __getitem__.
        return dict.__iter__(self)

    def __getitem__(self, key: Any) -> Any:
        self.note(key)
        return super().__getitem__(key)

    def __setitem__(self, key: Any, value: Any) -> None:
        self.note(key)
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
        return dict, (), None, None, iter(dict.items(self))

    def __repr__(self) -> str:
        return repr(self._plain())

    def get(self, key: Any, default: Any = None, /) -> Any:
        """As for any dict."""
        self.note(key)
        return super().get(key, default)

    def setdefault(self, key: Any, default: Any = None, /) -> Any:
        """As for any dict."""
        self.note(key)
        return super().setdefault(key, default)

    def pop(self, key: Any, /, *default: Any) -> Any:
        """As for any dict."""
        self.note(key)
        self.note_removal(key)
        return super().pop(key, *default)

    def popitem(self) -> tuple[Any, Any]:
        """As for any dict."""
        if not self:
            return super().popitem()
        key = next(reversed(self))
        return key, self.pop(key)

    def clear(self) -> None:
        """As for any dict."""
        for key in list(self):
            self.pop(key)

    def update(self, /, *others: Any, **named: Any) -> None:
        """As for any dict."""
        for key, value in dict(*others, **named).items():
            self[key] = value

    def values(self) -> Any:
        """As for any dict. This uses every entry."""
        self._note_all()
        return super().values()

    def items(self) -> Any:
        """As for any dict. This uses every entry."""
        self._note_all()
        return super().items()

    def copy(self) -> dict[Any, Any]:
        """Return an ordinary dict. This uses every entry."""
        self._note_all()
        return self._plain()


class NotingDefaultDict(NotingDict, defaultdict[Any, Any]):  # type: ignore[misc]
    """Stands in for the defaultdict in a field."""

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return defaultdict

    def _plain(self) -> dict[Any, Any]:
        return defaultdict(self.default_factory, dict.items(self))

    def __reduce_ex__(self, protocol: Any) -> Any:
        return defaultdict, (self.default_factory,), None, None, iter(dict.items(self))


def noting(mapping: dict[Any, Any]) -> NotingDict:
    """Return a stand-in with the entries of a dict or a defaultdict."""
    if isinstance(mapping, defaultdict):
        return NotingDefaultDict(mapping.default_factory, dict.items(mapping))
    return NotingDict(dict.items(mapping))


class Fingerprint:
    """The objects that each part of a value holds. A part that holds an equal object in place of one has changed."""

    __slots__ = ("_contents", "_parts")

    def __init__(self, parts: list[Any]) -> None:
        self._parts = [(part, read) for part in parts if (read := _reader_of(part.__class__))]
        self._contents = self._read()

    def matches(self) -> bool:
        """Return whether every part holds the same objects as before."""
        contents = self._read()
        return len(contents) == len(self._contents) and all(map(is_, contents, self._contents))

    def _read(self) -> list[object]:
        contents: list[object] = []
        for part, read in self._parts:
            # The part itself shows where its contents begin.
            contents.append(part)
            contents += read(part)
        return contents


@cache
def _reader_of(kind: Any) -> Callable[[Any], Iterable[object]] | None:
    """Return a function that lists what an object of this type holds; None if that cannot change."""
    if issubclass(kind, OrderedDict):
        return lambda mapping: [*mapping, *mapping.values()]
    if issubclass(kind, dict):
        return lambda mapping: [*dict.keys(mapping), *dict.values(mapping)]
    if not is_record(kind):
        return iter if issubclass(kind, list | set | deque | bytearray) else None
    if not any(getattr(base, "__slots__", ()) for base in kind.__mro__):
        return lambda record: getattr(record, "__dict__", {}).values()
    names = list(declared_fields(kind))
    return lambda record: [*(getattr(record, name) for name in names), *getattr(record, "__dict__", {}).values()]


class Places:
    """Counts in how many places of the state each mutable object is. Bytes cannot bring one back in two places."""

    def __init__(self) -> None:
        self._counts = Counter[int]()
        # The objects that were counted twice since the last check, each with the field that got it last.
        self._suspects: dict[int, str] = {}

    def add(self, field: str, parts: list[Any]) -> list[object]:
        """Count the mutable ones of these objects, and return them. The caller keeps them until it removes them."""
        mutable = [part for part in parts if _is_mutable(part.__class__)]
        for part in mutable:
            self._counts[id(part)] += 1
            if self._counts[id(part)] > 1:
                self._suspects[id(part)] = field
        return mutable

    def remove(self, mutable: list[object]) -> None:
        """Stop counting what add() has returned."""
        for part in mutable:
            self._counts[id(part)] -= 1
            if not self._counts[id(part)]:
                self._counts.pop(id(part))

    def field_that_shares(self) -> str:
        """Return a field that has got an object which is also in another place; empty if there is none."""
        suspects = self._suspects
        self._suspects = {}
        return next((field for number, field in suspects.items() if self._counts[number] > 1), "")


@cache
def _is_mutable(kind: Any) -> bool:
    """Return whether objects of this type may change. A dataclass may, though it has a hash, unless it is frozen."""
    options = getattr(kind, "__dataclass_params__", None)
    return not options.frozen if options else kind.__hash__ in (None, object.__hash__)
