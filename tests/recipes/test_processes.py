"""One round of each fault on real processes; `python -m tests.recipes.processes 200` plays the rest."""

import pytest

from tests.recipes.processes import FAULTS, HELD, play

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.slow
def test_no_late_write_of_a_stopped_killed_or_cut_off_process_gets_through(tmp_path):
    """Each fault lasts twice the time to live."""
    counts = play(tmp_path, 1, len(FAULTS))
    assert counts["late writes refused"] == len(FAULTS) * len(HELD)
