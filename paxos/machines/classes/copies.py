"""Preserves a record's undeclared attributes when a call copies the record.

Another version of the class may have stored attributes that this version does not declare (records.py). The result of
`replace(row)` keeps them, but the result of `Row(...)` must not inherit them. The two results are indistinguishable
afterwards, so a profile function traces the call. Calls are traced only while the state has such attributes.
"""

import sys
from collections.abc import Callable, Iterable
from types import FrameType
from typing import Any

from msgspec import structs

from redpaxos.paxos.machines.classes.records import Mismatch, Unknown

# The variable that holds the original, by the package and name of each function that returns a copy.
_ORIGINALS = {
    ("dataclasses", "replace"): "obj",
    ("attr", "evolve"): "inst",
    ("copy", "copy"): "x",
    ("copy", "deepcopy"): "x",
    ("copy", "replace"): "obj",
    ("redpaxos", "replace_struct"): "struct",
}
_FUNCTION_NAMES = frozenset(name for _, name in _ORIGINALS)
_built_in_replace = structs.replace


def replace_struct(struct: Any, /, **changes: Any) -> Any:
    """Call `msgspec.structs.replace` through a Python function.

    The original is written in C, so a profile function cannot see its arguments.
    """
    return _built_in_replace(struct, **changes)


def _expose_struct_copies(names: tuple[str, ...], namespace: dict[str, Any]) -> None:
    """Rebind `msgspec.structs.replace` to replace_struct(), if any of `names` refers to the original or its module."""
    for name in names:
        value = namespace.get(name)
        if value is _built_in_replace and namespace is not globals():
            namespace[name] = replace_struct
        elif value is structs or name in ("structs", structs.__name__):
            structs.replace = replace_struct


class CopyWatch:
    """Propagates a record's undeclared attributes to each copy that a method makes."""

    def __init__(self, unknown: Unknown) -> None:
        self._unknown = unknown
        # The ids of the last call's copies, and of their originals.
        self._copies: set[int] = set()
        self._originals: set[int] = set()

    def run(self, method: Callable[[], object]) -> object:
        """Call a method with the profile function installed."""
        former: Any = sys.getprofile()
        sys.setprofile(self.on_event)
        try:
            return method()
        finally:
            sys.setprofile(former if callable(former) else None)
            # Before Python 3.12, cProfile installs an object instead of a function.
            getattr(former, "enable", bool)()

    def on_event(self, frame: FrameType, event: str, result: object) -> None:
        """Handle a profiling event."""
        if event == "return" and frame.f_code.co_name in _FUNCTION_NAMES:
            package = frame.f_globals.get("__name__", "").partition(".")[0]
            variable = _ORIGINALS.get((package, frame.f_code.co_name), "")
            self._inherit(result, frame.f_locals.get(variable))
        elif event == "call":
            _expose_struct_copies(frame.f_code.co_names, frame.f_globals)

    def _inherit(self, copy: object, original: object) -> None:
        mismatch = self._unknown.get(id(original))
        if mismatch and mismatch.undeclared and type(copy) is type(original):
            self._unknown.setdefault(id(copy), Mismatch(copy, mismatch.undeclared, []))
            self._copies.add(id(copy))
            self._originals.add(id(original))

    def forget_unstored(self, before: Iterable[int], after: Iterable[int]) -> None:
        """Forget the undeclared attributes of the copies and originals that are not in the state.

        `before` and `after` hold object ids from the start and the end of the call. They cover only the parts of the
        state that the call used.
        """
        for number in (self._copies | self._originals.intersection(before)).difference(after):
            self._unknown.pop(number, None)
        self._copies.clear()
        self._originals.clear()
