"""Encode a value with its type names, for results that plain JSON would change, such as bytes, tuples or NaN.

The format is Python's JSON dialect, which allows NaN and any string. Null, booleans, numbers and strings are encoded as
themselves. Every other value is a pair of its class name and its content, such as `["builtins:tuple", [1, 2]]`.

Decoding imports nothing, and builds only data classes: collections, paths, dataclasses, pydantic models, and the types
that msgspec supports.
"""

import dataclasses
import json
import sys
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable
from contextlib import suppress
from pathlib import PurePath
from typing import Any

import msgspec

COLLECTIONS = (list, tuple, set, frozenset, deque)
_DICTS = (dict, frozendict, OrderedDict, Counter)
"""Any other dict subclass is decoded as an equal plain dict."""


class UnstorableError(Exception):
    """A value would not survive a round trip. The message is shown to users."""


def is_model(kind: type) -> bool:
    """Return whether this is a pydantic model, without importing pydantic."""
    return hasattr(kind, "model_validate_json")


def has_fields(kind: type) -> bool:
    """Return whether this is a dataclass, a Struct, a named tuple or a pydantic model."""
    return _fields_of(kind) is not None or is_model(kind)


class ExactJson:
    """Encodes and decodes values in this format. Classes are looked up in `classes`, and then in loaded modules."""

    def __init__(self, classes: Iterable[type] = ()) -> None:
        self._classes = {_name_of(kind): kind for kind in classes}

    def encode(self, value: object) -> str:
        """Encode the value as ASCII. Raises UnstorableError if any part of it would not survive a round trip."""
        return json.dumps(self._written(value), separators=(",", ":"))

    def decode(self, text: str) -> Any:
        """Decode a value. Raises an exception if its classes are missing or have changed."""
        return self._read(json.loads(text))

    def _written(self, value: Any) -> Any:
        """Return a value's JSON form: a scalar as it is, and anything else as its class name and content."""
        if value is None or type(value) in (bool, int, float, str):
            return value
        kind = type(value)
        if isinstance(value, dict) and kind not in _DICTS:
            kind = dict
        content = self._content_of(value, kind)
        if self._class_named(_name_of(kind)) is not kind:
            raise UnstorableError(
                f"other processes cannot find the class {kind.__name__}: name it in the return annotation"
            )
        return [_name_of(kind), content]

    def _content_of(self, value: Any, kind: type) -> Any:
        """Return the content from which _value_of() rebuilds the value.

        Raises UnstorableError if that is impossible.
        """
        if kind in COLLECTIONS:
            return list(map(self._written, value))
        if kind in _DICTS:
            return [list(map(self._written, pair)) for pair in value.items()]
        if (names := _fields_of(kind)) is not None:
            return {name: self._written(getattr(value, name)) for name in names}
        if is_model(kind):
            return self._written(value.__getstate__())  # The state that pickle uses, which no validator changes.
        if issubclass(kind, PurePath):
            return str(value)
        try:  # msgspec may support the remaining classes, such as dates. A round trip shows whether it does.
            content = msgspec.to_builtins(value, str_keys=True)
            back = self._value_of(json.loads(json.dumps(content)), kind)
        except TypeError, ValueError, msgspec.MsgspecError:
            raise UnstorableError(f"JSON cannot hold a value of the class {kind.__name__}") from None
        if back != value and repr(back) != repr(value):  # NaN equals nothing, so the same text is enough.
            raise UnstorableError(f"JSON would change a value of the class {kind.__name__}")
        return content

    def _read(self, written: Any) -> Any:
        """The inverse of _written(). Raises LookupError if the value's class is not found."""
        if not isinstance(written, list):
            return written
        name, content = written
        if (kind := self._class_named(name)) is None:
            raise LookupError(name)
        return self._value_of(content, kind)

    def _value_of(self, content: Any, kind: type[Any]) -> Any:
        """Build a value of the class `kind` from what _content_of() has returned."""
        if kind in COLLECTIONS:
            return kind(map(self._read, content))
        if kind in _DICTS:
            return kind({self._read(key): self._read(value) for key, value in content})
        if dataclasses.is_dataclass(kind):
            instance = object.__new__(kind)  # Skip __init__, or __post_init__ would change the fields twice.
            for field in dataclasses.fields(kind):
                object.__setattr__(instance, field.name, self._read(content[field.name]))
            return instance
        if _fields_of(kind) is not None:
            return kind(**{name: self._read(value) for name, value in content.items()})
        if is_model(kind):
            model = object.__new__(kind)
            model.__setstate__(self._read(content))
            return model
        if issubclass(kind, PurePath):
            return kind(content)
        value = msgspec.convert(content, kind, str_keys=True)
        drop_cache(kind)
        return value

    def _class_named(self, name: str) -> type | None:
        """Return the class with the name `MODULE:PATH`, or None if it is not in `classes` or a loaded module."""
        module, _, path = name.partition(":")
        found: object = sys.modules.get(module)
        for step in path.split("."):
            found = getattr(found, "__dict__", {}).get(step)  # A module's __getattr__ might import.
        return self._classes.get(name, found if isinstance(found, type) else None)


def drop_cache(kind: Any) -> None:
    """Remove msgspec's cache from a user's class, because cloudpickle cannot serialize it."""
    with suppress(AttributeError, TypeError):  # It has no cache, or is built in.
        del kind.__msgspec_cache__


def _fields_of(kind: type) -> Iterable[str] | None:
    """Return the names of the fields of a dataclass, a Struct or a named tuple; None for any other class."""
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    return getattr(kind, "_fields" if issubclass(kind, tuple) else "__struct_fields__", None)


def _name_of(kind: type) -> str:
    """Return a name under which other processes can find the class, in any Python version."""
    module = kind.__module__
    if module.startswith("pathlib."):  # Python 3.13 had its paths in a submodule.
        module = "pathlib"
    return f"{module}:{kind.__qualname__}"
