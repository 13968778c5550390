"""Finds the names that the user's functions mention and assign, without running them."""

import dis
from collections.abc import Iterator
from functools import cache
from inspect import getattr_static
from itertools import pairwise
from types import CodeType, FunctionType


@cache
def mentioned_names(kind: type, method: str, others: frozenset[type] = frozenset()) -> frozenset[str]:
    """Return the names in a method, and in what it calls of its class, its module and the `others`."""
    return frozenset(name for code in _reachable_code([kind, *others], method) for name in code.co_names)


@cache
def assigned_names(kind: type, method: str) -> frozenset[str]:
    """Return the attributes that a method assigns, or what it calls of its class and its module."""
    steps = [step for code in _reachable_code([kind], method) for step in dis.get_instructions(code)]
    assigned = [step.argval for step in steps if step.opname == "STORE_ATTR"]
    if mentioned_names(kind, method) & {"setattr", "__setattr__"}:
        # A frozen record assigns with `object.__setattr__(self, "name", value)`.
        after_self = [step for former, step in pairwise(steps) if former.argrepr == "self"]
        assigned += [step.argval for step in after_self if step.opname == "LOAD_CONST" and type(step.argval) is str]
    return frozenset(assigned)


def _reachable_code(kinds: list[type], method: str) -> Iterator[CodeType]:
    bases = [base for kind in kinds for base in kind.__mro__]
    waiting = [getattr_static(kinds[0], method, None)]
    seen = set()
    while waiting:
        function = waiting.pop()
        if type(function) is property:
            waiting += [function.fget, function.fset]
        elif type(function) in (classmethod, staticmethod):
            waiting.append(getattr(function, "__func__", None))
        elif type(function) is FunctionType and function not in seen:
            seen.add(function)
            waiting.append(getattr(function, "__wrapped__", None))
            for code in _with_nested(function.__code__):
                yield code
                waiting += [vars(base).get(name) for base in bases for name in code.co_names]
                named = [one for one in map(function.__globals__.get, code.co_names) if type(one) is FunctionType]
                waiting += [one for one in named if one.__globals__ is function.__globals__]


def _with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _with_nested(constant)
