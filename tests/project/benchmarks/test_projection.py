"""The benchmark of projections into PostgreSQL runs. It fails by itself if a load loses or repeats an entry."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.needs("PostgreSQL")]


def test_every_load_projects_each_entry_once():
    command = [sys.executable, "-m", "benchmarks.projection", "--versions", "1", "--rounds", "1"]
    assert subprocess.check_output(command, text=True, timeout=300).count("\n| consumer") == 2
