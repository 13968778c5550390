"""What the body of a replicated class holds besides its state: constants, and objects without an annotation."""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import partial
from inspect import getattr_static
from typing import Any, ClassVar, Final, get_origin, get_type_hints

from redpaxos.paxos.machines.bytecode import assigned_names, mentioned_names
from redpaxos.paxos.machines.values import SCALARS, STORABLE, describe, holds_data, is_mutable, parts_of

# A larger table with an upper-case name is trusted to be constant, because comparing it would slow down each call.
_CONSTANT_ITEM_COUNT = 100
_REFILLABLE = (dict, set, list, deque, bytearray)


def field_hints(kind: type) -> dict[str, Any]:
    """Return the annotation of each field of a class."""
    hints = get_type_hints(kind, include_extras=True)
    return {
        name: Final[Any] if hint is Final else hint
        for name, hint in hints.items()
        if ClassVar not in (hint, get_origin(hint))
    }


class Constants:
    """The fields that are `Final` or upper-case, have their value in the body, and are assigned by no method."""

    def __init__(self, instance: object) -> None:
        kind: type = type(instance)
        hints = field_hints(kind)
        final = {name for name, hint in hints.items() if get_origin(hint) is Final}
        named = {name for name in hints if name in final or name.isupper()}
        # A value that `__init__` has set is state.
        named = {name for name in named if getattr(kind, name, ...) == getattr(instance, name)}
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
    """Finds a change to an attribute of the class that has no annotation. Only this process would have that change."""

    def __init__(self, kind: type) -> None:
        self._kind = kind
        hints = get_type_hints(kind)
        self._names = [name for name in dir(kind) if name not in hints and self._may_be_state(name)]
        self._by_method: dict[str, list[str]] = {}

    def _may_be_state(self, name: str) -> bool:
        if name.startswith(("__", "_is_")) or {"cache", "cached", "memo"}.intersection(name.lower().split("_")):
            return False
        value = getattr_static(self._kind, name, None)
        is_data = type(value) in STORABLE or holds_data(value, self._kind)
        if not is_data or hasattr(value, "__get__"):
            return False
        # An entry of a dict is described by its key and its value.
        return not name.isupper() or len(describe(value, self._kind)) <= 2 * _CONSTANT_ITEM_COUNT + 1

    def before(self, method: str) -> list[Callable[[], str]]:
        """Return functions to call after a method. Each sets back one attribute and returns its name, if it changed."""
        if method not in self._by_method:
            mentioned = mentioned_names(self._kind, method) if self._names else ()
            self._by_method[method] = [name for name in self._names if name in mentioned or not name.isupper()]
        return list(map(self._undoer, self._by_method[method]))

    def _undoer(self, name: str) -> Callable[[], str]:
        value = getattr(self._kind, name)
        if type(value) in SCALARS:
            return partial(self._undo, name, value, [value], [])
        holders = [vars(value)] if hasattr(value, "__dict__") else []
        containers = []
        # msgspec may not understand the annotations of a record that is no field.
        with suppress(NameError, TypeError):
            containers = [part for part in parts_of([value, holders]) if isinstance(part, _REFILLABLE)]
        return partial(self._undo, name, value, describe(value, self._kind), [(one, copy(one)) for one in containers])

    def _undo(self, name: str, value: object, described: list[object], copies: list[tuple[Any, Any]]) -> str:
        if describe(getattr(self._kind, name, None), self._kind) == described:
            return ""
        setattr(self._kind, name, value)
        for container, former in copies:
            container.clear()
            refill = container.update if isinstance(container, dict | set) else container.extend
            refill(former)
        return name
