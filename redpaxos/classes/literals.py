"""Determines whether a class attribute is a literal, that is, a value that the code alone defines.

A *literal* is an expression whose names all refer to other literals, or to pure parts of the standard library
(pure.py). The value alone does not reveal whether it came from a literal: the results of `10` and `randrange(100)` look
alike. So the attribute is traced back through the source files, along every assignment, branch and import that can
reach it. Each of those paths must be a literal, and yields one *candidate* value. The attribute is a literal if it
equals a candidate; otherwise the program has changed it in some other way.

The condition of a branch may also read the environment, because it only selects one of the literals.

When in doubt, an attribute is not considered a literal.
"""

import ast
import builtins
import sys
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from enum import Enum
from functools import partial
from importlib.util import resolve_name
from inspect import isfunction
from itertools import islice, product
from pathlib import PurePath
from types import ModuleType
from typing import Any, cast

from msgspec import NODEFAULT

from redpaxos.classes.pure import (
    CLOCK_METHODS,
    PURE_CALLABLES,
    is_environment,
    is_standard_constant,
    pure_version,
)
from redpaxos.classes.records import hook_of
from redpaxos.classes.statements import (
    FUNCTIONS,
    STAR,
    Position,
    Source,
    assigned_expression,
    branches_of,
    conditions_of,
    end_of,
    header_names,
    imported_name,
    source_of,
)
from redpaxos.classes.values import COLLECTIONS, declared_fields, is_named_tuple, is_record, is_same

# Without source code, smaller integers are assumed to be literals. Salts, ids and timestamps are larger.
_SMALL_INTEGER = 100_000
# An expression is evaluated for at most this many combinations of its variables' candidates.
_COMBINATION_COUNT = 64
_CONTAINERS = (list, dict, set, deque, bytearray, tuple)
# The only statements that are ever executed.
_EXECUTABLE = (ast.Assign, ast.AugAssign, ast.Delete, ast.Expr, ast.For, ast.If, ast.Break, ast.Continue, ast.Pass)

_Candidates = list[Any]
"""The values that a variable may have. There are none on a path that this process cannot have taken."""


class _ComputedError(Exception):
    """A call or the environment produces the value, or its origin is unknown."""


def is_literal(kind: type, name: str) -> bool:
    """Return whether an attribute evaluates to a literal, such as `10`, `60 * 60`, `Decimal("0.2")` or `Mode.OPEN`."""
    # The source may not parse, and names may refer to each other in a cycle.
    with suppress(Exception):
        return _Tracer().has_literal(kind, name, getattr(kind, name))
    return False


