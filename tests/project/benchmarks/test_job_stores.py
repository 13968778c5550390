"""The benchmark of APScheduler's job stores runs, and counts every job."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove]


def test_every_case_runs_all_jobs_of_a_burst_once():
    table = subprocess.check_output(
        [sys.executable, "-m", "benchmarks.job_stores", "--counts", "100"], text=True, timeout=300
    )
    assert [row.split(" | ")[4] for row in table.splitlines()[2:]] == ["100"] * 4
