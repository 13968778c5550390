"""When the remains of trimmed streams deserve advice."""

import pytest

from redpaxos.storage.stream_remains import excess_streams


@pytest.mark.parametrize(
    ("stream_count", "kept_entry_count", "excess_count"),
    [
        pytest.param(10_100, 0, 10_100, id="just over the limit"),
        pytest.param(1_000_000, 100_000, 900_000, id="a stream for each order"),
        pytest.param(10_020, 0, 0, id="an idle queue that reuses its names, and a few other streams"),
        pytest.param(1_000_000, 300_000, 0, id="retention keeps a large part"),
        pytest.param(1_000_000, 1_000_000, 0, id="an event store"),
        pytest.param(20_000, 1_000_000, 0, id="long streams"),
    ],
)
def test_streams_are_too_many_if_they_far_outnumber_the_kept_entries(stream_count, kept_entry_count, excess_count):
    assert excess_streams(stream_count, kept_entry_count) == excess_count