class _Tracer:
    """Finds the candidates of variables in any module or class. Its methods raise _ComputedError."""

    def __init__(self, *, is_for_conditions: bool = False) -> None:
        # If true, the environment may be read. It has no candidates, so nothing that depends on it is evaluated.
        self.is_for_conditions = is_for_conditions
        self.for_conditions: _Tracer = self if is_for_conditions else _Tracer(is_for_conditions=True)
        # The candidates after a statement, by module or class, statement and variable.
        self.known: dict[tuple[object, ast.stmt, str], _Candidates] = {}
        # For each module whose import statement is being followed, a function that traces a variable from there.
        self.importing: dict[object, Callable[[str], _Candidates]] = {}

    def has_literal(self, kind: type, name: str, value: object) -> bool:
        """Return whether a class assigns only literals to an attribute, and one of them equals `value`."""
        pure_value = PurePath(value) if isinstance(value, PurePath) else value
        return any(is_same(one, value) or is_same(one, pure_value) for one in self._of_class(kind, name, value))

    def attribute(self, parent: ModuleType | type, name: str) -> _Candidates:
        """Return the candidates of a module's variable or a class's attribute."""
        if isinstance(parent, ModuleType):
            return self._of_module(parent, name)
        value = getattr(parent, name)
        is_member = isinstance(value, Enum) and type(value) is parent
        return [value] if is_member else self._of_class(parent, name, value)

    def definition(self, value: object) -> _Candidates:
        """Return the only candidate for a module, a class or a pure function, and none for any other value."""
        if pure := pure_version(value):
            return [pure]
        return [value] if issubclass(type(value), ModuleType | type) else []

    def require_usable(self, value: object) -> None:
        """Raise unless an expression may do anything with this candidate, such as call it."""
        if isinstance(value, ModuleType) or (isinstance(value, type) and not self._is_pure(value)):
            raise _ComputedError

    def _is_pure(self, kind: Any) -> bool:
        """Return whether an instance of a class depends only on the constructor's arguments."""
        if not is_record(kind) and not is_named_tuple(kind):
            return issubclass(kind, Enum) or kind in PURE_CALLABLES
        fields = declared_fields(kind).values()
        if hook_of(kind) or any(field.default_factory not in (NODEFAULT, *PURE_CALLABLES) for field in fields):
            return False
        return all(self.has_literal(kind, one.name, one.default) for one in fields if one.default is not NODEFAULT)

    def _of_module(self, module: ModuleType, name: str) -> _Candidates:
        if is_environment(module, name):
            if not self.is_for_conditions:
                raise _ComputedError
            return []
        value = vars(module)[name]
        if found := self.definition(value):
            return found
        if is_standard_constant(module, name):
            return [value]
        source = source_of([module])
        if source is None:
            return _without_source(value)
        found = _Body(self, module, source).variable(name, end_of(source.module))
        return found if self.is_for_conditions else _required(found)

    def _of_class(self, kind: type, name: str, value: object) -> _Candidates:
        if found := self.definition(value):
            return found
        owner = next(base for base in kind.__mro__ if name in vars(base))
        # A notebook has no file, but the source of its functions is available.
        functions = [one for one in vars(owner).values() if isfunction(one) and one.__module__ == owner.__module__]
        source = source_of([sys.modules.get(owner.__module__), *functions])
        classes = source.classes_named(owner.__name__) if source else []
        if source is None or not classes:
            return _without_source(value)
        body = _Body(self, owner, source)
        assigning = [node for node in classes if any(name in source.names_of(one) for one in node.body)]
        return [one for node in _required(assigning) for one in body.variable(name, end_of(node))]


