"""The benchmarks of maintenance run. Each fails by itself if the log loses an entry."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove]


def test_every_job_on_a_large_log_has_a_row():
    command = [sys.executable, "-m", "benchmarks.large_log", "--events", "2000"]
    assert subprocess.check_output(command, text=True, timeout=300).count("\n| ") == 6


def test_a_wipe_leaves_the_other_values_intact_in_both_layouts(tmp_path):
    command = [sys.executable, "-m", "benchmarks", "wipe", "--megabytes", "2", "--json", tmp_path / "wipe.json"]
    assert subprocess.check_output(command, text=True, timeout=300).count("| intact |") == 2
