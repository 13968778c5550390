"""examples/votes.py, whose test simulates ten clusters."""

import shutil
import sys

import pytest

from tests.project.examples.programs import EXAMPLES, run


@pytest.mark.slow
def test_the_machine_passes_its_simulation(tmp_path):
    plugins = ("-p", "no:cacheprovider", "-p", "redpaxos.simulation.pytest_plugin")
    done = run(sys.executable, "-m", "pytest", *plugins, shutil.copy(EXAMPLES / "votes.py", tmp_path))
    assert done.returncode == 0, done.stdout
    assert "1 passed" in done.stdout
