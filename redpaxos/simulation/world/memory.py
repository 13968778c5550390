"""Save and restore the memory of a running node, like a virtual machine snapshot.

The objects are restored in place, because closures and subscriptions refer to them.
"""

import gc
from collections import deque
from collections.abc import Callable, Iterator
from enum import Enum
from functools import partial
from types import CellType, FunctionType, GeneratorType, ModuleType
from typing import Any

from redpaxos.classes.tracking import TrackingDict

_UNCHANGING = (type, ModuleType, Enum, str, bytes, int, float)


def save_memory(root: object, outside: tuple[type, ...]) -> Callable[[], None] | None:
    """Return a function that restores every object reachable from `root`, except instances of `outside`.

    Return None if the objects cannot be saved.
    """
    restorers: list[Callable[[], object]] = []
    seen: dict[int, object] = {}
    waiting = [root]
    while waiting:
        found = waiting.pop()
        if id(found) in seen or isinstance(found, (*_UNCHANGING, *outside)):
            continue
        if isinstance(found, GeneratorType):
            # Python cannot rewind a generator.
            return None
        seen[id(found)] = found
        restorers += _restorers(found)
        # Of a function only the closure is followed, because its globals would lead to the whole program.
        waiting += (found.__closure__ or ()) if isinstance(found, FunctionType) else gc.get_referents(found)
        # An object's attributes are restored through their dictionary.
        if hasattr(found, "__dict__"):
            waiting.append(vars(found))

    def restore() -> None:
        for restorer in restorers:
            restorer()

    return restore


def _is_frozen_struct(found: object) -> bool:
    config = getattr(found, "__struct_config__", None)
    return config is not None and bool(config.frozen)


def _restorers(found: Any) -> Iterator[Callable[[], object]]:
    """Yield the calls that restore one object to its current content.

    Attributes in a `__dict__` are restored with that dictionary.
    """
    if isinstance(found, TrackingDict):
        # This dict is a field of a replicated class, and its own methods would record each change as made by that
        # class.
        # So use the methods of `dict`.
        yield from (partial(dict.clear, found), partial(dict.update, found, list(dict.items(found))))
    elif isinstance(found, dict | set):
        yield from (found.clear, partial(found.update, found.copy()))
    elif isinstance(found, list | deque | bytearray):
        yield from (found.clear, partial(found.extend, found.copy()))
    elif isinstance(found, CellType):
        yield partial(setattr, found, "cell_contents", found.cell_contents)
    elif not _is_frozen_struct(found):
        # What is left are attributes in `__slots__`, except `__dict__` and `__weakref__`.
        names = (
            name
            for kind in type(found).__mro__
            for name in vars(kind).get("__slots__", ())
            if not name.startswith("__")
        )
        yield from (partial(setattr, found, name, getattr(found, name)) for name in names if hasattr(found, name))
