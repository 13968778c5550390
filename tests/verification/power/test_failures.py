"""A short run of `python -m tests.verification.power`, and its negative control."""

import pytest

from tests.verification.power.failures import fail_with_ignored_syncs, survive_failures

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("Linux", "cc")]


@pytest.mark.parametrize(("layout", "storage"), [("full nodes", "sqlite"), ("separate roles", "journal")])
def test_acknowledged_entries_survive_power_failures_of_the_whole_cluster(layout, storage):
    assert survive_failures(1, layout, storage, 2)["entries"] > 0


def test_the_loss_is_detected_if_disks_ignore_syncs():
    with pytest.raises(AssertionError, match="acknowledged entries are lost"):
        fail_with_ignored_syncs(1, "full nodes", "journal")
