"""The recipes, done: each program runs on a real cluster, one after the other, and prints what the page says."""

from itertools import pairwise
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster
from tests.readme.blocks import Block, read_blocks
from tests.readme.reader import Reader

ROOT = Path(__file__).resolve().parent.parent.parent
PAGE = read_blocks(ROOT / "docs" / "recipes.md")
BLOCKS = [block for block in PAGE if block.mark != "test"]
PROGRAMS = [block for block in BLOCKS if block.language == "python"]

# The first test runs all programs, one after the other.
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def story(reader: Reader, tmp_path_factory: pytest.TempPathFactory) -> dict[int, tuple[str, str]]:
    """By the line of each program: what it should print, and what it printed."""
    with Cluster(reader.server, tmp_path_factory.mktemp("nodes"), name="demo") as cluster:
        cluster.start()
        reader.await_leader(len(cluster.members))
        return {block.line: (expected, printed) for block, expected, printed in reader.read(BLOCKS) if block in PROGRAMS}


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: f"line-{program.line}")
def test_each_program_prints_what_the_page_says(story: dict[int, tuple[str, str]], program: Block) -> None:
    """The first recipe waits while all of them run against real nodes."""
    expected, printed = story[program.line]
    assert printed == expected


@pytest.mark.server
@pytest.mark.processes
def test_one_order_explains_what_their_clients_were_told(story: dict[int, tuple[str, str]], reader: Reader) -> None:
    assert len(story) == len(PROGRAMS)
    assert reader.chronicle().contradictions() == []


def test_every_program_says_what_it_prints() -> None:
    assert [before.language for before, block in pairwise(BLOCKS) if block.language == "text"] == ["python"] * len(PROGRAMS)
