"""`make prove` gives a second server to the tests that CI runs on only one of Redis and Valkey."""

import subprocess
import sys

import pytest

from tests.helpers.releases import ROOT


@pytest.mark.prove
@pytest.mark.needs("make", "redis-server", "root")
@pytest.mark.timeout(7200)
def test_the_remaining_server_tests_pass_on_their_second_server():
    command = ["make", "second-server", f"VENV={sys.prefix}"]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
