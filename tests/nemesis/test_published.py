"""A short run of the search in published.py."""

import pytest

from tests.nemesis.published import kill_under_publisher

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.mark.parametrize("seed", [0, 1], ids=["journal", "sqlite"])
def test_published_ids_are_chosen_once_through_kills_repeats_and_trims(seed):
    """Waits for two elections."""
    assert kill_under_publisher(seed, 2) == 1200
