"""The pages are a short manual in plain English, and their links lead somewhere."""

import re
from posixpath import normpath

import pytest

from tests.project.manual.pages import PAGES, ROOT, anchors, blocks, cells, cells_of, links, prose, read

_RIDDLE = re.compile(
    r"\b(?:whoever|nobody|somebody|anybody|everybody|for ever|anew|besides)\b|(?:^|[.:;] )who\b[^?|\n]*[.,]",
    re.IGNORECASE,
)
_DIARY = re.compile(
    r"20\d\d-\d\d-\d\d|\b(?:at|since) [0-9a-f]{7}\b|(?:on|of) (?:a|another) (?:faster|slower|busy) (?:day|machine)"
)
# A release by its number, and a cluster's turn to a release. Hosts may still take turns, and a disk may turn up.
_HISTORY = re.compile(
    r"\breleases?\s+\d|\b(?:the|its|last)[\s*\[]+turn\b|\bha(?:s|ve)[\s\[]+turned\b"
    r"|\b(?:cluster\s+turns|turns\s+the\s+(?:cluster|log))\b",
    re.IGNORECASE,
)


@pytest.mark.parametrize("page", [*PAGES, "CHANGELOG.md", "UPGRADING.md"])
def test_every_link_leads_to_a_file_and_a_heading(page):
    for target in links(page):
        path, _, anchor = target.partition("#")
        file = (ROOT / page).parent / path if path else ROOT / page
        assert file.exists(), f"{page} links to {target}, which is not there"
        assert not anchor or anchor in anchors(file), f"{page} links to {target}, and there is no such heading"


@pytest.mark.parametrize("page", PAGES)
def test_lines_of_prose_and_programs_have_at_most_120_characters(page):
    programs = "".join(block.text for block in blocks(page) if block.language == "python")
    assert [
        line for line in (prose(page) + programs).splitlines() if len(line) > 120 and not line.startswith("|")
    ] == []


def word_count(cell):
    """Count the words that a reader sees. A quoted command or message is one, since it cannot be shortened."""
    return len(re.sub(r"\]\([^)]*\)", "", re.sub(r"`[^`]+`", "code", cell)).split())


@pytest.mark.parametrize("page", PAGES)
def test_a_cell_of_a_table_has_at_most_25_words(page):
    assert [cell for cell in cells(page) if word_count(cell) > 25] == []


def test_the_words_of_a_cell_are_counted_as_a_reader_sees_them():
    assert word_count('run `redpaxos log tail`, or [this test](../a.py "test_a")') == 5
    assert cells_of(r"| a pipe | `ls \| wc` |") == ["a pipe", r"`ls \| wc`"]


@pytest.mark.parametrize("page", PAGES)
def test_a_page_names_who_acts_and_keeps_no_diary(page):
    # Messages are quoted as the programs print them, and addresses as they are.
    text = re.sub(r"`[^`\n]+`|https://\S+", "", prose(page))
    assert _RIDDLE.findall(text) + _DIARY.findall(text) == []


@pytest.mark.parametrize("page", PAGES)
def test_no_page_names_a_release_or_the_turn(page):
    assert _HISTORY.findall(read(page)) == []


@pytest.mark.parametrize(
    ("text", "is_history"),
    [
        ("It needs release\n2 or later.", True),
        ("Clients of releases 1 to 3", True),
        ("after the [turn](upgrading.md)", True),
        ("once the cluster has turned", True),
        ("The decision also turns the cluster.", True),
        ("A client turns to the leader.", False),
        ("Hosts take turns, and each releases its lock in turn.", False),
    ],
)
def test_history_is_told_from_other_uses_of_its_words(text, is_history):
    assert bool(_HISTORY.search(text)) == is_history


def test_the_readme_is_short_enough_to_be_read():
    assert word_count(re.sub(r"[|#-]", "", prose("README.md"))) <= 600


@pytest.mark.parametrize("page", ["README.md", "DESCRIPTION.md"])
def test_the_code_of_the_front_pages_fits_80_columns(page):
    assert [line for block in blocks(page) for line in block.text.splitlines() if len(line) > 80] == []


def test_the_index_lists_every_page():
    assert "docs/index.md" in links("README.md")
    assert {normpath(f"docs/{link}") for link in links("docs/index.md")} >= set(PAGES) - {"docs/index.md"}
