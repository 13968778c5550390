"""Tells whether a class attribute is a literal, and so is the same in every process that runs this version.

The value does not show that: `10` and `randrange(100)` look alike. Python keeps no code of a class body, so the
assignment is looked up in the class's file. In doubt, an attribute is no literal.
"""

import ast
import sys
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from inspect import findsource, isfunction
from typing import Any
from uuid import UUID

from redpaxos.paxos.machines.values import is_same

_CONSTRUCTORS = (Decimal, UUID, date, time, timedelta, dict, frozenset, list, set, tuple)
_OPERATIONS = (ast.Constant, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.BinOp, ast.UnaryOp, ast.keyword)


def is_literal(kind: type, name: str) -> bool:
    """Return whether an attribute is written like `10`, `60 * 60`, `Decimal("0.2")` or `Mode.OPEN`, or names such."""
    owner = next(base for base in kind.__mro__ if name in vars(base))
    module = sys.modules.get(owner.__module__)
    # A notebook has no file, but the source of its functions is known.
    places: list[Any] = [module, *filter(isfunction, vars(owner).values())]
    for place in places:
        with suppress(Exception):
            tree = _parsed("".join(findsource(place)[0]))
            return _is_literal_in(tree, owner, name, {**vars(module), **vars(owner)})
    return False


@lru_cache(maxsize=8)
def _parsed(source: str) -> tuple[ast.Module, list[ast.ClassDef]]:
    module = ast.parse(source)
    return module, [node for node in ast.walk(module) if isinstance(node, ast.ClassDef)]


def _is_literal_in(tree: tuple[ast.Module, list[ast.ClassDef]], owner: type, name: str, names: dict[str, Any]) -> bool:
    module, classes = tree
    bodies = [node for node in classes if node.name == owner.__name__]

    def evaluate(node: Any) -> Any:
        return eval(compile(ast.Expression(node), "<literal>", "eval"), names)

    def has_literal(variable: str, scopes: list[Any]) -> bool:
        values = [value for scope in scopes for value in _assigned_values(scope, variable)]
        if not values or not all(map(is_fixed, values)):
            return False
        # The program may have assigned another value since.
        return any(is_same(evaluate(value), names[variable]) for value in values)

    def is_fixed(node: ast.AST) -> bool:
        match node:
            case ast.Name(variable):
                return has_literal(variable, bodies if variable in vars(owner) else [module])
            case ast.Attribute(parent) if _is_path(parent):
                enum = evaluate(parent)
                return isinstance(enum, type) and issubclass(enum, Enum)
            case ast.Call(function, arguments, keywords) if _is_path(function):
                return evaluate(function) in _CONSTRUCTORS and all(map(is_fixed, [*arguments, *keywords]))
        parts = [part for part in ast.iter_child_nodes(node) if isinstance(part, ast.expr)]
        return isinstance(node, _OPERATIONS) and all(map(is_fixed, parts))

    return has_literal(name, bodies)


def _is_path(node: ast.expr) -> bool:
    return _is_path(node.value) if isinstance(node, ast.Attribute) else isinstance(node, ast.Name)


def _assigned_values(scope: ast.Module | ast.ClassDef, name: str) -> list[ast.AST]:
    """Return what a body assigns to a name. For a conditional or other assignment, return its whole statement."""
    values: list[ast.AST] = []
    for statement in scope.body:
        match statement:
            case ast.AnnAssign(ast.Name(target), _, ast.expr() as value) | ast.Assign([ast.Name(target)], value):
                values += [value] if target == name else []
            case ast.FunctionDef() | ast.ClassDef():
                pass
            case _:
                variables = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
                values += [statement for node in variables if node.id == name and type(node.ctx) is ast.Store]
    return values
