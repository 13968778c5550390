"""`make prove` runs the previous release's public tests, of which CI omits the slow and the unchanged ones."""

import subprocess
import sys

import pytest

from tests.compatibility.previous.release import ROOT


@pytest.mark.prove
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("part", ["tests", "slow"])
def test_the_public_tests_of_the_previous_release_pass(part):
    command = [sys.executable, "-m", "tests.compatibility.previous", part]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
