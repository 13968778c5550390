"""Statically finds the names that the user's functions reference and assign."""

import dis
from collections import defaultdict
from collections.abc import Iterator
from functools import cache, lru_cache
from inspect import getattr_static
from itertools import pairwise
from types import CodeType, FunctionType

_WRITING_OPERATIONS = {"STORE_ATTR", "STORE_SUBSCR", "STORE_SLICE", "DELETE_ATTR", "DELETE_SUBSCR"}
WRITING_METHODS = {
    *("add", "append", "appendleft", "extend", "extendleft", "insert", "put", "setdefault", "update"),
    *("clear", "difference_update", "discard", "intersection_update", "pop", "popitem", "popleft", "remove"),
    *("move_to_end", "reverse", "rotate", "sort", "subtract", "symmetric_difference_update"),
}


@cache
def mentioned_names(kind: type, method: str) -> frozenset[str]:
    """Return the names used by a method and by the functions that it calls in its class and module."""
    return frozenset(name for code in _reachable_code([kind], method) for name in code.co_names)


@cache
def assigned_names(kind: type, method: str) -> frozenset[str]:
    """Return the attributes assigned by a method and by the functions that it calls in its class and module."""
    steps = [step for code in _reachable_code([kind], method) for step, _ in with_expressions(code)]
    assigned = [step.argval for step in steps if step.opname == "STORE_ATTR"]
    if mentioned_names(kind, method) & {"setattr", "__setattr__"}:
        # A frozen record assigns with `object.__setattr__(self, "name", value)`.
        after_self = [step for former, step in pairwise(steps) if former.argrepr == "self"]
        assigned += [step.argval for step in after_self if step.opname == "LOAD_CONST" and type(step.argval) is str]
    return frozenset(assigned)


def code_of_call(kinds: list[type], method: str) -> list[CodeType]:
    """Return the code that a method of `kinds[0]` may run, including the constructors of the other `kinds`."""
    codes = list(_reachable_code(kinds, method))
    for kind in kinds[1:]:
        if any(kind.__name__ in code.co_names + code.co_freevars for code in codes):
            for constructor in ("__init__", "__post_init__", "__attrs_post_init__"):
                codes += _reachable_code([kind, *kinds], constructor)
    return codes


@lru_cache(maxsize=1024)
def written_names(code: CodeType) -> frozenset[str]:
    """Return the names that code visibly writes to, as in `self.A[0] += 1` or `row = self.A[0]; row.clear()`."""
    steps = with_expressions(code)
    written: set[str] = set()
    for (_, source), (step, names) in reversed(list(pairwise(steps))):
        if step.opname in _WRITING_OPERATIONS or WRITING_METHODS.intersection(_names_in(step)):
            written.update(names)
        elif written.intersection(_names_in(step)[: step.opname.count("STORE_")]):
            # Python 3.13 fuses a store with the next store or load, and then the instruction has two names.
            written.update(source)
    return frozenset(written)


def class_attribute_names(code: CodeType, kind: type) -> set[str]:
    """Return the attributes that code accesses through a class, as in `Account.cents` or `cls.cents`."""
    aliases = {"cls", "type", "__class__", *(base.__name__ for base in kind.__mro__)}
    return {name for _, names in with_expressions(code) for owner, name in pairwise(names) if owner in aliases}


@lru_cache(maxsize=1024)
def with_expressions(code: CodeType) -> list[tuple[dis.Instruction, list[str]]]:
    """Return each instruction with the names in its expression.

    Instructions are grouped by source position, because all instructions for `a.b[0].c` start at the same column.
    """
    expressions: dict[object, list[str]] = defaultdict(list)
    steps = []
    fused: list[str] = []
    for step in dis.get_instructions(code):
        start = step.positions or dis.Positions()
        names = expressions[start.lineno, start.col_offset]
        steps.append((step, names))
        # Python 3.13 fuses two variable accesses. The second belongs to the next instruction's expression.
        own = _names_in(step)
        names += [*fused, *own[:1]]
        fused = list(own[1:])
    return steps


def _names_in(step: dis.Instruction) -> tuple[str, ...]:
    if step.opcode not in (*dis.hasname, *dis.haslocal, *dis.hasfree):
        return ()
    return step.argval if type(step.argval) is tuple else (step.argval,)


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
