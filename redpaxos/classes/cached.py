"""Detects changes to the value of a row's `cached_property`, which is not stored.

Recomputing the value cannot reveal a change, because a cached value also differs when it is just out of date. So the
property itself records the values that it returns.
"""

from collections.abc import Container
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from functools import cached_property
from typing import Any

from redpaxos.classes.values import SCALARS, describe, held_by, holds_data, is_data

USES: ContextVar[dict[tuple[int, str], CacheUse] | None] = ContextVar("cache_uses", default=None)
"""The cached values used by the current call, by row id and property name. None outside a call."""


class CacheUse:
    """A snapshot of a cached value, taken when a call first used it."""

    def __init__(self, row: object, cache: WatchedProperty) -> None:
        self._row = row
        self._cache = cache
        self._value = vars(row).get(cache.name, ...)
        self._contents: dict[int, tuple[object, list[object]]] = {}
        waiting = [self._value]
        for part in waiting:
            if type(part) not in SCALARS and id(part) not in self._contents and holds_data(part, type(row)):
                held = held_by(part)
                self._contents[id(part)] = (part, held)
                waiting += held

    def why_lost(self, stored: Container[int]) -> str:
        """Return why a change to the cached value would be lost, or an empty string.

        `stored` holds the ids of the stored objects.
        """
        kind = type(self._row)
        value = vars(self._row).get(self._cache.name, ...)
        unstored = (content for number, content in self._contents.items() if number not in stored)
        is_unchanged = value is self._value and all(held_by(part) == held for part, held in unstored)
        if is_unchanged or id(self._row) not in stored or not is_data(value, kind):
            return ""
        with suppress(Exception):
            # A method may keep a cache up to date.
            computed = self._cache.func(copy(self._row))
            if computed == value or describe(computed, kind) == describe(value, kind):
                return ""
        return (
            f"the cached_property {kind.__name__}.{self._cache.name} is not stored: make it a field to change it, or "
            "annotate its name as ClassVar if it is only a cache"
        )


class WatchedProperty(cached_property[Any]):
    """A replacement for a `cached_property` in a row's class. The replacement records each use during a call."""

    def __init__(self, original: cached_property[Any], name: str) -> None:
        vars(self).update(vars(original))
        self.name = name

    def __get__(self, row: Any, owner: type | None = None) -> Any:
        if row is None:
            return self
        if self.name not in vars(row):
            vars(row)[self.name] = self.func(row)
            # The call may have used and dropped an earlier value.
            (USES.get() or {}).pop((id(row), self.name), None)
        value = vars(row)[self.name]
        if type(value) not in SCALARS:
            self._record_use(row)
        return value

    def __set__(self, row: object, value: object) -> None:
        self._record_use(row)
        vars(row)[self.name] = value

    def __delete__(self, row: object) -> None:
        if self.name not in vars(row):
            raise AttributeError(f"{type(row).__name__!r} object has no attribute {self.name!r}")
        del vars(row)[self.name]

    def _record_use(self, row: object) -> None:
        uses = USES.get()
        if uses is not None and (id(row), self.name) not in uses:
            uses[id(row), self.name] = CacheUse(row, self)


def watch_cached_properties(kind: type, exempt: Container[str]) -> None:
    """Replace the cached properties of a record class, except those with these names."""
    for name, value in vars(kind).copy().items():
        if type(value) is cached_property and name not in exempt:
            setattr(kind, name, WatchedProperty(value, name))
