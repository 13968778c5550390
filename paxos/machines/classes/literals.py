"""Determines whether a class attribute is a literal, and thus equal in every process that runs this version.

A *literal* is an expression whose names all refer to other literals, or to pure parts of the standard library. The
value alone does not reveal whether it came from a literal: the results of `10` and `randrange(100)` look alike. Python
discards the code of a class body, so the assignment is looked up in the source file. When in doubt, an attribute is not
considered a literal.
"""

import ast
import dataclasses
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from importlib.util import resolve_name
from inspect import findsource, isfunction
from types import ModuleType
from typing import Any
from uuid import UUID

from msgspec import NODEFAULT

from redpaxos.paxos.machines.classes.records import hook_of
from redpaxos.paxos.machines.classes.values import COLLECTIONS, declared_fields, is_named_tuple, is_record, is_same

_PURE_CALLABLES = (
    *(bool, bytearray, bytes, dict, float, frozenset, int, list, set, str, tuple),
    *(abs, all, any, chr, divmod, enumerate, len, map, max, min, ord, pow, range, reversed, round, sorted, sum, zip),
    *(Counter, Decimal, OrderedDict, UUID, date, datetime, defaultdict, deque, time, timedelta, timezone),
)
_PURE_MODULES = frozenset({"errno", "math", "string"})
# Listed by name, because this package imports no module that accesses files.
_PURE_NAMES = frozenset({"datetime.UTC", "sys.maxsize", "zoneinfo.ZoneInfo"})
_CLOCK_METHODS = frozenset({"now", "today", "utcnow"})
# Without source code, smaller integers are assumed to be literals. Salts, ids and timestamps are larger.
_SMALL_INTEGER = 100_000


def is_literal(kind: type, name: str) -> bool:
    """Return whether an attribute evaluates to a literal, such as `10`, `60 * 60`, `Decimal("0.2")` or `Mode.OPEN`."""
    # The source may not parse, and names may refer to each other in a cycle.
    with suppress(Exception):
        return _is_literal_attribute(kind, name, getattr(kind, name))
    return False


def _is_literal_attribute(kind: type, name: str, value: object) -> bool:
    owner = next(base for base in kind.__mro__ if name in vars(base))
    return _Scope(owner).has_literal(name, value)


class _Scope:
    """The body of a module or class, with its variables."""

    def __init__(self, owner: ModuleType | type, places: list[Any] | None = None) -> None:
        self._owner = owner
        self._module = sys.modules.get(owner.__module__) if isinstance(owner, type) else owner
        self._variables = {**getattr(self._module, "__dict__", {}), **vars(owner)}
        # A notebook has no file, but the source of its functions is available.
        self._places = places or [self._module, *(one for one in vars(owner).values() if _is_defined_in(one, owner))]
        self._bodies = _bodies_of(owner, self._places)

    def has_literal(self, name: str, value: object) -> bool:
        """Return whether the body assigns only literals to the variable, and one of them equals `value`."""
        if _is_pure(value) or self._is_pure_constant(name):
            return True
        if not self._bodies:
            return _looks_literal(value)
        sources = [source for body in self._bodies for source in _sources_of(body, name)]
        if len(sources) == 1 and isinstance(sources[0], ast.ImportFrom):
            return self._imports_literal(sources[0], name, value)
        expressions = [self._without_field(source) for source in sources if isinstance(source, ast.expr)]
        if len(expressions) < len(sources) or not all(self._is_fixed(one, name, set()) for one in expressions):
            return False
        # The program may have assigned another value since.
        return any(is_same(self._evaluate(one), value) for one in expressions)

    def _is_pure_constant(self, name: str) -> bool:
        module = self._owner.__name__ if self._owner is self._module else ""
        return module in _PURE_MODULES or f"{module}.{name}" in _PURE_NAMES

    def _imports_literal(self, statement: ast.ImportFrom, name: str, value: object) -> bool:
        path = resolve_name("." * statement.level + (statement.module or ""), self._variables["__package__"])
        original = next(alias.name for alias in statement.names if (alias.asname or alias.name) == name)
        return _Scope(sys.modules[path]).has_literal(original, value)

    def _without_field(self, node: ast.expr) -> ast.expr:
        """Return the default of `dataclasses.field(default=...)`, or any other expression unchanged."""
        if isinstance(node, ast.Call) and _is_path(node.func) and self._evaluate(node.func) is dataclasses.field:
            return next(keyword.value for keyword in node.keywords if keyword.arg == "default")
        return node

    def _is_fixed(self, node: ast.AST, target: str, bound: set[str]) -> bool:
        """Return whether `node`, a part of the expression assigned to the variable `target`, is a literal.

        `bound` holds the variables of the enclosing comprehensions.
        """
        match node:
            case ast.Name(name) if name not in bound:
                # In a class, `LIMIT = LIMIT` reads the module's variable.
                is_own = name in vars(self._owner) and name != target
                scope = self if is_own else _Scope(self._module or self._owner, self._places)
                return scope.has_literal(name, self._evaluate(node))
            case ast.Attribute(_, name) if name in _CLOCK_METHODS:
                return False
            case ast.Attribute(path, name) if _is_path(path) and ast.unparse(path).partition(".")[0] not in bound:
                parent = self._evaluate(path)
                if isinstance(parent, ModuleType):
                    return _Scope(parent).has_literal(name, getattr(parent, name))
                if not isinstance(parent, type) or parent in _PURE_CALLABLES:
                    return self._is_fixed(path, target, bound)
                value = getattr(parent, name)
                is_member = isinstance(value, Enum) and type(value) is parent
                return is_member or _is_literal_attribute(parent, name, value)
            case ast.expr(generators=list(loops)):  # type: ignore[misc]
                targets = [part for loop in loops for part in ast.walk(loop.target)]
                bound = bound | {part.id for part in targets if isinstance(part, ast.Name)}
        return all(self._is_fixed(part, target, bound) for part in ast.iter_child_nodes(node))

    def _evaluate(self, node: ast.expr) -> Any:
        return eval(compile(ast.Expression(node), "<literal>", "eval"), self._variables)


