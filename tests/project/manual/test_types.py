"""A reader who copies a program from the manual gets no complaint from mypy, which still finds real mistakes."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.project.manual.pages import PAGES, ROOT, blocks

# The examples leave out annotations, as scripts do. mypy checks the bodies of their functions all the same.
# Given in the file, these options leave the project's own settings alone, so mypy can use the cache of `make lint`.
OPTIONS = "# mypy: allow-untyped-defs, allow-untyped-calls, allow-untyped-decorators, allow-incomplete-defs\n"
# Blocks with this mark are lines from the middle of the project's own functions, which `make lint` checks.
EXCERPT = "test_quoted_lines_are_in_the_function_that_is_linked_before_them"


def module_of(block):
    """Return the name under which a page saves the block, or else one that tells its page."""
    if block.mark == "file":
        return block.argument.removesuffix(".py")
    return re.sub(r"\W", "_", f"{block.page} {block.line}")


@pytest.mark.slow
def test_the_python_of_every_page_passes_mypy(tmp_path):
    """One call checks all blocks. Each is a module, in which its lines have the numbers that they have on the page."""
    programs = [block for page in PAGES for block in blocks(page) if block.language == "python"]
    shutil.copy(ROOT / "examples/votes.py", tmp_path)  # The page on upgrading extends its class.
    for block in programs:
        if block.argument == EXCERPT:
            continue
        head = OPTIONS + ("from votes import Votes\n" if "(Votes):" in block.text else "")
        padding = "\n" * (block.line - head.count("\n"))
        (tmp_path / f"{module_of(block)}.py").write_text(head + padding + block.text, encoding="utf-8")
    shutil.copy(ROOT / "tests/project/manual/typed_actors.py", tmp_path)
    for name in ("app", "erasure", "events", "projection"):
        assert not (tmp_path / f"{name}.py").exists()
        shutil.copy(ROOT / f"examples/orders/{name}.py", tmp_path)
    command = [sys.executable, "-m", "mypy", *map(str, sorted(tmp_path.glob("*.py")))]
    environment = os.environ | {"MYPYPATH": str(tmp_path)}
    run = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
