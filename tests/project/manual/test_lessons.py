"""The page that teaches Paxos: its ladders are what the roles do, and its links and quotations lead to code that
exists.
"""

import ast
import re

import pytest

from docs.drawing.ladders import LESSONS, redrawn
from tests.project.manual.pages import ROOT, blocks, links, read

PAGE = "docs/paxos.md"
# A link names a method and its file, and no line, because any edit of the file would move that.
_LINK = re.compile(r"\[`(\w+)\.(\w+)`\]\(\.\./(\S+\.py)\)")
QUOTATIONS = [block for block in blocks(PAGE) if block.mark == "checked by"]


def lines_of(owner, method, path):
    """Return the lines of a method without their indentation, or none if it does not exist."""
    source = (ROOT / path).read_text(encoding="utf-8")
    members = [
        member
        for each in ast.parse(source).body
        if isinstance(each, ast.ClassDef) and each.name == owner
        for member in each.body
    ]
    found = [member for member in members if getattr(member, "name", "") == method]
    return [line.strip() for member in found for line in source.splitlines()[member.lineno - 1 : member.end_lineno]]


def test_the_ladders_show_what_the_roles_do():
    assert {block.argument for block in blocks(PAGE) if block.mark == "ladder"} >= set(LESSONS)
    assert redrawn(read(PAGE)) == read(PAGE), "python -m docs.drawing.ladders draws them again"


@pytest.mark.parametrize("page", [PAGE, "docs/actors.md"])
def test_the_code_and_the_diagrams_fit_80_columns(page):
    assert [line for block in blocks(page) for line in block.text.splitlines() if len(line) > 80] == []


def test_every_link_to_the_code_names_a_method_of_its_file():
    named = _LINK.findall(read(PAGE))
    assert [f"../{path}" for _, _, path in named] == [
        link for link in links(PAGE) if link.endswith(".py") and "examples/" not in link
    ]
    assert [link for link in named if not lines_of(*link)] == []


@pytest.mark.parametrize("block", QUOTATIONS, ids=str)
def test_quoted_lines_are_in_the_function_that_is_linked_before_them(block):
    link = _LINK.findall("\n".join(read(PAGE).splitlines()[: block.line]))[-1]
    remaining = iter(lines_of(*link))
    assert [line for line in map(str.strip, block.text.splitlines()) if line != "..." and line not in remaining] == []