def _is_defined_in(value: object, owner: ModuleType | type) -> bool:
    return isfunction(value) and value.__module__ == getattr(owner, "__module__", owner.__name__)


def _bodies_of(owner: ModuleType | type, places: list[Any]) -> list[Any]:
    """Return the syntax tree of a module, or the trees of all classes with the owner's name.

    The source code comes from the first of `places` whose source is available.
    """
    for place in places:
        with suppress(OSError, TypeError):
            tree, classes = _parsed("".join(findsource(place)[0]))
            return [node for node in classes if node.name == owner.__name__] if isinstance(owner, type) else [tree]
    return []


@lru_cache(maxsize=8)
def _parsed(source: str) -> tuple[ast.Module, list[ast.ClassDef]]:
    module = ast.parse(source)
    return module, [node for node in ast.walk(module) if isinstance(node, ast.ClassDef)]


def _is_pure(value: Any) -> bool:
    """Return whether this is a function or class whose result depends only on its arguments."""
    if any(value is one for one in _PURE_CALLABLES):
        return True
    if not isinstance(value, type):
        return False
    if not is_record(value) and not is_named_tuple(value):
        return issubclass(value, Enum)
    fields = declared_fields(value).values()
    if hook_of(value) or any(field.default_factory not in (NODEFAULT, *_PURE_CALLABLES) for field in fields):
        return False
    return all(_is_literal_attribute(value, one.name, one.default) for one in fields if one.default is not NODEFAULT)


def _looks_literal(value: object) -> bool:
    """Return whether a value is too simple to be a salt, an id or a timestamp."""
    if isinstance(value, COLLECTIONS):
        return all(map(_looks_literal, value))
    return value is None or isinstance(value, Enum) or (isinstance(value, int) and abs(value) < _SMALL_INTEGER)


def _is_path(node: ast.expr) -> bool:
    return _is_path(node.value) if isinstance(node, ast.Attribute) else isinstance(node, ast.Name)


def _sources_of(body: ast.Module | ast.ClassDef, name: str) -> list[ast.AST]:
    """Return the expressions that a body assigns to a name, or the whole statement for imports and other bindings."""
    sources: list[ast.AST] = []
    for statement in body.body:
        match statement:
            case ast.AnnAssign(ast.Name(target), _, ast.expr() as value) | ast.Assign([ast.Name(target)], value):
                sources += [value] if target == name else []
            case ast.ImportFrom(_, aliases):
                sources += [statement for alias in aliases if (alias.asname or alias.name) == name]
            case ast.FunctionDef() | ast.ClassDef():
                pass
            case _:
                variables = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
                sources += [statement for node in variables if node.id == name and type(node.ctx) is ast.Store]
    return sources
