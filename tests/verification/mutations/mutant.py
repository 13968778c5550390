"""Applies mutants to the real code, by temporarily replacing a piece of a function's source in this process.

The text must occur exactly once in the function's normal form (see `functions`). A mutant therefore survives
reformatting and moves between files, and reports when it no longer applies. The running function gets the code of the
mutated source. No file is modified.
"""

import builtins
import dis
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import CodeType

from msgspec import Struct

from tests.verification.mutations.functions import PRODUCT, Function, MutationError, find_function


class Mutant(Struct, frozen=True):
    """A plausible one-line bug, and the test that catches it."""

    # A description of the bug, which serves as its name in reports.
    name: str
    # The qualified name of the function, such as `Acceptor.accept`, or `quorum:majority` where two modules have one.
    function: str
    # The original text, which must occur once. Only whole words match. Whitespace and quote style are ignored.
    right: str
    # The replacement text. Its continuation lines are indented from the outermost line that `right` touches.
    wrong: str
    # The claim of a paper, or the rule of this project, that no longer holds.
    breaks: str
    # The pytest id of the test or scripted schedule that fails, and text that its failure message contains.
    test: str
    failure_text: str = ""

    @property
    def module(self) -> str:
        """The module that currently contains the function, such as `paxos.quorum`."""
        return find_function(self.function).module.removeprefix("redpaxos.")


class Pair(Struct, frozen=True):
    """Two mutants that mask each other: the test fails only if both are applied."""

    first: Mutant
    second: Mutant
    test: str
    # Why either one alone is harmless.
    because: str


@contextmanager
def mutated(*mutants: Mutant, package: Path = PRODUCT) -> Iterator[None]:
    """Apply these mutants inside the `with` block. Raise MutationError if one does not apply."""
    by_function: dict[Function, list[Mutant]] = defaultdict(list)
    for mutant in mutants:
        with _blamed_on(mutant):
            by_function[find_function(mutant.function, package)].append(mutant)
    with ExitStack() as undo:
        for function, made in by_function.items():
            running = function.running()
            undo.callback(setattr, running, "__code__", running.__code__)
            running.__code__ = _code_with(made, function)
        yield


def changed_source(source: str, right: str, wrong: str) -> str:
    """Return a function's source with the wrong text in place of the right one."""
    matches = list(re.finditer(_pattern(right), source))
    if len(matches) != 1:
        raise MutationError(f"the function says {right!r} {len(matches)} times, instead of once:\n{source}")
    start, end = matches[0].span()
    touched_lines = source[source.rfind("\n", 0, start) + 1 : end].splitlines()
    margin = min(len(line) - len(line.lstrip()) for line in touched_lines)
    return source[:start] + wrong.replace("\n", "\n" + " " * margin) + source[end:]


def _pattern(text: str) -> str:
    """Return a regular expression that matches the tokens of the text, with any whitespace between them."""
    return r"\s*".join(_token_pattern(token) for token in re.findall(r"\w+|\S", text))


def _token_pattern(token: str) -> str:
    if token in ("'", '"'):
        return "['\"]"
    return rf"\b{token}\b" if re.match(r"\w", token) else re.escape(token)


def _code_with(mutants: list[Mutant], function: Function) -> CodeType:
    source = function.source
    code = function.compiled(source)
    for mutant in mutants:
        with _blamed_on(mutant):
            source = changed_source(source, mutant.right, mutant.wrong)
            code = _checked_code(function, source, before=code)
    return code


def _checked_code(function: Function, source: str, before: CodeType) -> CodeType:
    """Compile the source. Reject a change that has no effect, or that would fail only because of a misspelled name."""
    try:
        code = function.compiled(source)
    except SyntaxError as error:
        raise MutationError(f"the changed function is no Python ({error.msg}):\n{source}") from None
    if code == before:
        raise MutationError(f"the changed function has the same code:\n{source}")
    known = {*function.running().__globals__, *vars(builtins)}
    unknown = sorted(set(_global_names(code)) - known)
    if unknown:
        raise MutationError(f"the changed function does not know {', '.join(unknown)}:\n{source}")
    return code


def _global_names(code: CodeType) -> Iterator[str]:
    yield from (step.argval for step in dis.get_instructions(code) if step.opname == "LOAD_GLOBAL")
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _global_names(inner)


@contextmanager
def _blamed_on(mutant: Mutant) -> Iterator[None]:
    try:
        yield
    except MutationError as error:
        raise MutationError(f"{mutant.name!r} does not fit {mutant.function}: {error}") from None
