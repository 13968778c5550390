"""A short run of the search in published.py."""

import pytest

from tests.verification.nemesis.published import kill_under_publisher

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.mark.parametrize("seed", [0, 1], ids=["journal", "sqlite"])
def test_published_ids_are_chosen_once_through_kills_repeats_and_trims(seed):
    """Waits for two elections."""
    id_count, append_count, conflict_count = kill_under_publisher(seed, 2)
    assert id_count == 1200
    assert min(append_count, conflict_count) > 0
