"""Every block of every page runs on a real server with real nodes, and prints what the page says.

Each page has a new cluster.
"""

import os
import subprocess
import sys
from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest

from tests.helpers.histories import MODELS
from tests.project.manual.pages import PAGES, ROOT, blocks
from tests.project.manual.reader import Reader, comparable, matches

pytestmark = pytest.mark.slow

BLOCKS = [block for page in PAGES for block in blocks(page)]
# The clients of these pages are recorded, and their histories are checked.
RECORDED = ("README.md", "docs/reference.md", "docs/json-channels.md", "docs/python.md", "docs/recipes.md")
MARKS_WITH_ARGUMENT = ("not run", "checked by", "answered by", "file", "ladder")


def marks_of(page):
    """Return the marks of a page's blocks. They build on each other, so all need what one needs."""
    needs = (
        [pytest.mark.needs("redis-cli")]
        if any(block.is_run and "$ redis-cli" in block.text for block in blocks(page))
        else []
    )
    if any(block.mark == "server" for block in blocks(page)):
        needs.append(pytest.mark.needs("redis-server"))
    return needs if page == "README.md" else [*needs, pytest.mark.slow]


@pytest.fixture(scope="module")
def story(tmp_path_factory):
    """Return a function that runs a page once.

    It returns what each block should print and did print, and the clients' history.
    """

    @cache
    def run(page):
        directory = tmp_path_factory.mktemp("reader")
        with Reader(directory, is_recorded=page in RECORDED) as reader:
            return {
                block: (expected, printed) for block, expected, printed in reader.read(blocks(page))
            }, reader.chronicle()

    return run


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize(
    "block", [pytest.param(block, marks=marks_of(block.page)) for block in BLOCKS if block.is_run], ids=str
)
def test_each_block_prints_what_its_page_says(story, block):
    """The first block of a page waits while all of them run against real nodes."""
    expected, printed = story(block.page)[0][block]
    assert matches(expected, printed), f"{block} shows\n{expected}\nand printed\n{printed}"


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("redis-cli")
@pytest.mark.needs("redis-server")
@pytest.mark.timeout(900)
def test_one_order_explains_what_all_clients_were_told(story):
    """It runs the pages if no other test has."""
    chronicles = [story(page)[1] for page in RECORDED]
    assert {operation.key.partition("/")[0] for chronicle in chronicles for operation in chronicle.operations()} == set(
        MODELS
    )
    assert [line for chronicle in chronicles for line in chronicle.contradictions()] == []


def test_the_tests_on_the_pages_pass(tmp_path):
    """One of them simulates some dozens of clusters."""
    tests = [block for block in BLOCKS if block.mark == "test"]
    for block in BLOCKS:
        if block.mark == "file" and block.page in {"docs/tutorial.md", *(test.page for test in tests)}:
            (tmp_path / block.argument).write_text(block.text, encoding="utf-8")
    for block in tests:
        (tmp_path / f"test_{Path(block.page).stem}_line_{block.line}.py").write_text(block.text, encoding="utf-8")
    # The pages rely on the entry point to load the fixtures.
    environment = {name: value for name, value in os.environ.items() if name != "PYTEST_DISABLE_PLUGIN_AUTOLOAD"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout
    assert f"{sum(block.text.count('def test_') for block in tests)} passed" in run.stdout


@pytest.mark.parametrize("page", PAGES)
def test_every_block_is_run_or_says_why_not(page):
    for before, block in pairwise([None, *blocks(page)]):
        assert block.mark in ("", "server", "nodes", "listens", "heard", "test", *MARKS_WITH_ARGUMENT), (
            f"{block}: unknown mark {block.mark!r}"
        )
        assert bool(block.argument) == (block.mark in MARKS_WITH_ARGUMENT), (
            f"{block}: only {MARKS_WITH_ARGUMENT} have a colon, and must"
        )
        is_output = block.language == "text" and before is not None and before.is_run and before.language == "python"
        assert block.is_run or block.mark or is_output, f"{block}: no test runs it; say why, or which test checks it"


def test_every_test_that_is_said_to_check_a_block_exists():
    source = "\n".join(path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("test_*.py"))
    assert [
        str(block) for block in BLOCKS if block.mark == "checked by" and f"def {block.argument}(" not in source
    ] == []


def test_two_outputs_that_differ_in_more_than_ballots_do_not_compare_equal():
    assert comparable('{"revision":1,"ballot":[1,"n2"]}') == comparable('{"revision":1,"ballot":[7,"n3"]}')
    assert comparable('{"revision":1,"ballot":[1,"n2"]}') != comparable('{"revision":2,"ballot":[1,"n2"]}')


def test_an_ellipsis_stands_for_a_part_of_its_line_or_alone_for_any_lines():
    assert matches("took … ms\n…\ndone\n", "took 3 ms\na\nb\ndone\n")
    assert not matches("took …\n", "took 3 ms\nTraceback\n")
    assert not matches("", "Traceback\n")
