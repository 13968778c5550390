"""Determines whether code only reads from a table, so that the table need not be compared after a call.

Each use of the table is traced through the bytecode. At each instruction, the analysis tracks which mutable parts of
the table the expression could evaluate to. A use is harmless once no such part remains. An unrecognized instruction
counts as a write. That is safe, because it only causes an extra comparison.
"""

import dis
from collections.abc import Iterable, Iterator
from inspect import getattr_static
from types import CodeType, MemberDescriptorType
from typing import Any, NamedTuple

from redpaxos.classes.bytecode import with_expressions
from redpaxos.classes.values import held_by, holds_data, is_mutable

_TESTS = ("CONTAINS_OP", "COMPARE_OP", "IS_OP", "POP_", "TO_BOOL", "UNARY_NOT", "FORMAT_")
_ATTRIBUTE_LOADS = ("LOAD_ATTR", "LOAD_METHOD")
# These functions and methods return no part of a table.
_SEARCHES = {"len", "bisect", "bisect_left", "bisect_right", "keys", "index", "count", "str", "repr", "deepcopy"}
# These do not modify a collection, but expose its items.
_COPIES = {
    *("all", "any", "choice", "choices", "copy", "dict", "enumerate", "frozenset", "items", "join", "list"),
    *("max", "min", "reversed", "sample", "set", "sorted", "sum", "tuple", "values", "zip"),
}
_COPYING_OPERATIONS = ("GET_ITER", "BINARY_SLICE", "UNPACK_SEQUENCE", "LIST_EXTEND", "DICT_MERGE", "DICT_UPDATE")


class _Step(NamedTuple):
    code: CodeType
    operation: str
    argument: Any
    offset: int
    stack_effect: int
    # The names in the instruction's expression.
    names: list[str]


class Lookups:
    """Analyzes how the bytecode of one call uses tables."""

    def __init__(self, codes: list[CodeType], owner: type) -> None:
        self._steps = [step for code in codes for step in _steps_of(code)]
        self._owner = owner
        self._followed: set[tuple[int, ...]] = set()

    def may_change(self, name: str, table: object) -> bool:
        """Return whether the code may change this attribute in place."""
        self._followed.clear()
        return any(self._escapes(load, [table]) for load in self._loads(name))

    def _loads(self, name: str) -> list[int]:
        return [index for index, step in enumerate(self._steps) if "LOAD" in step.operation and step.argument == name]

    def _mutable(self, parts: Iterable[Any]) -> list[Any]:
        data = (part for part in parts if holds_data(part, self._owner))
        return [part for part in data if is_mutable(part.__class__) or self._mutable(held_by(part))]

    def _items(self, parts: list[Any], key: _Step | None = None) -> list[Any]:
        if key and key.operation == "LOAD_CONST" and all(type(part) is dict for part in parts):
            return self._mutable(part.get(key.argument) for part in parts)
        return self._mutable(item for part in parts for item in held_by(part))

    def _consumer(self, index: int, above: int = 0) -> int:
        """Return the index of the instruction that consumes the result of the instruction at `index`.

        `above` is the number of values above that result on the stack.
        """
        while True:
            index += 1
            step = self._steps[index]
            is_moved = step.operation in ("COPY", "SWAP") and step.argument > above
            is_expanded = not above and step.operation.startswith((*_ATTRIBUTE_LOADS, "UNPACK", "MATCH", "GET"))
            is_last = step.operation.startswith(("RETURN", "RAISE", "RERAISE", "JUMP_BACKWARD", "BEFORE"))
            if above and "JUMP" in step.operation and step.argument > step.offset:
                # Both branches of a conditional expression lead to the same consumer.
                while self._steps[index + 1].offset < step.argument:
                    index += 1
            elif above + step.stack_effect <= 0 or is_moved or is_expanded or is_last:
                return index
            above += step.stack_effect

    def _escapes(self, source: int, parts: list[Any]) -> bool:
        """Return whether the code may mutate the result of the instruction at `source`.

        That result is one of `parts`.
        """
        parts = self._mutable({id(part): part for part in parts}.values())
        visit = (source, *map(id, parts))
        if not parts or visit in self._followed:
            return False
        self._followed.add(visit)
        index = self._consumer(source)
        step = self._steps[index]
        if step.operation in _ATTRIBUTE_LOADS:
            return self._attribute_escapes(index, parts)
        if step.operation == "STORE_FAST":
            loads = [load for load in self._loads(step.argument) if self._steps[load].code is step.code]
            return any(self._escapes(load, parts) for load in loads)
        if step.operation == "RETURN_VALUE" and not step.code.co_name.startswith(("<", "__")):
            return any(self._result_escapes(load, parts) for load in self._loads(step.code.co_name))
        if step.operation == "BINARY_SUBSCR":
            key = self._steps[index - 1]
            if key.operation == "BUILD_SLICE" or type(key.argument) is slice:
                return bool(self._items(parts))
            return self._escapes(index, self._items(parts, key if index == source + 2 else None))
        if step.operation == "GET_ITER" and self._steps[index + 1].operation == "FOR_ITER":
            return self._escapes(index + 1, self._items(parts))
        called = step.names[:2] if "CALL" in step.operation and "self" not in step.names else []
        if step.operation in _COPYING_OPERATIONS or _COPIES.intersection(called):
            return bool(self._items(parts))
        return not (step.operation.startswith(_TESTS) or _SEARCHES.intersection(called))

    def _attribute_escapes(self, index: int, parts: list[Any]) -> bool:
        name = self._steps[index].argument
        attributes = [getattr_static(part, name, None) for part in parts]
        if all(type(one) is MemberDescriptorType or not hasattr(one, "__get__") for one in attributes):
            return self._escapes(index, [getattr(part, name, None) for part in parts])
        if name == "get":
            return self._result_escapes(index, self._items(parts))
        return bool(self._items(parts)) if name in _COPIES else name not in _SEARCHES

    def _result_escapes(self, load: int, parts: list[Any]) -> bool:
        """Like _escapes(), but for the return value of the method that is loaded by the instruction at `load`."""
        step = self._steps[load]
        is_called = step.operation in _ATTRIBUTE_LOADS and step.stack_effect == 1
        return self._escapes(self._consumer(load, above=1), parts) if is_called else bool(parts)


def _steps_of(code: CodeType) -> Iterator[_Step]:
    """Yield the instructions of a code object, normalized across Python versions."""
    for step, names in with_expressions(code):
        operation = "BINARY_SUBSCR" if step.argrepr == "[]" else step.opname
        single = [(operation, step.argval, dis.stack_effect(step.opcode, step.arg, jump=True))]
        # Python 3.13 fuses two variable accesses, as in STORE_FAST_LOAD_FAST.
        verbs = [word for word in operation.split("_") if word in ("LOAD", "STORE")]
        fused = zip(verbs, step.argval if len(verbs) == 2 else (), strict=False)
        halves = [(f"{verb}_FAST", name, 1 if verb == "LOAD" else -1) for verb, name in fused]
        if operation not in ("EXTENDED_ARG", "KW_NAMES", "NOP"):
            yield from (
                _Step(code, kind, value, step.offset, effect, names) for kind, value, effect in halves or single
            )
