"""Tells a memo table from state, by how the source code of a class uses it.

A *memo table* is a dict whose entries are computed from their keys alone, when a lookup misses. Losing an entry changes
no result, so the table need not be stored. Any use that is not recognized here makes the dict count as state.
"""

import ast
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from inspect import getsource
from textwrap import dedent
from types import CodeType

from redpaxos.paxos.machines.bytecode import code_of_call, written_names

# A value that is computed with one of these would differ the next time.
_NOT_REPEATABLE = {
    *("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "now", "utcnow", "today", "next", "pop", "hash"),
    *("random", "randint", "randrange", "randbytes", "getrandbits", "uniform", "choice", "choices", "sample"),
    *("secrets", "token_bytes", "token_hex", "token_urlsafe", "urandom", "uuid1", "uuid4", "uuid7", "getpid"),
}


@dataclass(frozen=True)
class _Fill:
    """A lookup, with the statements that run only if it misses."""

    lookup: ast.AST
    table: ast.expr
    key: ast.expr
    on_miss: list[ast.stmt]


def is_memo_table(kinds: list[type], name: str, fields: Collection[str]) -> bool:
    """Return whether a single function of the classes uses the attribute `name`, and only as a memo table."""
    reachable = (code_of_call([kind, *kinds], method) for kind in kinds for method in dir(kind))
    codes = {code for some in reachable for code in some}
    written = {name for code in codes for name in written_names(code)}
    state = {field for field in fields if field in written or not field.isupper()}
    users = [code for code in codes if name in code.co_names]
    return len(users) == 1 and _only_memoizes(users[0], name, _with_callers(_NOT_REPEATABLE | state, codes))


def _with_callers(names: set[str], codes: set[CodeType]) -> set[str]:
    """Add the names of the functions that mention one of the names, directly or through other functions."""
    callers = {_outer_name(code) for code in codes if names.intersection(code.co_names)}
    return names if callers <= names else _with_callers(names | callers, codes)


def _outer_name(code: CodeType) -> str:
    """Return the name of a function, or for a comprehension or lambda that of the function around it."""
    return [part for part in ("", *code.co_qualname.split(".")) if not part.startswith("<")][-1]


def _only_memoizes(code: CodeType, name: str, unstable: set[str]) -> bool:
    try:
        function = ast.parse(dedent(getsource(code)))
    except (OSError, SyntaxError):
        return False
    uses = {node for node in ast.walk(function) if isinstance(node, ast.Attribute) and node.attr == name}
    variables = {*code.co_varnames, *code.co_cellvars}
    fills = [fill for fill in _fills(function) if fill.table in uses]
    # With two ways to fill an entry, the table would remember which came first.
    if len(fills) != 1:
        return False
    (fill,) = fills
    reads = [node for node in ast.walk(function) if isinstance(node, ast.Subscript) and type(node.ctx) is ast.Load]
    explained = {node for part in (fill.lookup, *fill.on_miss) for node in ast.walk(part)}
    explained.update(read.value for read in reads if ast.unparse(read) == _entry(fill.table, fill.key))
    return uses <= explained and _computes_from_key(fill, function, variables, {name, *unstable})


def _fills(function: ast.AST) -> Iterator[_Fill]:
    for node in ast.walk(function):
        match node:
            case ast.Call(ast.Attribute(table, "setdefault"), [key, value]):
                yield _Fill(node, table, key, [ast.Assign([ast.Subscript(table, key)], value)])
            case ast.stmt(body=list(block)):  # type: ignore[misc]
                for index in range(len(block)):
                    yield from _fill_at_start(block[index:])


def _fill_at_start(block: list[ast.stmt]) -> Iterator[_Fill]:
    match block:
        case [ast.If(ast.Compare(key, [ast.NotIn()], [table]) as lookup, on_miss, []), *_]:
            yield _Fill(lookup, table, key, on_miss)
        case [ast.If(ast.Compare(key, [ast.In()], [table]) as lookup, [ast.Return() as hit], other), *rest]:
            if ast.unparse(hit) == f"return {_entry(table, key)}":
                yield _Fill(lookup, table, key, _returning(other + rest))
        case [ast.Try([ast.Return(ast.Subscript(table, key)) as hit], [handler], [], []), *rest]:
            yield _Fill(hit, table, key, _returning(handler.body + rest))
        case [ast.Assign([ast.Name(found)], ast.Call(ast.Attribute(table, "get"), [key])) as get, ast.If() as test, *_]:
            if ast.unparse(test.test) == f"{found} is None" and not test.orelse and found in _assigned(test):
                yield _Fill(get, table, key, test.body)


def _entry(table: ast.expr, key: ast.expr) -> str:
    return ast.unparse(ast.Subscript(table, key))


def _returning(block: list[ast.stmt]) -> list[ast.stmt]:
    """Make the implicit `return` at the end of a block explicit."""
    return block if block and isinstance(block[-1], ast.Return) else [*block, ast.Return()]


def _computes_from_key(fill: _Fill, function: ast.AST, variables: set[str], unstable: set[str]) -> bool:
    """Return whether a miss does nothing but compute the entry from its key, store it, and perhaps return it."""
    entry = _entry(fill.table, fill.key)
    key_parts = _parts_of_key(fill.key, function)
    temporaries = {name for statement in fill.on_miss for name in _assigned(statement)}
    stored: set[str] = set()

    def is_repeatable(node: ast.AST) -> bool:
        match node:
            case ast.expr() if ast.unparse(node) in key_parts:
                return True
            case ast.Attribute(ast.Name("self" | "cls"), name):
                return name not in unstable
            case ast.Name(name):
                return name in temporaries or name not in variables | unstable
            case ast.Attribute(_, name) if name in unstable:
                return False
        return all(map(is_repeatable, ast.iter_child_nodes(node)))

    for statement in fill.on_miss:
        match statement:
            case ast.Assign(targets, value) if is_repeatable(value):
                written = set(map(ast.unparse, targets))
                if not written <= {entry, *temporaries}:
                    return False
                stored = {*written, ast.unparse(value)} if entry in written else stored
            case ast.Return(ast.expr() as value) if ast.unparse(value) in stored:
                pass
            case _:
                return False
    # Any other variable that outlives the miss would tell it from a hit.
    inside = {node for statement in fill.on_miss for node in ast.walk(statement)}
    outside = {node.id for node in ast.walk(function) if isinstance(node, ast.Name) and node not in inside}
    outside |= {node.arg for node in ast.walk(function) if isinstance(node, ast.arg)}
    return bool(stored) and temporaries & outside <= stored & _assigned(fill.lookup)


def _parts_of_key(key: ast.expr, function: ast.AST) -> set[str]:
    """Return the expressions that a key determines: itself, and its items if it is a tuple or names one."""
    text = ast.unparse(key)
    values = [node.value for node in ast.walk(function) if isinstance(node, ast.Assign) and text in _assigned(node)]
    return {text} | {ast.unparse(item) for one in (key, *values) if isinstance(one, ast.Tuple) for item in one.elts}


def _assigned(statement: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(statement) if isinstance(node, ast.Name) and type(node.ctx) is ast.Store}
