"""Dicts that note which keys a method uses, so that the runner compares only those entries after the call."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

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

    def __ior__(self, other: Any) -> Any:  # type: ignore[misc]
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
