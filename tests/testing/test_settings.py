"""A test changes the settings of its cluster with a dictionary."""

from datetime import timedelta

import pytest

from redpaxos import AddressError, RejectedError
from redpaxos.testing import LocalCluster


def test_a_dictionary_changes_only_the_settings_that_it_names():
    with LocalCluster("memory", members=["n1"], settings={"duplicate_window_days": timedelta(hours=12)}) as nodes:
        settings = nodes._nodes["n1"].config.settings  # noqa: SLF001
    assert (settings.duplicate_window_days, settings.heartbeat_seconds) == (0.5, 0.05)


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"kept_entries": 3}, "no setting 'kept_entries'"),
        ({"retention_entries": "3"}, "retention_entries"),
        ({"heartbeat_seconds": -1}, "heartbeat_seconds"),
        ([3], "dictionary"),
    ],
)
def test_an_invalid_setting_is_refused_by_name(settings, problem):
    with pytest.raises(AddressError, match=problem):
        LocalCluster("memory", settings=settings)


@pytest.mark.parametrize("redpaxos_settings", [{"value_bytes": 100}])
def test_the_single_node_fixture_takes_settings(redpaxos_cluster):
    with pytest.raises(RejectedError, match="100"):
        redpaxos_cluster.propose("x" * 200)


class TestOverriddenSettings:
    @pytest.fixture
    def redpaxos_settings(self):
        return {"value_bytes": 100}

    @pytest.mark.parametrize("redpaxos_transport", ["memory"])
    def test_the_cluster_fixture_takes_settings(self, redpaxos_nodes):
        with pytest.raises(RejectedError, match="100"):
            redpaxos_nodes.connect().propose("x" * 200)
