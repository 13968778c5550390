"""Tell the tests of the public API from the others, by reading their source.

A test is public unless it uses a private name, itself or through the functions, classes and constants of its file.
Fixtures and imported helpers may use any name, because they only set the test up. A name is private if it is an
attribute with a leading underscore, or a name of redpaxos that the release's API reference does not show.

Nothing is imported, so a name that today's package has lost cannot deselect its tests.
"""

import ast
from collections import defaultdict
from collections.abc import Iterator

Api = dict[str, list[str]]
"""The modules of the API reference, each with its names. A module that shows all its names lists none."""


def read_api(source: str) -> Api:
    """Return the API that the text of docs/drawing/public_api.py lists."""
    calls = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)]
    pages = [map(ast.literal_eval, call.args) for call in calls if _dotted(call.func) == "Page"]
    return {module: " ".join(names).split() for module, _, *names in pages}


def public_tests(source: str, api: Api) -> set[str]:
    """Return the names of the public test functions and test classes in the text of a file."""
    module = ast.parse(source)
    imports = dict(_imports(module))
    uses = defaultdict(set)
    for statement in module.body:
        for name in _defined(statement):
            uses[name].update(_used(statement))

    def is_private(name: str) -> bool:
        first, *attributes = name.split(".")
        if first != "self" and any(part.startswith("_") and not part.endswith("__") for part in attributes):
            return True
        full_name = ".".join([imports.get(first, ""), *attributes])
        return full_name.startswith("redpaxos.") and not _is_shown(full_name, api)

    tests = [name for name in uses if name.startswith(("test_", "Test"))]
    return {test for test in tests if not any(map(is_private, _reached(test, uses)))}


def _is_shown(name: str, api: Api) -> bool:
    if any(f"{module}.".startswith(f"{name}.") for module in api):
        return True
    # The top of the package exports the client's classes and the exceptions.
    name = name.replace("redpaxos.client.", "redpaxos.")
    module = max((module for module in api if name.startswith(f"{module}.")), key=len)
    member, _, attribute = name.removeprefix(f"{module}.").partition(".")
    if api[module]:
        return member in api[module] or (module == "redpaxos" and member.endswith("Error"))
    is_submodule = member.islower() and bool(attribute)
    return not is_submodule and not member.startswith("_")


def _reached(test: str, uses: dict[str, set[str]]) -> set[str]:
    reached, pending = set(), [test]
    while pending:
        found = uses.get(pending.pop().partition(".")[0], set()) - reached
        reached |= found
        pending += found
    return reached


def _imports(module: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield each name that an import binds, with the full name that it stands for."""
    for node in ast.walk(module):
        if isinstance(node, ast.ImportFrom):
            yield from ((alias.asname or alias.name, f"{node.module}.{alias.name}") for alias in node.names)
        elif isinstance(node, ast.Import):
            for alias in node.names:
                bound = alias.name if alias.asname else alias.name.partition(".")[0]
                yield alias.asname or bound, bound


def _defined(statement: ast.stmt) -> list[str]:
    """Return the names that a statement defines, unless it defines a fixture."""
    match statement:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            is_fixture = any("pytest.fixture" in _used(decorator) for decorator in statement.decorator_list)
            return [] if is_fixture else [name]
        case ast.Assign([target]) | ast.AnnAssign(target):
            return list(_used(target))
    return []


def _used(node: ast.AST) -> Iterator[str]:
    """Yield the dotted names in a piece of code, except those in annotations. `f().a` yields `f` and `.a`."""
    if name := _dotted(node):
        yield name
        return
    if isinstance(node, ast.Attribute):
        yield f".{node.attr}"
    annotations = (getattr(node, "returns", None), getattr(node, "annotation", None))
    for child in ast.iter_child_nodes(node):
        if child not in annotations:
            yield from _used(child)


def _dotted(node: ast.AST) -> str:
    """Return the text of an expression such as `a.b.c`, or an empty string for any other."""
    match node:
        case ast.Name(name):
            return name
        case ast.Attribute(owner, name) if prefix := _dotted(owner):
            return f"{prefix}.{name}"
    return ""
