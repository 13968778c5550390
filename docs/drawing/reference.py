"""Write the signatures and first sentences in docs/api.md from the source: `python -m docs.drawing.reference`.

Each section of that page ends with a comment `<!-- site … -->`, whose directives of Sphinx name what the section shows.
This module writes the rest of the section, for a reader in the repository. The site uses the directives (conf.py).
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterator
from enum import Enum
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, is_typeddict

from msgspec import Struct

from docs.conf import INTERNAL_MEMBERS, REFERENCE_SECTION

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "api.md"

_DIRECTIVE = re.compile(r"\.\. auto(\w+):: (\S+)(\n +:no-members:)?")
_Definition = ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef


def named_by(directives: str) -> dict[ModuleType, dict[str, Any]]:
    """Return the classes and functions that these directives show, by module and name."""
    named: dict[ModuleType, dict[str, Any]] = {}
    for kind, path, is_bare in _DIRECTIVE.findall(directives):
        if kind == "module":
            named[import_module(path)] = {} if is_bare else _members(import_module(path))
        else:
            module, _, name = path.rpartition(".")
            named.setdefault(import_module(module), {})[name] = getattr(import_module(module), name)
    return named


def _members(module: ModuleType) -> dict[str, Any]:
    """Return the classes and functions in a module's `__all__`, or else those that it defines, as Sphinx does."""
    own = [
        name
        for name, member in vars(module).items()
        if getattr(member, "__module__", "") == module.__name__ and name[0] != "_"
    ]
    members = {name: getattr(module, name) for name in getattr(module, "__all__", own)}
    return {
        name: member
        for name, member in members.items()
        if inspect.isclass(member) or inspect.isfunction(inspect.unwrap(member))
    }


def rewritten(page: str) -> str:
    """Return the page with each section's tables as the source has them now."""
    homes = _homes_of_methods(named_by(page))

    def section(found: re.Match[str]) -> str:
        tables = [_table(module, members, homes) for module, members in named_by(found["directives"]).items()]
        return f"<!-- site\n{found['directives']}-->\n" + "".join(tables)

    return REFERENCE_SECTION.sub(section, page)


def _homes_of_methods(named: dict[ModuleType, dict[str, Any]]) -> dict[_Definition, str]:
    """Return the class that shows each method: the one that defines it, or else the first that has it."""
    homes: dict[_Definition, str] = {}
    for module, members in named.items():
        for name, member in members.items():
            for _, method in _methods(member):
                definition = _definition_of(method)
                if definition not in homes or definition in _definition_of(member).body:
                    homes[definition] = f"{module.__name__}.{name}"
    return homes


def _table(module: ModuleType, members: dict[str, Any], homes: dict[_Definition, str]) -> str:
    rows = [row for name, member in members.items() for row in _rows(f"{module.__name__}.{name}", member, homes)]
    # A bar would end the cell, also inside code quotes.
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |\n" for row in rows]
    return f"\n| in `{module.__name__}` | |\n|---|---|\n" + "".join(lines) if rows else ""


def _rows(path: str, member: Any, homes: dict[_Definition, str]) -> Iterator[tuple[str, str]]:
    """Yield the signature and first sentence of a class or function, and then those of its methods."""
    member = inspect.unwrap(member)
    source = Path(inspect.getfile(member)).resolve().relative_to(ROOT).as_posix()
    signature = _class_signature(member) if inspect.isclass(member) else _signature(_definition_of(member))
    yield f"[**`{signature}`**](../{source})", _first_sentence(member)
    elsewhere: dict[str, list[str]] = {}
    for name, method in _methods(member):
        definition = _definition_of(method)
        if homes[definition] == path:
            yield f"`{_signature(definition, f'{member.__name__}.')}`", _first_sentence(method)
        else:
            elsewhere.setdefault(homes[definition], []).append(f"`{name}`")
    for home, names in elsewhere.items():
        yield ", ".join(names), f"As in `{home}`."


