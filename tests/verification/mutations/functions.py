"""Finds a product function by name, and returns its source in a normal form that is independent of formatting.

The normal form is that of `ast.unparse`: one statement a line, without comments, docstrings or decorators.
It has the parentheses that `ast.unparse` chooses, as in `a and (not b)`, regardless of those in the file.
"""

import ast
import os
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import unwrap
from pathlib import Path
from textwrap import indent
from types import CodeType, FunctionType

from msgspec import Struct

ROOT = Path(__file__).resolve().parents[3]
PRODUCT = ROOT / "redpaxos"

Definition = ast.FunctionDef | ast.AsyncFunctionDef


class MutationError(Exception):
    """The mutant does not apply to the code."""


class Function(Struct, frozen=True):
    """A function or method of the product, including its nested functions."""

    module: str
    # With its class, such as `Acceptor.accept`.
    name: str
    # In the normal form.
    source: str

    def running(self) -> FunctionType:
        """Return the function that the interpreter calls, without its decorators."""
        *classes, last = self.name.split(".")
        owner = import_module(self.module)
        for name in classes:
            owner = getattr(owner, name)
        found = vars(owner)[last]
        for wrapper in ("fget", "func", "__func__"):
            found = getattr(found, wrapper, found)
        return unwrap(found)

    def compiled(self, source: str) -> CodeType:
        """Compile this source as the function's code. A method is compiled inside a class, for `super()`."""
        *classes, _ = names = self.name.split(".")
        for name in reversed(classes):
            source = f"class {name}:\n{indent(source, '    ')}"
        code = compile(source, f"<mutant of {self.name}>", "exec", dont_inherit=True)
        for name in names:
            code = _inner_code(code, name)
        return code


def _inner_code(outer: CodeType, name: str) -> CodeType:
    """Return the code of a class or function that `outer` defines. A generic one is inside a scope for its types."""
    by_name = {inner.co_name: inner for inner in outer.co_consts if isinstance(inner, CodeType)}
    return by_name.get(name) or _inner_code(by_name[f"<generic parameters of {name}>"], name)


@cache
def find_function(name: str, package: Path = PRODUCT) -> Function:
    """Return the unique function with this name. Disambiguate with a suffix of the module name and a colon."""
    module_end, _, qualified = name.rpartition(":")
    found = [
        Function(module, qualified, _normal_form(definition))
        for module, text in _modules(package).items()
        if not module_end or f".{module}".endswith(f".{module_end}")
        if _may_define(text, qualified)
        if (definition := _definitions(text).get(qualified))
    ]
    if not found:
        raise MutationError(f"the product has no function {name}")
    if len(found) > 1:
        choices = " or ".join(f"{function.module}:{qualified}" for function in found)
        raise MutationError(f"the product has {len(found)} functions {name}: write {choices}")
    return found[0]


@cache
def _modules(package: Path) -> dict[str, str]:
    """Return the source of each module, by import name. `actors/` and `transport/` are symlinks."""
    texts = {}
    for folder, _, _ in os.walk(package, followlinks=True):
        for path in sorted(Path(folder).glob("*.py")):
            name = ".".join(path.relative_to(package.parent).with_suffix("").parts)
            texts[name.removesuffix(".__init__")] = path.read_text()
    return texts


def _may_define(text: str, qualified: str) -> bool:
    """Rule out most modules without parsing them, which would take a second in every process that mutates code."""
    *classes, last = qualified.split(".")
    return f"def {last}" in text and all(f"class {name}" in text for name in classes)


@cache
def _definitions(text: str) -> dict[str, Definition]:
    """Return a module's functions by qualified name. The last overload wins, as it does in the interpreter."""
    return dict(_defined_in(ast.parse(text), ""))


def _defined_in(owner: ast.Module | ast.ClassDef, prefix: str) -> Iterator[tuple[str, Definition]]:
    for node in owner.body:
        if isinstance(node, ast.ClassDef):
            yield from _defined_in(node, f"{prefix}{node.name}.")
        elif isinstance(node, Definition) and not _is_setter(node):
            yield prefix + node.name, node


def _is_setter(definition: Definition) -> bool:
    """Return whether this is a property setter. A property's name refers to its getter."""
    return any(ast.unparse(decorator).endswith(".setter") for decorator in definition.decorator_list)


def _normal_form(definition: Definition) -> str:
    definition.decorator_list = []
    for node in ast.walk(definition):
        if isinstance(node, Definition | ast.ClassDef) and ast.get_docstring(node) is not None:
            node.body = node.body[1:] or [ast.Pass()]
    return "\n".join(line for line in ast.unparse(definition).splitlines() if line)
