"""Parses the source of a module, and finds the statements that may assign a variable."""

import ast
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from inspect import findsource
from typing import Any, NamedTuple

from redpaxos.classes.bytecode import WRITING_METHODS

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
SCOPES = (ast.Module, ast.ClassDef, *FUNCTIONS)
STAR = "*"
"""Stands for the names that `from module import *` assigns."""
_PARSE_RETRY_COUNT = 10


class Position(NamedTuple):
    """The point after the first `count` statements of a block."""

    # The module or compound statement that contains the block.
    parent: ast.Module | ast.stmt
    block: list[ast.stmt]
    count: int  # type: ignore[assignment]


def end_of(scope: ast.Module | ast.ClassDef) -> Position:
    """Return the point after the body of a module or class."""
    return Position(scope, scope.body, len(scope.body))


def _parse(text: str) -> ast.Module:
    """Parse a module. Early releases of Python 3.11 fail if another thread parses during a garbage collection."""
    for _ in range(_PARSE_RETRY_COUNT):
        with suppress(SystemError):
            return ast.parse(text)
    return ast.parse(text)


class Source:
    """The syntax tree of one module."""

    def __init__(self, text: str) -> None:
        self.module = _parse(text)
        # The point before each statement.
        self.positions: dict[ast.AST, Position] = {}
        self._names: dict[ast.stmt, frozenset[str]] = {}
        waiting: list[ast.Module | ast.stmt] = [self.module]
        for parent in waiting:
            for block in branches_of(parent):
                for count, statement in enumerate(block):
                    # A `finally` block is a part of several branches.
                    if statement not in self.positions:
                        self.positions[statement] = Position(parent, block, count)
                        waiting.append(statement)

    def classes_named(self, name: str) -> list[ast.ClassDef]:
        """Return the definitions of all classes with this name."""
        return [node for node in self.positions if isinstance(node, ast.ClassDef) and node.name == name]

    def names_of(self, statement: ast.stmt) -> frozenset[str]:
        """Return the variables that a statement may assign or visibly mutate."""
        if statement not in self._names:
            self._names[statement] = frozenset(_written_names(statement))
        return self._names[statement]

    def scope_of(self, statement: ast.stmt) -> ast.AST:
        """Return the module, class or function whose variables a statement assigns."""
        parent = self.positions[statement].parent
        return parent if isinstance(parent, SCOPES) else self.scope_of(parent)


_parsed = lru_cache(maxsize=16)(Source)


def source_of(places: list[Any]) -> Source | None:
    """Return the source file of the first of these modules and functions that has one."""
    for place in places:
        with suppress(OSError, TypeError):
            return _parsed("".join(findsource(place)[0]))
    return None


def branches_of(statement: ast.Module | ast.stmt) -> list[list[ast.stmt]]:
    """Return the sequences of statements that a compound statement may run."""
    match statement:
        case ast.If() | ast.For() | ast.AsyncFor() | ast.While():
            return [statement.body, statement.orelse]
        case ast.Try() | ast.TryStar():
            blocks = [statement.body + statement.orelse, *(handler.body for handler in statement.handlers)]
            return [block + statement.finalbody for block in blocks]
        case ast.Match():
            last = statement.cases[-1]
            has_default = isinstance(last.pattern, ast.MatchAs) and not (last.pattern.pattern or last.guard)
            return [case.body for case in statement.cases] + ([] if has_default else [[]])
        case ast.With():
            # `suppress(ImportError)` may skip the body.
            return [statement.body, []]
        case _:
            return [statement.body] if hasattr(statement, "body") else []


def conditions_of(statement: ast.stmt) -> list[ast.expr]:
    """Return the expressions that select the branch of an `if` or a `match`."""
    if isinstance(statement, ast.Match):
        return [statement.subject, *(case.guard for case in statement.cases if case.guard)]
    return [statement.test] if isinstance(statement, ast.If) else []


def header_names(statement: ast.stmt) -> set[str]:
    """Return the variables that a compound statement assigns before its blocks run, such as a loop's variable."""
    if isinstance(statement, FUNCTIONS):
        return {node.arg for node in ast.walk(statement.args) if isinstance(node, ast.arg)}
    return {name for node in ast.iter_child_nodes(statement) for name in _written_names(node, with_statements=False)}


def assigned_expression(statement: ast.stmt, name: str) -> ast.expr | None:
    """Return the expression that an assignment gives to a name, as in `A = B = 1` or `A, B = 1, 2`, if it has one."""
    pairs: list[tuple[ast.expr, ast.expr]]
    match statement:
        case ast.AnnAssign(target, _, ast.expr() as value):
            pairs = [(target, value)]
        case ast.Assign(targets, value):
            pairs = [(target, value) for target in targets]
        case _:
            return None
    found = None
    for pair in pairs:
        match pair:
            case ast.Name(variable), value if variable == name:
                found = value
            case (ast.Tuple(targets) | ast.List(targets), ast.Tuple(values) | ast.List(values)):
                has_star = any(isinstance(node, ast.Starred) for node in (*targets, *values))
                pairs += [] if has_star else zip(targets, values, strict=False)
    return found


def imported_name(alias: ast.alias) -> str:
    """Return the variable that one item of an import statement assigns."""
    return alias.asname or alias.name.partition(".")[0]


def _written_names(node: ast.AST, *, with_statements: bool = True) -> Iterator[str]:
    match node:
        case ast.stmt() if not with_statements:
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            yield node.name
            return
        case ast.AnnAssign(value=None) | ast.comprehension():
            return
        case ast.alias():
            yield imported_name(node)
        case ast.Name(name, ast.Store()) | ast.MatchAs(name=str(name)) | ast.MatchStar(name=str(name)):
            yield name
        case ast.Subscript(container, _, ast.Store() | ast.Del()):
            yield from _root_name(container)
        case ast.Expr(ast.Call(ast.Attribute(container, method))) if method in WRITING_METHODS:
            yield from _root_name(container)
    for child in ast.iter_child_nodes(node):
        yield from _written_names(child, with_statements=with_statements)


def _root_name(container: ast.expr) -> Iterator[str]:
    """Yield `A` for `A` or `A[0][1]`."""
    while isinstance(container, ast.Subscript):
        container = container.value
    if isinstance(container, ast.Name):
        yield container.id