def _methods(member: Any) -> Iterator[tuple[str, Any]]:
    """Yield the public methods and properties that a class has from redpaxos, in the order of the source."""
    ours = [base for base in getattr(member, "__mro__", ()) if base.__module__.startswith("redpaxos")]
    names = dict.fromkeys(name for base in ours for name in vars(base))
    for name in names:
        if name[0] == "_" or name in INTERNAL_MEMBERS:
            continue
        attribute = getattr(member, name, None)
        function = inspect.unwrap(getattr(attribute, "fget", attribute))
        # A method without a docstring only overrides one of another library.
        if inspect.isfunction(function) and function.__module__.startswith("redpaxos") and function.__doc__:
            yield name, function


def _definition_of(member: Any) -> _Definition:
    """Return the source of a class or function. Its annotations read the same there in every version of Python."""
    definition = _source_of(member.__module__)
    for name in member.__qualname__.split("."):
        namesakes = [node for node in definition.body if isinstance(node, _Definition) and node.name == name]
        # Overloads come before their implementation, and a property's setter comes after its getter.
        definition = next(node for node in namesakes if "overload" not in _decorators(node))
    return definition


@cache
def _source_of(module: str) -> Any:
    return ast.parse(Path(inspect.getfile(sys.modules[module])).read_text(encoding="utf-8"))


def _decorators(definition: _Definition) -> list[str]:
    return [ast.unparse(decorator) for decorator in definition.decorator_list]


def _signature(definition: _Definition, owner: str = "") -> str:
    """Return a function with its parameters and result, or a property with its type."""
    assert not isinstance(definition, ast.ClassDef)
    name = owner + definition.name
    result = _code(definition.returns) if definition.returns else "Any"
    if {"property", "cached_property"} & set(_decorators(definition)):
        return f"{name}: {result}"
    keyword = "async " if isinstance(definition, ast.AsyncFunctionDef) else ""
    return f"{keyword}{name}({_parameters(definition)}) -> {result}"


def _class_signature(kind: type) -> str:
    """Return an enum with its members, and another class with its fields, its constructor, or else its bases."""
    definition = _definition_of(kind)
    assert isinstance(definition, ast.ClassDef)
    if issubclass(kind, Enum):
        return f"{kind.__name__}: {', '.join(kind.__members__)}"
    if issubclass(kind, Struct) or is_typeddict(kind):
        ours = [base for base in reversed(kind.__mro__) if base.__module__.startswith("redpaxos")]
        fields = [node for base in ours for node in _definition_of(base).body if isinstance(node, ast.AnnAssign)]
        return f"{kind.__name__}({', '.join(_code(field) for field in fields)})"
    for node in definition.body:
        if isinstance(node, ast.FunctionDef) and node.name == "__init__":
            return f"{kind.__name__}({_parameters(node)})"
    bases = ", ".join(_code(base) for base in definition.bases)
    return f"class {kind.__name__}({bases})" if bases else f"class {kind.__name__}"


def _parameters(definition: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    parameters = re.sub(r"^(self|cls)\b(, )?", "", _code(definition.args))
    # `ast` writes a default without the spaces that annotated parameters have in the source.
    return re.sub(r"(?<=\S)=(?=\S)", " = ", parameters)


def _code(node: ast.AST) -> str:
    """Return source without the limits that msgspec checks, which would hide the types."""
    return re.sub(r"Annotated\[(.+?), Meta\(.*?\)\]", r"\1", ast.unparse(node)).replace("'", '"')


def _first_sentence(member: Any) -> str:
    paragraph = " ".join(inspect.cleandoc(member.__doc__).partition("\n\n")[0].split())
    sentence = re.split(r"(?<=\.) (?=[A-Z`])", paragraph)[0]
    return re.sub(r"::$", ".", sentence)  # Two colons announce an example.


if __name__ == "__main__":
    PAGE.write_text(rewritten(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