class _Body:
    """Traces variables through the source of one module or class."""

    def __init__(self, tracer: _Tracer, owner: ModuleType | type, source: Source) -> None:
        self._tracer = tracer
        self._owner = owner
        self._source = source
        module = sys.modules.get(owner.__module__) if isinstance(owner, type) else owner
        self._globals: dict[str, Any] = getattr(module, "__dict__", {})

    def variable(self, name: str, position: Position) -> _Candidates:
        """Return the candidates of a variable at a point in the source."""
        for statement in reversed(position.block[: position.count]):
            if not self._source.names_of(statement).isdisjoint((name, STAR)):
                return self._after(statement, name)
        parent = position.parent
        if isinstance(parent, ast.Module):
            return self._unassigned(name)
        if name in header_names(parent):
            raise _ComputedError
        if isinstance(parent, FUNCTIONS):
            return self.variable(name, end_of(self._source.module))
        # A nested class does not see the variables of the outer class.
        while isinstance(parent, ast.ClassDef) and isinstance(self._source.scope_of(parent), ast.ClassDef):
            parent = cast(ast.ClassDef, self._source.scope_of(parent))
        return self.variable(name, self._source.positions[parent])

    def _unassigned(self, name: str) -> _Candidates:
        """Return the candidates of a variable that no earlier statement assigns."""
        if name in ("__file__", "__name__", "__package__"):
            return [self._globals[name]]
        if name in self._globals:
            # Another cell of a notebook may have imported it.
            return self._tracer.definition(self._globals[name])
        return _required(self._tracer.definition(vars(builtins)[name])) if name in vars(builtins) else []

    def _after(self, statement: ast.stmt, name: str) -> _Candidates:
        """Return the distinct candidates of a variable after a statement that may assign it."""
        key = (self._owner, statement, name)
        if key not in self._tracer.known:
            current = self._variables_of(statement).get(name)
            found = self._tracer.definition(current) or _distinct(self._assigned(statement, name))
            # The current value comes first, so that the limit on combinations does not exclude it.
            self._tracer.known[key] = sorted(found, key=lambda one: len(found) > 1 and not is_same(one, current))
        return self._tracer.known[key]

    def _variables_of(self, statement: ast.stmt) -> Any:
        """Return the current variables of a statement's scope. Those of a function no longer exist."""
        scope = self._source.scope_of(statement)
        if isinstance(scope, ast.ClassDef):
            return vars(self._owner)
        return self._globals if isinstance(scope, ast.Module) else {}

    def _assigned(self, statement: ast.stmt, name: str) -> _Candidates:
        before = self._source.positions[statement]
        if expression := assigned_expression(statement, name):
            return self._evaluate(expression, before)
        match statement:
            case ast.ImportFrom():
                return self._imported(statement, name)
            case ast.Import(aliases):
                alias = next(alias for alias in aliases if imported_name(alias) == name)
                return self._tracer.definition(sys.modules.get(alias.name if alias.asname else name))
            case ast.If() | ast.Match() | ast.Try() | ast.TryStar() | ast.With():
                return self._branched(statement, name)
            case _:
                return self._execute(statement, name)

    def _branched(self, statement: ast.stmt, name: str) -> _Candidates:
        before = self._source.positions[statement]
        ends = [Position(statement, block, len(block)) for block in branches_of(statement)]
        if not self._may_assign(statement, name):
            return self.variable(name, before)
        for condition in conditions_of(statement):
            self.require_condition(condition, before, set())
        return [one for end in ends for one in self.variable(name, end)]

    def _may_assign(self, statement: ast.stmt, name: str) -> bool:
        imports = [node for node in ast.walk(statement) if isinstance(node, ast.ImportFrom)]
        return name in self._source.names_of(statement) or any(self._exports(one, name) for one in imports)

    def require_condition(self, condition: ast.expr, position: Position, bound: set[str]) -> None:
        """Raise unless a condition depends only on literals, the environment and the `bound` variables."""
        body = _Body(self._tracer.for_conditions, self._owner, self._source)
        _Inputs(body, position, bound).visit(deepcopy(condition))

    def _module_of(self, statement: ast.ImportFrom) -> ModuleType | None:
        """Return the module of an import statement, or None if the import has failed or has not run."""
        path = "." * statement.level + (statement.module or "")
        with suppress(ImportError):
            return sys.modules.get(resolve_name(path, self._globals.get("__package__")))
        return None

    def _exports(self, statement: ast.ImportFrom, name: str) -> bool:
        """Return whether a statement imports this name as part of `*`."""
        module = self._module_of(statement)
        if module is None or statement.names[0].name != STAR:
            return False
        return name in vars(module).get("__all__", () if name.startswith("_") else vars(module))

    def _imported(self, statement: ast.ImportFrom, name: str) -> _Candidates:
        earlier = partial(self.variable, position=self._source.positions[statement])
        is_star = statement.names[0].name == STAR
        if is_star and not self._exports(statement, name):
            return earlier(name)
        module = self._module_of(statement)
        original = next((alias.name for alias in statement.names if imported_name(alias) == name), name)
        if module is None or not hasattr(module, original):
            return []
        importing = self._tracer.importing
        if module in importing:
            # The modules import each other, so the other one had only run up to its own import statement.
            return importing[module](original) or earlier(name)
        self._tracer.importing = importing | {self._owner: earlier}
        try:
            return self._tracer.attribute(module, original)
        finally:
            self._tracer.importing = importing

    def path(self, node: ast.expr, position: Position) -> _Candidates | None:
        """Return the candidates of a name, or of an attribute of modules and classes. Return None for other nodes."""
        if isinstance(node, ast.Name):
            return self.variable(node.id, position)
        if not isinstance(node, ast.Attribute):
            return None
        parents = self.path(node.value, position)
        if parents is None:
            return None
        if not all(isinstance(one, ModuleType | type) and one not in PURE_CALLABLES for one in parents):
            return None
        return [one for parent in parents for one in self._tracer.attribute(parent, node.attr)]

    def _evaluate(self, expression: ast.expr, position: Position) -> _Candidates:
        # An alias, such as `Config = ProductionConfig`, may refer to any class or module.
        if (found := self.path(expression, position)) is not None:
            return found
        inputs = _Inputs(self, position, set())
        code = compile(ast.Expression(inputs.visit(deepcopy(expression))), "<literal>", "eval")
        return _results(inputs.candidates, lambda variables: eval(code, variables))

    def _execute(self, statement: ast.stmt, name: str) -> _Candidates:
        """Return the candidates of a variable after a statement such as `A += 1`, `A[0] = 1` or a loop."""
        parts = list(ast.walk(statement))
        if not all(isinstance(part, _EXECUTABLE) for part in parts if isinstance(part, ast.stmt)):
            raise _ComputedError
        position = self._source.positions[statement]
        written = self._source.names_of(statement)
        inputs = _Inputs(self, position, set(written))
        code = compile(ast.Module([inputs.visit(deepcopy(statement))], []), "<literal>", "exec")
        # A loop overwrites its own variables before it reads them.
        loop_names = {one for part in parts if isinstance(part, ast.For) for one in header_names(part)}
        for one in sorted(written - loop_names):
            if former := self.usable(self.variable(one, position)):
                inputs.candidates[one] = former

        def run(variables: dict[str, Any]) -> object:
            exec(code, variables)
            return variables[name]

        return _results(inputs.candidates, run)

    def usable(self, candidates: _Candidates) -> _Candidates:
        """Return the candidates, or raise if one of them could run code that is not pure."""
        for one in candidates:
            self._tracer.require_usable(one)
        return candidates


