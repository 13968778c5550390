"""Notifies the runner when a record is copied by `replace()`, `evolve()`, `copy()` or `deepcopy()` (copied_records.py).

A class gets hooks when one of its records is loaded with undeclared attributes. The hooks wrap the special methods that
those functions call, and do not change their results. Code that neither constructs nor copies such a class runs at full
speed. `msgspec.structs.replace` calls no special method, so its name is rebound to a wrapper instead.

The hooks are never removed, because other threads may use the class, and each change to a class slows its next uses.
"""

import copyreg
import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache, partial, wraps
from inspect import isfunction, unwrap
from types import FrameType, ModuleType
from typing import Any

from msgspec import Struct, structs

ON_COPY: ContextVar[Callable[[object, object], None] | None] = ContextVar("on_copy", default=None)
"""Called with the original and its copy. It is set only while a call runs, and only on the thread of that call."""

# The variable that holds the original, by the package and name of each function that copies by calling the constructor.
_ORIGINALS = {("dataclasses", "replace"): "obj", ("dataclasses", "_replace"): "self", ("attr", "evolve"): "inst"}
# A metaclass's `__call__` may come between such a function and the constructor.
_CALLER_NAMES = frozenset({"__call__", *(name for _, name in _ORIGINALS)})
_built_in_replace = structs.replace


@cache
def add_copy_hooks(kind: Any) -> None:
    """Make the copies of this class's records visible to ON_COPY."""
    if issubclass(kind, Struct):
        for name, module in sys.modules.copy().items():
            # Any attribute access would load a lazy module.
            if issubclass(type(module), ModuleType) and not name.startswith(("redpaxos.", "msgspec._")):
                _rebind_replace(object.__getattribute__(module, "__dict__"))
    else:
        _wrap(kind, "__init__", _hooked_constructor)
    for name in ("__copy__", "__deepcopy__", "__replace__"):
        _wrap(kind, name, _hooked_copier)
    _wrap(kind, "__reduce_ex__", _hooked_reducer)
    if kind in copyreg.dispatch_table:
        copyreg.pickle(kind, _hooked_reducer(copyreg.dispatch_table[kind]))


def rebind_replace_in_methods(kind: type) -> None:
    """Rebind `msgspec.structs.replace` for a class's methods.

    Their globals may not belong to any imported module, as in a process that `multiprocessing` has spawned.
    """
    methods = [unwrap(one) for base in kind.__mro__ for one in list(vars(base).values()) if isfunction(one)]
    for namespace in {id(one.__globals__): one.__globals__ for one in methods if isfunction(one)}.values():
        _rebind_replace(namespace)


def replace_struct(struct: Any, /, **changes: Any) -> Any:
    """Behave like `msgspec.structs.replace`, and report the copy."""
    return _reported(struct, _built_in_replace(struct, **changes))


def _wrap(kind: type, name: str, hooked: Callable[[Any], object]) -> None:
    if method := getattr(kind, name, None):
        # A metaclass may forbid assignments.
        type.__setattr__(kind, name, hooked(method))


def _rebind_replace(namespace: dict[str, Any]) -> None:
    for name, value in namespace.copy().items():
        if value is _built_in_replace and namespace is not globals():
            namespace[name] = replace_struct


def _reported(original: object, copy: object) -> object:
    if on_copy := ON_COPY.get():
        on_copy(original, copy)
    return copy


def _hooked_constructor(constructor: Callable[..., None]) -> Callable[..., None]:
    @wraps(constructor)
    def construct(record: object, /, *arguments: object, **named: object) -> None:
        constructor(record, *arguments, **named)
        # The functions that copy pass only named arguments.
        if not arguments and sys._getframe(1).f_code.co_name in _CALLER_NAMES:  # noqa: SLF001
            _report_constructed(record, sys._getframe(1))  # noqa: SLF001

    return construct


def _report_constructed(record: object, caller: FrameType) -> None:
    while caller.f_code.co_name == "__call__" and caller.f_back:
        caller = caller.f_back
    package = caller.f_globals.get("__name__", "").partition(".")[0]
    if variable := _ORIGINALS.get((package, caller.f_code.co_name)):
        _reported(caller.f_locals.get(variable), record)


def _hooked_copier(copier: Callable[..., object]) -> Callable[..., object]:
    @wraps(copier)
    def copy(record: object, /, *arguments: object, **named: object) -> object:
        return _reported(record, copier(record, *arguments, **named))

    return copy


def _hooked_reducer(reducer: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(reducer)
    def reduce(record: object, /, *protocol: int) -> Any:
        reduced = reducer(record, *protocol)
        # A pickle must not refer to this module. A string names a singleton, which is not copied.
        if sys._getframe(1).f_globals.get("__name__") != "copy" or isinstance(reduced, str):  # noqa: SLF001
            return reduced
        return partial(_create_copy, record, reduced[0]), *reduced[1:]

    return reduce


def _create_copy(original: object, create: Callable[..., object], *arguments: object) -> object:
    return _reported(original, create(*arguments))
