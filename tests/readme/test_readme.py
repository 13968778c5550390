"""The README and the pages that continue it, done: every block is run on a real server with real nodes, and prints what the page says."""

import os
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from tests.histories import MODELS
from tests.readme.blocks import read_blocks
from tests.readme.reader import comparable

ROOT = Path(__file__).resolve().parent.parent.parent
PAGES = ("README.md", "docs/json-channels.md", "docs/command-line.md", "docs/python.md")
"""In this order, because a reader does so and later blocks build on earlier ones."""

BLOCKS = [(page, block) for page in PAGES for block in read_blocks(ROOT / page)]
RUN = [(page, block) for page, block in BLOCKS if block.mark not in ("not run", "test") and block.language != "text"]
TESTS = [(page, block) for page in (*PAGES, "docs/recipes.md") for block in read_blocks(ROOT / page) if block.mark == "test"]

# The first test runs all blocks, one after the other.
pytestmark = pytest.mark.timeout(300)


def name_of(place):
    """Name a page, or a block by its line."""
    return place if isinstance(place, str) else f"line-{place.line}"


@pytest.fixture(scope="module")
def story(reader):
    """Run all blocks once, and return what each should print and what it printed."""
    return {block: (expected, printed) for block, expected, printed in reader.read([block for _, block in BLOCKS])}


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize(("page", "block"), RUN, ids=name_of)
def test_each_block_prints_what_its_page_says(story, page, block):
    """The first block waits while all of them run against real nodes."""
    expected, printed = story[block]
    assert comparable(printed) == comparable(expected)


@pytest.mark.server
@pytest.mark.processes
def test_one_order_explains_what_all_clients_were_told(story, reader):
    chronicle = reader.chronicle()
    assert {operation.key.partition("/")[0] for operation in chronicle.operations()} == set(MODELS)
    assert chronicle.contradictions() == []


def test_the_tests_on_the_pages_pass(tmp_path):
    for page, block in TESTS:
        (tmp_path / f"test_{Path(page).stem}_line_{block.line}.py").write_text(block.text)
    # The plugins of this environment take a second to import.
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout
    assert f"{len(TESTS)} passed" in run.stdout


def test_every_block_is_run_or_says_why_not():
    for page, block in BLOCKS:
        where = f"{page}, line {block.line}"
        assert block.language in ("console", "python", "text", "sh"), f"{where}: no test runs {block.language or 'a nameless block'}"
        assert block.mark in ("", "not run", "nodes", "listens", "test"), f"{where}: unknown mark {block.mark!r}"
        assert bool(block.reason) == (block.mark == "not run"), f"{where}: a reason goes with 'not run', and with nothing else"
        assert block.language != "sh" or block.mark == "not run", f"{where}: commands that are run stand in console blocks"


def test_text_blocks_are_what_the_python_block_before_them_prints():
    assert all(before.language == "python" for (_, before), (_, block) in pairwise(BLOCKS) if block.language == "text")


def test_two_outputs_that_differ_in_more_than_ballots_do_not_compare_equal():
    assert comparable('{"revision":1,"ballot":[1,"n2"]}') == comparable('{"revision":1,"ballot":[7,"n3"]}')
    assert comparable('{"revision":1,"ballot":[1,"n2"]}') != comparable('{"revision":2,"ballot":[1,"n2"]}')


def test_the_readme_is_short_enough_to_be_read():
    assert len((ROOT / "README.md").read_text(encoding="utf-8").splitlines()) <= 120


def test_every_link_leads_to_a_file_and_a_heading():
    for page in (ROOT / "README.md", ROOT / "CHANGELOG.md", *(ROOT / "docs").rglob("*.md")):
        for target in links(page.read_text(encoding="utf-8")):
            path, _, anchor = target.partition("#")
            file = page.parent / path if path else page
            assert file.exists(), f"{page.relative_to(ROOT)} links to {target}, which is not there"
            assert not anchor or anchor in anchors(file), f"{page.relative_to(ROOT)} links to {target}, and there is no such heading"


def links(text):
    """Return the relative targets of a page's links and pictures."""
    targets = [part.partition(")")[0] for part in text.split("](")[1:]]
    return [target for target in targets if "://" not in target]


def anchors(page):
    """Return the anchors of a page's headings, as GitHub makes them."""
    headings = [line.lstrip("#").strip() for line in page.read_text(encoding="utf-8").splitlines() if line.startswith("#")]
    return {"".join(letter for letter in heading.lower().replace(" ", "-") if letter.isalnum() or letter in "-_") for heading in headings}