class _Inputs(ast.NodeTransformer):
    """Replaces the free names in a syntax tree with new variables, and collects the candidates of those."""

    def __init__(self, body: _Body, position: Position, bound: set[str]) -> None:
        self._body = body
        self._position = position
        # The variables that the tree itself assigns.
        self._bound = bound
        self.candidates: dict[str, _Candidates] = {}

    def visit(self, node: ast.AST) -> Any:
        """Return the node to use in place of this one."""
        match node:
            case ast.Attribute(_, name, context) if name in CLOCK_METHODS or not isinstance(context, ast.Load):
                raise _ComputedError
            case ast.Name() | ast.Attribute() if ast.unparse(node).partition(".")[0] not in self._bound:
                found = self._body.path(node, self._position)
                return self.generic_visit(node) if found is None else self._variable_for(node, self._body.usable(found))
            case ast.IfExp():
                node.test = self._condition(node.test)
                node.body = self.visit(node.body)
                node.orelse = self.visit(node.orelse)
                return node
            case ast.NamedExpr(ast.Name(name)):
                self._bound.add(name)
            case ast.expr(generators=list(loops)):  # type: ignore[misc]
                outer = self._bound
                targets = [part for loop in loops for part in ast.walk(loop.target)]
                self._bound = outer | {part.id for part in targets if isinstance(part, ast.Name)}
                self.generic_visit(node)
                self._bound = outer
                return node
        return self.generic_visit(node)

    def _condition(self, test: ast.expr) -> Any:
        """Return the node for the test of a conditional expression. The environment may select either branch."""
        with suppress(_ComputedError):
            return self.visit(deepcopy(test))
        self._body.require_condition(test, self._position, self._bound)
        return self._variable_for(test, [True, False])

    def _variable_for(self, node: ast.expr, candidates: _Candidates) -> ast.expr:
        # No variable of the program can have this name.
        name = f"<{len(self.candidates)}>"
        self.candidates[name] = candidates
        return ast.copy_location(ast.Name(name, ast.Load()), node)


def _results(inputs: dict[str, _Candidates], run: Callable[[dict[str, Any]], object]) -> _Candidates:
    """Return the result of `run` for each combination of the inputs. It gets copies of them, and no built-ins."""
    results = []
    for values in islice(product(*inputs.values()), _COMBINATION_COUNT):
        copies = [deepcopy(one) if isinstance(one, _CONTAINERS) else one for one in values]
        # A combination that the program never has may fail, for example with a division by zero.
        with suppress(Exception):
            results.append(run({**dict(zip(inputs, copies, strict=True)), "__builtins__": {}}))
    return _required(results) if all(inputs.values()) else []


def _distinct(candidates: Iterable[object]) -> _Candidates:
    distinct: _Candidates = []
    for candidate in candidates:
        if not any(is_same(candidate, one) for one in distinct):
            distinct.append(candidate)
    return distinct


def _required(found: list[Any]) -> list[Any]:
    if not found:
        raise _ComputedError
    return found


def _without_source(value: object) -> _Candidates:
    return _required([value] if _looks_literal(value) else [])


def _looks_literal(value: object) -> bool:
    """Return whether a value is too simple to be a salt, an id or a timestamp."""
    if isinstance(value, COLLECTIONS):
        return all(map(_looks_literal, value))
    return value is None or isinstance(value, Enum) or (isinstance(value, int) and abs(value) < _SMALL_INTEGER)
