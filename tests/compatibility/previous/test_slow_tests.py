"""`make prove` runs the previous release's public tests that are too slow for `make compatibility`."""

import subprocess
import sys

import pytest

from tests.compatibility.previous.release import ROOT


@pytest.mark.prove
@pytest.mark.timeout(7200)
def test_the_slow_public_tests_of_the_previous_release_pass():
    command = [sys.executable, "-m", "tests.compatibility.previous", "slow"]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
