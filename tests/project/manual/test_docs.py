"""The pages in docs/: ladders are what the roles do, and the tests, modules and files that they name exist."""

import re
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from xml.etree import ElementTree

import pytest

from docs.drawing.ladders import SCENES, redrawn
from docs.drawing.picture import CHAPTERS
from tests.project.manual.pages import PAGES, quoted, read, table
from tests.verification.transcripts.scripts import LADDERS, TRAPS

ROOT = Path(__file__).resolve().parents[3]
DOCS = ROOT / "docs"
DIAGRAMS = read("tests/diagrams.md")


@pytest.mark.parametrize("name", SCENES)
def test_each_scene_stands_on_the_page_once(name: str) -> None:
    assert DIAGRAMS.count(f"<!-- ladder: {name} -->") == 1


@pytest.mark.parametrize("page", ["tests/diagrams.md", "docs/internals/protocol.md"])
def test_the_ladders_show_what_the_roles_do(page: str) -> None:
    assert redrawn(read(page)) == read(page), "python -m docs.drawing.ladders draws them anew"


def test_a_ladder_that_was_changed_by_hand_is_noticed() -> None:
    changed = DIAGRAMS.replace("Promise 1.p1", "Promise 9.p1")
    assert redrawn(changed) == DIAGRAMS


def test_every_test_that_a_page_names_exists() -> None:
    source = "\n".join(path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("test_*.py"))
    named = {
        name for page in DOCS.rglob("*.md") for name in re.findall(r"`(test_\w+)`", page.read_text(encoding="utf-8"))
    }
    assert named
    assert [name for name in sorted(named) if f"def {name}(" not in source] == []


def test_every_link_to_a_test_leads_to_the_file_that_has_it() -> None:
    linked = [link for page in PAGES for link in re.findall(r'\]\(\.\./(\S+) "(test_\w+)"\)', read(page))]
    assert linked
    assert [name for file, name in linked if f"def {name}(" not in read(file)] == []


def test_every_known_mistake_has_a_source_and_a_schedule_or_test_and_every_trap_is_one() -> None:
    page = read("tests/rules.md").partition("## Known pitfalls")[2]
    rows = [
        line.strip("| ").split(" | ")
        for line in page.splitlines()
        if line.startswith("| ") and not line.startswith("| pitfall")
    ]
    assert [cells for cells in rows if len(cells) != 4 or not all(cells) or "](../tests/" not in cells[3]] == []
    assert set(re.findall(rf"\(\.\./{LADDERS.relative_to(ROOT)}/(\w+)\.txt\)", page)) == {
        script.__name__ for script in TRAPS
    }


def test_every_module_and_path_that_a_page_tells_to_run_exists() -> None:
    told = [
        command
        for page in DOCS.rglob("*.md")
        for command in re.findall(r"`((?:python -m|pytest) [^`]+)`", page.read_text(encoding="utf-8"))
    ]
    assert told
    paths = {
        word
        for command in told
        if command.startswith("pytest ")
        for word in command.split()[1:]
        if not word.startswith("-")
    }
    paths |= {command.split()[2].replace(".", "/") for command in told if command.startswith("python -m ")}
    paths -= {name for page in PAGES for name in re.findall(r"Save this as\s+`(.+?)`", read(page))}
    assert [path for path in sorted(paths) if not (ROOT / path).exists() and not (ROOT / f"{path}.py").exists()] == []


def test_the_picture_tells_the_demos_story() -> None:
    picture = "".join(ElementTree.parse(DOCS / "demo.svg").getroot().itertext()).replace("\N{NO-BREAK SPACE}", " ")
    story = (ROOT / "redpaxos" / "cli" / "demo" / "actor_story.py").read_text(encoding="utf-8")
    shown = re.findall(r"(\d) *(\w.+?) *─", picture)
    assert [int(number) for number, _ in shown] == list(CHAPTERS)
    for _, chapter in shown:
        assert f'.chapter("{chapter}")' in story, "python -m docs.drawing.picture draws the present chapters"


def test_every_file_that_a_page_names_exists() -> None:
    folders = ("actors/", "benchmarks/", "docker/", "docs/", "redpaxos/", "tests/", "transport/")
    named = {name for page in PAGES for name in quoted(read(page)) if name.startswith(folders)}
    assert [name for name in sorted(named) if not (ROOT / name).exists()] == []


def test_every_function_on_the_path_of_a_proposal_is_in_the_file_beside_it() -> None:
    steps = [quoted(place) for _, _, place in table("docs/internals/architecture.md", "| Step")]
    assert steps
    for name, file in steps:
        module = import_module("redpaxos." + file.removeprefix("redpaxos/").removesuffix(".py").replace("/", "."))
        assert attrgetter(name)(module).__module__ == module.__name__, name
