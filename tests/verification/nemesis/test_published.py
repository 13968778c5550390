"""A short run of the search in published.py."""

import pytest

from tests.helpers.cluster import ACTORS, NODES
from tests.verification.nemesis.published import kill_under_publisher

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.mark.parametrize(("seed", "layout"), [(0, NODES), (1, NODES), (0, ACTORS)], ids=["journal", "sqlite", "actors"])
def test_published_ids_are_chosen_once_through_kills_repeats_and_trims(seed, layout):
    """Waits for two elections."""
    id_count, append_count, conflict_count = kill_under_publisher(seed, 2, layout)
    assert id_count == 1200
    assert min(append_count, conflict_count) > 0
