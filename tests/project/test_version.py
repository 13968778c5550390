"""The package's version determines the release on the wire, and everything that shows a version shows that one."""

import re
import subprocess
import sys
from pathlib import Path

import redpaxos
from redpaxos.protocol.messages.codec import LATEST_WIRE_VERSION
from redpaxos.protocol.store import formats
from redpaxos.protocol.store.formats import KEPT_RELEASES, RELEASE, snapshot_format, store_format, wire_version
from tests.helpers import releases

ROOT = Path(__file__).resolve().parents[2]
MINOR = int(re.fullmatch(r"0\.(\d+)\.\d+(\.dev\d+)?", redpaxos.__version__)[1])


def printed(*arguments):
    return subprocess.run(
        [sys.executable, "-m", *arguments], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.strip()


def test_the_version_names_the_release_on_the_wire_or_keeps_an_earlier_one():
    assert wire_version(KEPT_RELEASES.get(MINOR, MINOR)) == LATEST_WIRE_VERSION
    assert max(RELEASE, *KEPT_RELEASES) == MINOR
    assert RELEASE not in KEPT_RELEASES


def test_the_command_line_and_the_build_have_that_version():
    assert printed("redpaxos", "--version") == f"redpaxos {redpaxos.__version__}"
    assert printed("hatchling", "version") == redpaxos.__version__


def test_the_changelog_begins_with_that_version_and_says_whether_it_is_released():
    version, is_unfinished, _ = redpaxos.__version__.partition(".dev")
    heading = re.search(r"^## (.+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1]
    assert heading == version + (", not released yet" if is_unfinished else "")


def test_the_table_of_formats_has_those_of_this_release():
    stores = [store_format(RELEASE, has_journal=has_journal) for has_journal in (False, True)]
    row = [RELEASE, LATEST_WIRE_VERSION, *stores, int(snapshot_format(RELEASE))]
    rows = [[int(number) for number in re.findall(r"\d+", line)] for line in formats.__doc__.splitlines()]
    assert row in rows


def test_the_tests_of_compatibility_use_the_latest_release():
    """A finished version becomes the previous release in the commit after its own."""
    is_finished = ".dev" not in redpaxos.__version__
    assert releases.MINOR == MINOR - 1 or (is_finished and redpaxos.__version__ == releases.VERSION)
